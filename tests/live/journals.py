"""Journals of killed nodes: committed entries are the same on all nodes and never change."""

import re
from collections.abc import Callable
from pathlib import Path

from node.state.joined_writes import split
from node.state.model.command import decode
from raft.consensus.pysyncobj_adapter import NO_OPERATION, REGULAR
from raft.storage.journal_records import read_header, replay
from tests.support.nodes import Nodes

WRITE = re.compile(rb"(w[0-9]+)\x07example\x03org")


class CommittedEntries:
    """All committed entries seen so far."""

    def __init__(self) -> None:
        self._entries: dict[int, tuple[bytes, int]] = {}
        self._last = 0

    def read(self, nodes: Nodes, data: Callable[[int], Path], committed: int) -> None:
        """Read the journals of stopped nodes up to the index ``committed``; ``data`` returns a data directory."""
        for number in nodes.numbers:
            name = f"ns{number}"
            for command, index, term in _entries(data(number) / "journal", name):
                if index <= committed:
                    self._compare(name, index, term, command)

    def _compare(self, node: str, index: int, term: int, command: bytes) -> None:
        known = self._entries.get(index)
        if known is None or known[0] == NO_OPERATION:
            self._entries[index] = (command, term)
        elif command != NO_OPERATION:  # which also stands for what a received snapshot holds
            assert known == (command, term), f"entry {index} of {node} is not what was committed"

    def duplicates(self) -> dict[str, int]:
        """Return the writes that were applied more than once."""
        request_ids: dict[str, set[object]] = {}
        for index, (command, _) in self._entries.items():
            entry = command.removeprefix(REGULAR)
            for number, part in enumerate(split(entry) or [entry]):
                for name, request_id in _writes(part):
                    request_ids.setdefault(name, set()).add(request_id or (index, number))
        return {name: len(found) for name, found in request_ids.items() if len(found) > 1}

    def __len__(self) -> int:
        return len(self._entries)


def _entries(path: Path, node: str) -> list[tuple[bytes, int, int]]:
    data = path.read_bytes()
    header, begin = read_header(path, data, "lab", node)
    return replay(path, data, begin, header.salt).entries


def _writes(command: bytes) -> list[tuple[str, tuple[str, int | str] | None]]:
    """Return the names of the writes in a command, with their request ID."""
    names = {found.decode() for found in WRITE.findall(command)}
    if not names:
        return []
    request_id = decode(command).request_id
    return [(name, request_id and (request_id.client, request_id.key)) for name in sorted(names)]
