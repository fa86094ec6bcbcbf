"""``qdns doctor`` and ``qdns bugreport``."""

import json
import os
import secrets
import tarfile
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
import requests

from node.api.auth.authentication import new_user_token
from node.api_types.status import ClusterStatus
from node.cli.client import Client
from node.cli.commands.bugreport import PARTS, redacted
from node.cli.commands.doctor import check_machine, check_nodes
from node.cli.decoding import decode
from node.cli.stored_login import mark_dev_running
from node.config.reader import loads
from raft.storage.journal import WalJournal
from tests.node.cli.fake import Serve, complete, problem
from tests.support.cli.results import Qdns, RunCommands
from tests.support.process import Process
from tests.support.wait import wait_until

TOKEN = "qdns_admin_0123456789abcdef0123456789abcdef"
MORE = """
[dns]
listen = ["127.0.0.1:{port}"]
[[api.tokens]]
name  = "admin"
token = "file:token"
[[services]]
fqdn = "www.example.org"
endpoints = ["127.0.0.1"]
interval = "1h"  # the check fails, and a service that is down would be critical for qdns doctor
recheck = "1h"
[services.healthcheck]
url = "http://{}:9/url-hunter2?token=url-hunter2"
headers = { Authorization = "Basic basic-hunter2", X-Api-Key = "key-hunter2", Cookie = "s=cookie-hunter2" }
expect_body = "body-hunter2"
"""


@pytest.fixture(name="node")
def _node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Process]:
    folder = tmp_path / "node"
    folder.mkdir()
    with Process(folder, MORE, {"token": TOKEN}) as process:
        url = f"http://127.0.0.1:{process.api}/v1/zones/example.org"
        headers = {"Authorization": f"Bearer {TOKEN}"}
        wait_until(lambda: requests.get(url, headers=headers, timeout=30).status_code == 200, "it is seeded")
        monkeypatch.setenv("QDNS_TOKEN_FILE", str(folder / "token"))
        monkeypatch.setenv("CONF", str(folder / "cluster.toml"))
        yield process


@pytest.mark.live
def test_doctor(node: Process, qdns: Qdns) -> None:
    result = qdns("doctor", "--json")
    rows = {row["subject"]: row for row in json.loads(result.out)}
    for subject in (
        "configuration",
        "files",
        "data directory",
        "quorum",
        "versions",
        "API of ns1",
        "Raft port of ns1",
    ):
        assert rows[subject]["verdict"] == "ok", rows[subject]
    assert {"clock of ns1", "DNS of ns1"} < set(rows)
    assert rows["delegation of example.org"]["verdict"] == "skipped"
    assert result.code in (0, 10)
    lines = qdns("doctor").out.splitlines()
    assert lines[0].startswith("SUBJECT")
    assert " ok" in lines[-1]


@pytest.mark.live
@pytest.mark.safety
def test_bugreport_has_no_secrets(node: Process, qdns: Qdns, tmp_path: Path) -> None:
    path = tmp_path / "report.tar.gz"
    check = {"url": "tcp://{}:9", "send": "AUTH sent-hunter2"}
    body = {"zone": "example.org", "healthcheck": check, "endpoints": ["127.0.0.1"]}
    url = f"http://127.0.0.1:{node.api}/v1/services/tcp.example.org"
    headers = {"Authorization": f"Bearer {TOKEN}"}
    assert requests.put(url, json=body, headers=headers, timeout=30).status_code == 200
    assert qdns("bugreport", "--out", str(path)).code == 0
    assert path.stat().st_mode & 0o777 == 0o600
    with tarfile.open(path) as archive:
        parts = {each.name.partition("/")[2]: archive.extractfile(each) for each in archive}
        texts = {name: file.read().decode() for name, file in parts.items() if file is not None}
    assert set(texts) == set(PARTS)
    assert not [name for name, text in texts.items() if TOKEN in text or "hunter2" in text]
    assert {each["fqdn"] for each in json.loads(texts["services.json"])} == {
        "www.example.org",
        "tcp.example.org",
    }
    assert "file:" in texts["configuration.txt"]
    assert json.loads(texts["status.json"])["node"] == "ns1"
    assert "qdns_build_info" in texts["metrics.txt"]
    assert "ok" in texts["doctor.txt"]
    assert qdns("bugreport", "--out", str(path)).code == 2


def test_doctor_and_bugreport_without_node(
    qdns: Qdns, free_url: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("QDNS_API", free_url)
    result = qdns("doctor")
    assert result.code == 11
    assert "no node answered" in result.out
    assert qdns("bugreport", "--out", str(tmp_path / "report.tar.gz")).code == 0


@pytest.mark.parametrize(
    ("token", "verdicts"),
    [(None, {"API of ns2": "ok", "clock of ns2": "skipped"}), ("rejected", {"API of ns2": "warning"})],
)
def test_node_that_wants_a_token_is_not_behind_a_firewall(
    serve: Serve, token: str | None, verdicts: dict[str, str]
) -> None:
    node = serve({"GET /v1/status": problem(401, "unauthorized", "a token is required")})
    status = decode(ClusterStatus, complete(ClusterStatus, nodes=[{"name": "ns2", "api": node.url}]))
    client = Client((node.url,), token=token, timeout_s=30, environ={})
    results = list(check_nodes(Mock(client=client), None, status))
    assert {result.subject: result.verdict for result in results} == verdicts
    assert not any("firewall" in result.hint for result in results)


@pytest.mark.parametrize(
    ("offset_s", "verdict", "text"),
    [(0.2, "ok", "0.2 seconds ahead of"), (-60.0, "warning", "60.0 seconds behind")],
)
def test_clocks_are_checked_without_a_token(serve: Serve, offset_s: float, verdict: str, text: str) -> None:
    node = serve({"GET /v1/status": problem(401, "unauthorized", "a token is required")})
    row = {"name": "ns2", "api": node.url, "clock_offset_s": offset_s}
    status = decode(ClusterStatus, complete(ClusterStatus, nodes=[row]))
    client = Client((node.url,), token=None, timeout_s=30, environ={})
    _, clock = check_nodes(Mock(client=client), None, status)
    assert clock.verdict == verdict
    assert clock.text == f"{text} the cluster's time"


@pytest.mark.parametrize(("third_host", "verdict"), [("127.0.0.3", "ok"), ("192.0.2.77", "warning")])
def test_machine_with_all_nodes_needs_no_node_name(
    qdns: Qdns, free_url: str, monkeypatch: pytest.MonkeyPatch, third_host: str, verdict: str
) -> None:
    monkeypatch.setenv("QDNS_API", free_url)
    monkeypatch.setenv("RAFT_SECRET", secrets.token_hex(32))
    text = '[cluster]\nsecret = "env:RAFT_SECRET"\n[raft]\ndata_dir = "data/{node}"\n'
    for number, host in enumerate(("127.0.0.1", "127.0.0.2", third_host)):
        text += f'[[nodes]]\nname = "ns{number}"\nraft = "{host}:7300"\napi = "http://127.0.0.1:738{number}"\n'
    Path("cluster.toml").write_text(text)

    (row,) = [row for row in json.loads(qdns("doctor", "--json").out) if row["subject"] == "configuration"]
    assert row["verdict"] == verdict, row["text"]
    assert ("cannot tell which node" in row["text"]) is (verdict == "warning")


def test_doctor_with_invalid_configuration(qdns: Qdns, free_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QDNS_API", free_url)
    Path("cluster.toml").write_text("[dsn]\n[clutser]\n")
    result = qdns("doctor", "-o", "csv")
    assert 'cluster.toml: unknown key ""dsn"" (2 problems in total)' in result.out
    assert "qdns config check -c cluster.toml" in result.out


def test_doctor_ignores_a_file_that_the_demo_does_not_read(
    qdns: Qdns, free_url: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("QDNS_API", raising=False)
    Path("cluster.toml").write_text(f'[[nodes]]\nname = "ns1"\nraft = "127.0.0.1:7300"\napi = "{free_url}"\n')
    with mark_dev_running(os.environ, free_url):
        assert "qdns dev does not read a configuration" in qdns("doctor", "-o", "csv").out
        assert "qdns dev does not read" not in qdns("doctor", "-c", "cluster.toml", "-o", "csv").out
    with mark_dev_running(os.environ, "http://127.0.0.1:1"):
        assert "qdns dev does not read" not in qdns("doctor", "-o", "csv").out


def test_bugreport_does_not_quote_invalid_configuration(
    qdns: Qdns, free_url: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("QDNS_API", free_url)
    Path("cluster.toml").write_text('[[api.tokens]]\nname = "a"\n"tok n" = hunter2"\n')
    path = tmp_path / "report.tar.gz"
    assert qdns("bugreport", "--out", str(path)).code == 0
    with tarfile.open(path) as archive:
        file = archive.extractfile("quorumdns-bugreport/configuration.txt")
        assert file is not None
        text = file.read().decode()
    assert "cluster.toml:3" in text
    assert "hunter2" not in text


@pytest.mark.parametrize(
    "text",
    [
        TOKEN,
        f"qdns_a.b+c@example.org/laptop_{'0f' * 32}",
        f"qdnsjoin_01234567_{'0f' * 16}_{'ab' * 32}",
        "Authorization: Bearer abcdefgh12345678",
        "https://user:hunter2@hooks.example.net/x",
        "-----BEGIN EC PRIVATE KEY-----\nMHcCAQ\n-----END EC PRIVATE KEY-----",
    ],
)
def test_redacted(text: str) -> None:
    for secret in (TOKEN, "0f0f0f0f", "abcdefgh12345678", "hunter2", "MHcCAQ"):
        assert secret not in redacted(f"before {text} after")
    assert redacted(f"before {text} after").startswith("before ")
    assert redacted(f"before {text} after").endswith(" after")


@pytest.mark.parametrize(("stored", "verdict"), [(b"change", "ok"), (b"damage", "critical")])
def test_damaged_journal(tmp_path: Path, stored: bytes, verdict: str) -> None:
    text = (
        '[cluster]\nname = "lab"\n[raft]\ndata_dir = "data"\n[[nodes]]\nname = "ns1"\nraft = "127.0.0.1:7300"\n'
    )
    config = loads(text, {}, base=tmp_path)
    path = config.data_dir / "journal"
    journal = WalJournal(path, "lab", "ns1")
    journal.add(b"change", 1, 1)
    journal.sync()
    journal.close()

    # An incomplete write at the end is no damage.
    path.write_bytes(path.read_bytes().replace(b"change", stored) + b"torn")
    (result,) = (result for result in check_machine(config) if result.subject == "data directory")
    assert result.verdict == verdict
    assert ("is damaged" in result.text) == (verdict == "critical")


@pytest.mark.parametrize(
    ("own_role", "has_data", "tested"),
    [("voter", True, {"ns2", "ns3", "ns4"}), ("replica", True, {"ns2"}), ("voter", False, set())],
)
def test_raft_ports_of_nodes_that_joined_later(
    free_url: str, tmp_path: Path, own_role: str, has_data: bool, tested: set[str]
) -> None:
    closed = free_url.removeprefix("http://")
    roles = {"ns1": own_role, "ns2": "voter", "ns3": "learner", "ns4": "replica"}
    rows = [{"name": name, "member_role": role, "raft": closed, "api": ""} for name, role in roles.items()]
    status = decode(ClusterStatus, complete(ClusterStatus, nodes=rows))
    config = Mock(nodes=(), node_source="file", data_dir=tmp_path if has_data else tmp_path / "none")
    config.node.name = "ns1"
    config.cluster.node = None

    results = list(check_nodes(Mock(), config, status))

    assert {result.subject for result in results} == {f"Raft port of {name}" for name in tested}
    assert all(result.verdict == "warning" and "firewall" in result.hint for result in results)


@pytest.mark.parametrize(
    "command",
    ["record set example.org ALIAS www.example.org", "service create example.org 192.0.2.1 --check none"],
)
def test_only_the_zone_check_says_that_mail_follows_the_website(
    run_commands: RunCommands, command: str
) -> None:
    finding = "is a service or an ALIAS"
    *_, before = run_commands(
        "record set example.org MX 0 Example.org.",
        "record set lists.example.org MX 0 www.example.org.",
        "zone check example.org",
    )
    assert finding not in before.out

    write, check, status, doctor = run_commands(command, "zone check example.org", "status", "doctor --json")
    assert f"warning: example.org MX: example.org {finding}" in check.out
    assert finding not in write.err
    assert finding not in status.out
    assert "zone example.org" in doctor.out
    assert finding not in doctor.out


@pytest.mark.parametrize("user", ["ann", "ann_lee", "o'neil#~@example.org", "jürgen"])
def test_token_of_any_user_is_redacted(user: str) -> None:
    secret, _ = new_user_token(user, "ci", ("read",), 0)
    assert secret[-64:] not in redacted(f"the token {secret} is wrong")
