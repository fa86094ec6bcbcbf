"""Conditions that pass never end a node."""

import asyncio
import errno
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.cluster.cluster import Machine
from node.config.errors import ConfigError
from node.config.reader import loads
from node.daemon.conditions import check_disk, find_conditions, watch_conditions
from node.util.faults import Faults
from raft.consensus.clocks import ClockStatus
from raft.consensus.pysyncobj_adapter import now_s
from raft.errors import exit_code_of
from raft.network.tls import CertificateStatus
from raft.storage.journal import WalJournal

DAY_S = 86_400


@pytest.mark.parametrize(
    ("day", "codes"),
    [(5, ["certificate_not_yet_valid"]), (20, []), (900, ["ca_ends"]), (1001, ["ca_expired"])],
)
def test_dates_of_certificate_and_ca(day: int, codes: list[str]) -> None:
    certificate = CertificateStatus(10 * DAY_S, 2000 * DAY_S, "", 1000 * DAY_S)
    assert [fault.code for fault in find_conditions(["127.0.0.1"], certificate, day * DAY_S)] == codes


@pytest.mark.parametrize(("day", "codes"), [(5, ["certificate_not_yet_valid"]), (20, [])])
def test_dates_count_by_the_time_of_the_cluster(
    monkeypatch: pytest.MonkeyPatch, day: int, codes: list[str]
) -> None:
    """By this machine's clock, the CA expired decades ago."""
    faults = Mock(Faults)
    monkeypatch.setattr("node.daemon.conditions.faults", faults)
    node = Mock(bind="127.0.0.1:7300", http_listen=("127.0.0.1:7380",), dns=(), dns_tls=())
    certificate = CertificateStatus(10 * DAY_S, 100 * DAY_S, "", 1000 * DAY_S)
    status = Mock(certificate=certificate, clock=ClockStatus(origin_s=day * DAY_S - now_s()))

    async def look_once() -> None:
        task = asyncio.create_task(watch_conditions(node, lambda: status))
        await asyncio.sleep(0)
        assert task.cancel(), "it has ended with an error"

    asyncio.run(look_once())
    assert [call.args[0].code for call in faults.begin.call_args_list] == codes


@pytest.mark.parametrize(
    ("number", "exit_code"), [(errno.EADDRINUSE, 75), (errno.ENOMEM, 75), (errno.EACCES, 3)]
)
def test_exit_code_of_system_error(number: int, exit_code: int) -> None:
    assert exit_code_of(OSError(number, "")) == exit_code


@pytest.mark.parametrize("data_dir", ["data", "data/{node}"])
def test_node_without_its_address_finds_its_name_in_its_data(tmp_path: Path, data_dir: str) -> None:
    text = f'[cluster]\nname = "lab"\nsecret = "env:SECRET"\n[raft]\ndata_dir = "{data_dir}"\n'
    text += '[api]\nlisten = "127.0.0.1:7380"\n'
    text += "".join(f'[[nodes]]\nname = "ns{n}"\nraft = "203.0.113.{n}:7300"\n' for n in (1, 2, 3))
    with pytest.raises(ConfigError) as caught:
        loads(text, {}, base=tmp_path)
    assert [item.code for item in caught.value.diagnostics if item.level == "error"] == ["no-own-address"]
    WalJournal(tmp_path / data_dir.format(node="ns2") / "journal", "lab", "ns2").close()
    assert loads(text, {}, base=tmp_path).node.name == "ns2"


def test_entry_is_not_skipped_for_lack_of_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    def apply(*_: object) -> None:
        raise MemoryError

    monkeypatch.setattr("node.state.machine.apply", apply)
    machine = Machine(lambda _: None)
    with pytest.raises(MemoryError):
        machine.apply(1, b"")
    assert machine.state.index == 0
    assert machine.skipped is None


@pytest.mark.parametrize(
    ("total_mib", "free_mib", "codes"),
    [(20_000, 900, ["disk_low"]), (500, 40, ["disk_low"]), (500, 400, []), (1_000_000, 2_000, [])],
)
def test_nearly_full_disk(
    monkeypatch: pytest.MonkeyPatch, total_mib: int, free_mib: int, codes: list[str]
) -> None:
    faults = Faults()
    usage = Mock(total=total_mib * 1024**2, free=free_mib * 1024**2)
    monkeypatch.setattr("node.daemon.conditions.faults", faults)
    monkeypatch.setattr("shutil.disk_usage", lambda _path: usage)

    check_disk(Path())
    assert [fault.code for fault in faults.present()] == codes

    usage.free = usage.total
    check_disk(Path())
    assert list(faults.present()) == []
