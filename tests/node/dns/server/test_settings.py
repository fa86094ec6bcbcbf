"""Settings of the DNS component."""

import base64
from collections.abc import Mapping
from pathlib import Path

import pytest
import structlog.testing

from node.cli.commands import doctor
from node.config.reader import loads
from node.daemon.settings import StartError, node_settings
from node.dns.access import LOOPBACK
from node.dns.server import component
from node.dns.server.settings import DnsComponentSettings, with_secondaries
from node.dns.sockets import ListenAddress
from node.dns.worker import udp_workers
from node.util.faults import faults
from node.zone.name import from_text
from tests.node.config.helpers import write_certificate
from tests.support.secrets import CLUSTER_SECRET

KEYS = "".join(
    f'[[tsig]]\nname = "{name}"\nsecret = "env:K"\n{grant}'
    for name, grant in (("certbot", 'grant = ["**.example.com TXT"]\n'), ("xfr", ""))
)
NODES = (
    '[[nodes]]\nname = "ns1"\nraft = "127.0.0.1:7300"\n[[nodes]]\nname = "ns2"\nraft = "127.0.0.2:7300"\n'
    '[[nodes]]\nname = "ns3"\nraft = "127.0.0.3:7300"\n'
)
ENVIRON = {"K": base64.b64encode(b"k" * 32).decode(), "S": CLUSTER_SECRET, "C": "0a" * 16}
CERTBOT = from_text("certbot")
XFR = from_text("xfr")


def settings_of(
    dns: str, more: str = KEYS, environ: Mapping[str, str] = ENVIRON, node: str | None = None
) -> DnsComponentSettings:
    return node_settings(loads(f"[dns]\n{dns}\n{more}", environ, node), environ).secrets.tables.dns


@pytest.mark.parametrize(
    ("lines", "keys", "networks"),
    [
        ("", None, None),
        ("allow_update = []", set(), ()),
        ('allow_update = ["key:certbot"]', {CERTBOT}, None),
        ('allow_update = ["127.0.0.0/8", "::1"]', None, LOOPBACK),
        ('allow_update = ["key:certbot", "127.0.0.0/8"]', {CERTBOT}, LOOPBACK[:1]),
    ],
)
def test_allow_update(lines: str, keys: set[bytes] | None, networks: tuple[object, ...] | None) -> None:
    access = settings_of(lines).respond.access
    assert access.update_keys == keys
    assert access.update_networks == networks
    assert list(access.updates) == [CERTBOT]


def test_allow_transfer() -> None:
    assert settings_of("").respond.access.transfer_networks == LOOPBACK
    access = settings_of('allow_transfer = ["key:xfr"]').respond.access
    assert access.transfer_keys == frozenset({XFR})
    assert access.transfer_networks == ()


def test_also_notify() -> None:
    settings = settings_of("", KEYS + NODES, node="ns1")
    notify = with_secondaries(settings, [("192.0.2.1:53", ""), ("192.0.2.2:5353", "xfr")]).notify
    assert notify.also == ("192.0.2.1:53", "192.0.2.2:5353")
    assert list(notify.keys) == [ListenAddress("192.0.2.2", 5353)]
    assert notify.keys[ListenAddress("192.0.2.2", 5353)].name == XFR
    assert notify.own_addresses == {"127.0.0.1", "127.0.0.2", "127.0.0.3"}


def test_nodes_share_cookie_secret() -> None:
    cluster = '[cluster]\nname = "one"\nsecret = "env:S"\n'
    masters = [settings_of("", cluster + NODES, node=name).cookie_master for name in ("ns1", "ns2")]
    assert masters[0] is not None
    assert masters[0] == masters[1]
    assert masters[0] != settings_of("", cluster.replace("one", "two") + NODES, node="ns1").cookie_master
    read = settings_of('cookie_secret = "env:C"', NODES, node="ns1")
    assert read.respond.cookie_secrets == (b"\x0a" * 16,)
    assert read.cookie_master is None
    off = settings_of('cookies = false\ncookie_secret = "env:C"', NODES, node="ns1")
    assert off.respond.cookie_secrets == ()
    assert off.cookie_master is None
    assert masters[0].hex() not in repr(settings_of("", cluster + NODES, node="ns1"))


def test_unreadable_tsig_key_is_omitted() -> None:
    assert settings_of("", environ={}).respond.keys == {}


def test_forward() -> None:
    assert settings_of("").respond.forward_for == ()
    assert component._make_forwarder(settings_of("").table) is None
    settings = settings_of('forward = "192.0.2.1"\nforward_for = "10.0.0.0/8"')
    assert len(settings.policy.forward_for) == 1
    assert settings.table.forward == ["192.0.2.1:53"]


def test_missing_cookie_secret() -> None:
    with pytest.raises(StartError, match="C is not set"):
        settings_of('cookie_secret = "env:C"', environ={"K": ENVIRON["K"]})


def test_relative_path_of_certificate(tmp_path: Path) -> None:
    write_certificate(tmp_path / "cert.pem", tmp_path / "key.pem")
    text = '[dns]\ntls_listen = "127.0.0.1:853"\ntls = { cert = "cert.pem", key = "file:key.pem" }\n'
    settings = node_settings(loads(text, {}, base=tmp_path), {}).secrets.tables.dns
    assert settings.tls is not None
    assert settings.tls.cert == tmp_path / "cert.pem"
    assert settings.tls.key == tmp_path / "key.pem"


@pytest.mark.parametrize(
    ("line", "is_problem"), [("", True), ("udp_workers = 2", True), ("udp_workers = 0", False)]
)
def test_no_workers_start_without_the_compiled_reader(
    monkeypatch: pytest.MonkeyPatch, line: str, is_problem: bool
) -> None:
    """Slow answers are a problem unless they were chosen."""
    monkeypatch.setattr(udp_workers, "rejection_reason", lambda: "there is no compiled reader")
    settings = settings_of(line)
    with structlog.testing.capture_logs() as lines:
        assert component.count_udp_workers(settings.table, ["127.0.0.1:53", "192.0.2.1:53"]) == 0
    assert [fault.code for fault in faults.present()] == ["answers_slow"] * is_problem
    assert [entry["event"] for entry in lines] == ["dns.slow"] * is_problem
    results = doctor._check_workers(loads(f"[dns]\n{line}", {}))
    assert [result.verdict for result in results] == ["warning"] * is_problem


def test_slow_answers_on_loopback_are_only_a_note(monkeypatch: pytest.MonkeyPatch) -> None:
    """A demo on a machine without a compiler is not degraded."""
    monkeypatch.setattr(udp_workers, "rejection_reason", lambda: "there is no compiled reader")
    assert component.count_udp_workers(settings_of("").table, ["127.0.0.1:9000", "[::1]:9000"]) == 0
    assert [(fault.code, fault.severity) for fault in faults.present()] == [("answers_slow", "note")]


@pytest.mark.parametrize(
    ("machine", "bits", "advice"),
    [
        ("armv7l", 32, "(armv7l), so use 64-bit Linux on x86-64 or aarch64"),
        ("riscv64", 64, "(riscv64), so use 64-bit Linux on x86-64 or aarch64"),
        ("aarch64", 32, "32-bit Python on aarch64, so install a 64-bit operating system"),
    ],
)
def test_unsupported_machine_is_named_with_advice(
    monkeypatch: pytest.MonkeyPatch, machine: str, bits: int, advice: str
) -> None:
    table = settings_of("").table
    monkeypatch.setattr("platform.machine", lambda: machine)
    monkeypatch.setattr("sys.maxsize", 2 ** (bits - 1) - 1)
    with structlog.testing.capture_logs() as lines:
        assert component.count_udp_workers(table, ["192.0.2.1:53"]) == 0
    assert advice in lines[0]["reason"]
    assert advice in faults.present()[0].text
