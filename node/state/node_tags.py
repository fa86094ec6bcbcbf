"""Facts that nodes exchange over Raft connections: version, command format, backup to restore, addresses.

Unlike the status over HTTP they need no token, so the cluster's decisions may depend on them.
"""

import sys
from collections.abc import Mapping
from dataclasses import dataclass, field

from node.util.text import is_whole_number
from raft.formats import FORMAT
from raft.settings import PROGRAM_TAG, WITNESS_TAG

API_TOKEN_TAG = "api_token"  # noqa: S105 - the name of a tag
_MEMORY_TAG = "memory"
_TAG_CHARACTERS_MAX = 255
"""Other nodes refuse a connection with a longer tag."""


@dataclass(frozen=True, slots=True)
class NodeTags:
    """Facts about a running process."""

    version: str = ""
    reads_format: int = FORMAT
    """The newest command format that it reads; 0 if unknown."""
    restore_format: int = 0
    """Format of the backup that it was started with; 0 without one."""
    api_token: str = field(default="", repr=False)
    """Token with which other nodes read its status; empty if they use the one of the [cluster] secret."""
    secret_id: str = ""
    """ID of the [encryption] secret; empty if the node cannot sign zones."""
    api_url: str = ""
    """URL of its API, from its own configuration. Nobody has checked it."""
    program: str = ""
    """See ``node.util.version.program_id``."""
    dns: tuple[str, ...] = ()
    """Its DNS addresses as ``ip:port``, as many as fit into a tag. Nobody has checked them."""
    is_witness: bool = False
    """It answers no DNS queries of other machines."""
    memory_bytes: int = sys.maxsize
    """Its memory limit when it started. An unknown limit restricts nothing."""

    def encode(self) -> dict[str, str]:
        """Return the tags for ``raft``."""
        return {
            "version": self.version,
            "format": str(self.reads_format),
            "restore": str(self.restore_format),
            API_TOKEN_TAG: self.api_token,
            "secret_id": self.secret_id,
            "api_url": self.api_url if len(self.api_url) <= _TAG_CHARACTERS_MAX else "",
            PROGRAM_TAG: self.program,
            _MEMORY_TAG: str(self.memory_bytes),
            "dns": f"{' '.join(self.dns)} "[:_TAG_CHARACTERS_MAX].rpartition(" ")[0],
        } | ({WITNESS_TAG: "yes"} if self.is_witness else {})


DEFAULT_TAGS = NodeTags()
"""Only the command format is set. A running node builds its own tags in ``node.daemon.settings``."""


def decode(tags: Mapping[str, str]) -> NodeTags:
    """Decode another node's tags; missing or invalid ones are unknown."""
    return NodeTags(
        tags.get("version", ""),
        reads_format=_number(tags.get("format", "")),
        restore_format=_number(tags.get("restore", "")),
        api_token=tags.get(API_TOKEN_TAG, ""),
        secret_id=tags.get("secret_id", ""),
        api_url=tags.get("api_url", ""),
        program=tags.get(PROGRAM_TAG, ""),
        dns=tuple(tags.get("dns", "").split()),
        is_witness=WITNESS_TAG in tags,
        memory_bytes=decode_memory(tags),
    )


def decode_memory(tags: Mapping[str, str]) -> int:
    """Return only ``NodeTags.memory_bytes``, which is faster than ``decode``."""
    return _number(tags.get(_MEMORY_TAG, ""), digits_max=20) or sys.maxsize


def _number(text: str, digits_max: int = 3) -> int:
    return int(text) if is_whole_number(text, digits_max) else 0
