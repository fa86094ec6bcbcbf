"""``qdns dnssec``: private keys are shown and written with care, and steps that can hurt ask first."""

import stat
from pathlib import Path

import pytest

from node.api_types.dnssec import SignedZone, ZoneSigned
from node.cli.errors import ExitCode
from tests.node.cli.fake import Serve, complete
from tests.support.cli.results import Qdns, RunCommands

KEY = {"name": "Kexample.org.+013+12345", "tag": 12345, "public_key": "public\n", "private_key": "private\n"}
PATH = "/v1/zones/example.org/dnssec"
WRITTEN = {"index": 7, "serial": None, "changed": True}
ANSWERS = {
    f"GET {PATH}/keys": {"zone": "example.org", "keys": [KEY]},
    f"PUT {PATH}": complete(ZoneSigned, **WRITTEN),
    f"POST {PATH}/roll": WRITTEN,
    f"DELETE {PATH}": WRITTEN,
}


def test_private_keys_have_mode_0600(qdns: Qdns, serve: Serve) -> None:
    serve(ANSWERS)
    assert qdns("dnssec", "export", "example.org", "--out", "keys").code == 0
    files = {path.name: path for path in Path("keys").iterdir()}
    assert files.keys() == {f"{KEY['name']}.key", f"{KEY['name']}.private"}
    assert {stat.S_IMODE(path.stat().st_mode) for path in files.values()} == {0o600}
    assert qdns("dnssec", "export", "example.org", "--out", "keys").code == 7


@pytest.mark.parametrize(
    "words", [("export", "example.org"), ("roll", "example.org", "--emergency"), ("unsign", "example.org")]
)
def test_without_a_terminal_yes_is_needed(qdns: Qdns, serve: Serve, words: tuple[str, ...]) -> None:
    node = serve(ANSWERS)
    assert qdns("dnssec", *words).code == 2
    assert node.requests == []
    assert qdns("dnssec", *words, "--yes").code == 0


def test_the_public_key_beside_a_private_one_is_sent(qdns: Qdns, serve: Serve) -> None:
    """The node compares them: a private key alone does not tell its zone."""
    node = serve(ANSWERS)
    Path("K.private").write_text("private")
    Path("K.key").write_text("DNSKEY")
    assert qdns("dnssec", "import", "example.org", "K.private").code == 0
    key = {"name": "K.private", "private_key": "private", "public_key": "DNSKEY"}
    assert node.writes[-1].body == {"keys": [key], "nsec3": False}
    Path("zsk.key").write_text("of PowerDNS")
    assert qdns("dnssec", "import", "example.org", "K.key", "K.private", "zsk.key").code == 0
    assert node.writes[-1].body["keys"] == [
        key,
        {"name": "zsk.key", "private_key": "of PowerDNS", "public_key": ""},
    ]


@pytest.mark.parametrize("is_seen", [False, True])
@pytest.mark.parametrize(
    ("step", "command"),
    [("withdraw-ds", "dnssec unsign example.org --force"), ("replace-ds", "dnssec ds-seen example.org 12345")],
)
def test_status_says_how_to_go_on_if_the_nodes_cannot_query_the_parent_zone(
    qdns: Qdns, serve: Serve, step: str, command: str, is_seen: bool
) -> None:
    row = complete(SignedZone, zone="example.org", step=step)
    row |= {"since_at": "2026-01-02T00:00:00.000Z", "next_at": None, "signatures_end_at": None}
    row |= {
        "keys": [{"tag": 12345, "algorithm": "p256", "bits": 256, "role": "csk", "dnskey": ""}],
        "other_keys": [],
        "ds_seen_at": f"2026-01-0{3 if is_seen else 1}",
    }
    serve({f"GET {PATH}": row})
    assert (command in qdns("dnssec", "status", "example.org").out) is not is_seen


@pytest.mark.parametrize(
    ("next_at", "shown"),
    [("1970-01-01T02:50:01.000Z", "  02:51 UTC"), ("1970-01-02T02:51:00.000Z", "  1970-01-02 02:51 UTC")],
)
def test_status_gives_the_time_of_the_next_step(
    qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch, next_at: str, shown: str
) -> None:
    monkeypatch.setattr("node.cli.times.time", lambda: 60.0)
    row = complete(SignedZone, zone="example.org", step="signed", next_at=next_at)
    serve({f"GET {PATH}": row, "GET /v1/dnssec": {"items": [row], "next": None}})
    assert shown in qdns("dnssec", "status", "example.org").out
    assert shown in qdns("dnssec", "status").out


def test_records_of_the_parent_zone_at_a_delegation(run_commands: RunCommands) -> None:
    """Both zones have records at this name. Without --zone the commands mean the zone below."""
    *changes, above, below, removed, gone = run_commands(
        "zone create sub.example.org --ns ns.below.example",
        "record set sub.example.org NS ns.above.example --zone example.org",
        "record add sub.example.org NS ns2.above.example --zone example.org",
        "record get sub.example.org --zone example.org",
        "record get sub.example.org NS",
        "record remove sub.example.org NS --zone example.org",
        "record get sub.example.org NS --zone example.org",
    )
    assert [each.code for each in (*changes, removed)] == [0, 0, 0, 0]
    assert [(each.out.count(".above."), each.out.count(".below.")) for each in (above, below)] == [
        (2, 0),
        (0, 1),
    ]
    assert gone.code == ExitCode.NOT_FOUND


def test_hints_about_the_ds_name_the_parent_zone(run_commands: RunCommands) -> None:
    ds = f"record set sub.example.org DS 1 13 2 {'0A' * 32}"
    *_, below, _, without_ns = run_commands(
        "zone create sub.example.org --ns ns.example.net",
        "record set sub.example.org NS ns.example.net --zone example.org",
        ds,
        f"{ds} --zone example.org",
        "record remove sub.example.org NS --zone example.org",
    )
    assert "--zone example.org" in below.err
    assert run_commands(without_ns.err.partition("hint: qdns ")[2])[0].out.startswith("DS records deleted")


def test_unsigning_says_that_the_ds_must_expire(run_commands: RunCommands) -> None:
    _, _, status, events, forced = run_commands(
        "dnssec sign example.org",
        "dnssec unsign example.org --yes",
        "dnssec status example.org",
        "event list",
        "dnssec unsign example.org --force --yes",
    )
    assert "the nodes wait until it has expired" in status.out
    assert "the signatures stay until it has expired" in events.out
    assert "until that has expired from caches" in forced.err
