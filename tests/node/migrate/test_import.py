"""``qdns import`` against a real API."""

import json
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import pytest

from node.api.context import ApiContext
from node.api.http.http_types import Request
from node.api.http.problem_details import Problem
from node.api.v1 import zone_files
from node.zone.name import from_text
from node.zone.rrset import MX, NS, SOA, A
from tests.support.api.fake_cluster import FakeCluster
from tests.support.cli.results import RunCommands

ZONE = """\
$TTL 1h
@ IN SOA ns1.old.example. host ( 2026010101 ; serial
  3600 600 604800 300 )
  IN NS ns1.old.example.
www IN A 192.0.2.1 ; rack 4
"""
NAMED_CONF = """\
# Views are below.
options { directory "/var/named"; listen-on { any; }; };   // relative files are there
include "/etc/named.zones"; include "/etc/gone.conf";
/* zone "commented.example" { type master; file "x"; }; */
view internal {
    zone "example.com" { type master; file "internal"; };
    zone "example.net" { type master; file "net"; };
};
view "external" IN {
    match-clients { !10.0.0.0/8; any; };
    zone "Example.COM." IN { type primary; file "com"; allow-transfer { 192.0.2.2; }; };
    zone "example.net" { in-view internal; };
    include "more/*.conf";
};
"""


@pytest.fixture(name="bind")
def fixture_bind() -> None:
    """Copy the files of a BIND to ``old``."""
    files = {
        "etc/named.conf": NAMED_CONF,
        "etc/named.zones": "",
        "var/named/more/a.conf": (
            'zone "127.in-addr.arpa" { type master; file "db.127"; };\nzone "." { type hint; file "root"; };'
        ),
        "var/named/more/b.conf": (
            'zone "example.edu" { type slave; file "edu"; masters { 192.0.2.1; }; };\n'
            'zone "example.info" { type master; file "info"; };'
        ),
        "var/named/com": ZONE + "$INCLUDE shared/mail\n",
        "var/named/shared/mail": "mail A 192.0.2.25\n@ MX 10 mail\n",
        "var/named/net": ZONE.replace("\n", "\r\n") + "old LUA A 'x'\nbad A 192.0.2.300\n; caf\xe9\n",
        "var/named/net.jnl": "",
        "var/named/info": "\0\0\0\2\0\0\0\1",
    }
    for name, text in files.items():
        path = Path("old") / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text.encode("latin-1"))


def test_empty_reverse_zones_of_bind_are_left_out(run_commands: RunCommands) -> None:
    empty = "$TTL 86400\n@ SOA localhost. root.localhost. 1 604800 86400 2419200 86400\n@ NS localhost.\n"
    Path("db.empty").write_text(empty)
    Path("db.used").write_text(f"{empty}1.0 PTR router.example.com.\n")
    Path("named.conf").write_text(
        'zone "10.in-addr.arpa" { type master; file "db.empty"; };\n'
        'zone "168.192.in-addr.arpa" { type master; file "db.used"; };\n'
    )
    (preview,) = run_commands("import named.conf --dry-run")
    assert "- skipped: it is one of BIND's local zones: 10.in-addr.arpa\n" in preview.out
    assert "1 new, 1 skipped" in preview.out


@pytest.mark.parametrize(
    ("server", "setting"),
    [
        ("localhost.", "allow-update { key dhcp; };"),
        ("localhost.", "update-policy local;"),
        ("ns1.example.com.", ""),
    ],
)
def test_reverse_zone_in_use_is_imported_without_records(
    run_commands: RunCommands, server: str, setting: str
) -> None:
    Path("db.new").write_text(f"$TTL 60\n@ SOA localhost. root.localhost. 1 60 60 60 60\n@ NS {server}\n")
    Path("named.conf").write_text(f'zone "2.0.192.in-addr.arpa" {{ type master; file "db.new"; {setting} }};\n')
    (preview,) = run_commands("import named.conf --dry-run")
    assert "1 new" in preview.out


@pytest.mark.usefixtures("bind")
def test_named_conf(run_commands: RunCommands, cluster: FakeCluster) -> None:
    command = "import old/etc/named.conf --root old --accept-loss"
    no_view, preview, done, again = run_commands(
        command,
        f"{command} --view external --dry-run",
        f"{command} --view external --yes",
        f"{command} --view external --yes",
    )
    assert no_view.code == 2
    assert "choose one view: internal, external" in no_view.err
    assert [preview.code, done.code, again.code] == [3, 3, 3], (preview, done, again)
    for line in (
        "example.com  new           5  ",
        "! skipped: cannot be included: no such file or directory: old/etc/gone.conf",
        "- skipped: it is one of BIND's local zones: 127.in-addr.arpa",
        "- skipped: only resolvers need it: .",
        "- skipped: secondary zone: import it from its primary, or: qdns zone follow: example.edu",
        "is binary: transfer the zone, or convert it with named-compilezone -f raw: example.info",
        "# allow-transfer is not imported: set [dns] allow_transfer: example.com",
        "! loss: the newest updates are only in the journal: run rndc sync -clean, and copy the files again",
        "    example.net: old/var/named/net, line 7: 192.0.2.300 is not an IPv4 address",
        "2 zones: 2 new, 5 skipped; 8 records",
    ):
        assert line.rstrip() in preview.out, line
    assert "2 zones imported" in done.out
    assert "2 zones: 2 unchanged" in again.out
    state = cluster.state
    com = state.zones[from_text("example.com")]
    assert com.get(com.name, MX) is not None
    assert com.serial == 2026010101
    assert from_text("example.net") in state.zones


def test_folder(run_commands: RunCommands, cluster: FakeCluster) -> None:
    """All zones get new name servers; broken zones do not stop the others."""
    Path("zones").mkdir()
    for name in ("Example.NET", "example.edu"):
        Path(f"zones/{name}.zone").write_text(ZONE)
    Path("zones/example.com.zone").write_text(f"{ZONE}$INCLUDE ../secret\n")
    Path("zones/README").write_text("Our zones.\n")
    names = "--ns ns1.example.org --ns ns2.example.org"
    (done,) = run_commands(f"import zones {names} --yes --reason move")
    assert done.code == 3, done
    assert "cannot include ../secret: it is outside of" in done.out
    assert "- skipped: it has no SOA record: README" in done.out
    for name in ("example.net", "example.edu"):
        zone = cluster.state.zones[from_text(name)]
        servers = zone.get(zone.name, NS)
        soa = zone.get(zone.name, SOA)
        assert servers is not None
        assert soa is not None
        assert servers.rdatas == (from_text("ns1.example.org"), from_text("ns2.example.org"))
        assert soa.rdatas[0].startswith(servers.rdatas[0])
    assert cluster.entries[-1].reason == "move"
    assert from_text("example.com") not in cluster.state.zones


def test_zone_with_a_loss_is_refused(run_commands: RunCommands, cluster: FakeCluster) -> None:
    """A typo does not delete the record, unless the loss is accepted. Other zones are imported."""
    Path("zones").mkdir()
    Path("zones/typo.test.zone").write_text(ZONE)
    assert run_commands("import zones --yes")[0].code == 0
    Path("zones/typo.test.zone").write_text(ZONE.replace("192.0.2.1", "192.0.2,1"))
    Path("zones/good.test.zone").write_text(ZONE)
    preview, document, refused = run_commands(
        "import zones --dry-run", "import zones --dry-run -o json", "import zones --yes"
    )
    assert [preview.code, document.code, refused.code] == [3, 3, 3]
    assert "typo.test: zones/typo.test.zone, line 5: 192.0.2,1 is not an IPv4 address" in preview.out
    assert "--accept-loss" in refused.err
    report = json.loads(document.out)
    assert report["refused"] == ["typo.test"]
    assert [loss["place"] for loss in report["losses"]] == ["zones/typo.test.zone, line 5"]
    assert from_text("good.test") in cluster.state.zones
    apex = from_text("typo.test")
    www = from_text("www.typo.test")
    assert cluster.state.zones[apex].get(www, A) is not None
    (accepted,) = run_commands("import zones --yes --accept-loss")
    assert accepted.code == 0
    assert "line 5: 192.0.2,1" in accepted.out
    assert cluster.state.zones[apex].get(www, A) is None


def test_no_loss_is_hidden(run_commands: RunCommands) -> None:
    outside = "".join(f"host{number}.other.test. A 192.0.2.1\n" for number in range(150))
    invalid = "".join(f"host{number} A 192.0.{number}\n" for number in range(150))
    Path("many.test.zone").write_text(f"{ZONE}{outside}{invalid}www 60 A 192.0.2.2\n")
    (preview,) = run_commands("import many.test.zone --dry-run")
    assert preview.out.count("is not an IPv4 address") == 150
    assert preview.out.count("outside the zone") == 1
    assert "line 306: www.many.test. A: the ttl 60 differs" in preview.out


def test_zone_that_the_source_lacks(run_commands: RunCommands) -> None:
    Path("zones").mkdir()
    Path("zones/example.net.zone").write_text(ZONE)
    (result,) = run_commands("import zones --zone example.edu --yes")
    assert result.code == 3
    assert "it is not in the source: example.edu" in result.out


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (f"{ZONE}@ WINS L2 C900 ( 192.0.2.9 )\n", "6: WINS is left out"),
        (f"{ZONE}@ WINS L2 C900 ( 192.0.2.9 )\n$INCLUDE empty\n", "line 6: WINS is left out"),
    ],
)
def test_zone_import_refuses_losses(
    run_commands: RunCommands, cluster: FakeCluster, text: str, error: str
) -> None:
    Path("new.test.zone").write_text(text)
    Path("empty").touch()
    (result,) = run_commands("zone import new.test.zone --yes")
    assert result.code != 0, result
    assert error in result.err, result
    assert "import FILE" in result.err, result
    assert from_text("new.test") not in cluster.state.zones


def test_import_is_repeated_while_the_node_is_busy(
    run_commands: RunCommands, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    refusals = [Problem("busy", "other zone files are being read")] * 2
    import_slot = zone_files.import_slot

    def refuse_twice(context: ApiContext, request: Request) -> AbstractAsyncContextManager[None]:
        if refusals:
            raise refusals.pop()
        return import_slot(context, request)

    monkeypatch.setattr(zone_files, "import_slot", refuse_twice)
    Path("new.test.zone").write_text(ZONE)
    assert run_commands("import new.test.zone --yes")[0].code == 0
    assert refusals == []
    assert from_text("new.test") in cluster.state.zones


def test_preview_of_many_zones_shows_what_matters(run_commands: RunCommands) -> None:
    Path("zones").mkdir()
    for number in range(25):
        Path(f"zones/z{number}.test.zone").write_text(ZONE)
    first, second = run_commands("import zones --yes", "import zones --dry-run")
    assert first.out.count("there is only one name server") == 1
    assert second.out.count("unchanged") == 1


def test_changed_zone(run_commands: RunCommands, cluster: FakeCluster) -> None:
    """The preview shows the records that differ; services keep their addresses."""
    Path("example.org.zone").write_text(f"{ZONE}mail A 192.0.2.25\n")
    preview, document, refused = run_commands(
        "import example.org.zone --dry-run --accept-loss",
        "import example.org.zone --dry-run --accept-loss -o json",
        "import example.org.zone --accept-loss",
    )
    assert "example.org: + mail 3600 IN A 192.0.2.25" in preview.out
    assert "example.org.zone, line 5: www.example.org A" in preview.out
    assert [preview.code, document.code, refused.code] == [12, 12, 2]
    assert [row["zone"] for row in json.loads(document.out)["zones"]] == ["example.org"]
    assert "nothing was imported: confirmation needs a terminal" in refused.err
    assert cluster.state.zones[from_text("example.org")].get(from_text("mail.example.org"), A) is None


def test_zone_that_the_cluster_refuses_does_not_stop_the_others(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    Path("zones").mkdir()
    Path("zones/example.com.zone").write_text(ZONE)
    Path("zones/example.net.zone").write_text(ZONE + "".join(f"a TYPE{1000 + n} \\# 0\n" for n in range(101)))
    (result,) = run_commands("import zones --yes")
    assert result.code == 3
    assert "at most 100 types: example.net" in result.out
    assert [from_text(name) in cluster.state.zones for name in ("example.com", "example.net")] == [True, False]


def test_named_zone_that_is_skipped_is_an_error(run_commands: RunCommands) -> None:
    Path("named.conf").write_text("zone a.test { type secondary; };")
    whole, named = run_commands("import named.conf --yes", "import named.conf --zone a.test --yes")
    assert whole.code == 0
    assert named.code == 3


def test_invalid_name_server(run_commands: RunCommands) -> None:
    Path("example.com.zone").write_text(ZONE)
    (result,) = run_commands("import example.com.zone --ns a..example --yes")
    assert result.code == 2
    assert "--ns a..example is not a name" in result.err


def test_output_has_no_control_characters(run_commands: RunCommands) -> None:
    Path("zones").mkdir()
    Path("zones/example.com.zone").write_text(f"{ZONE}a A \x1b[2J\x9b2J\n")
    Path("zones/not-utf8-\udcff").write_text("")
    for result in run_commands("import zones --yes", "import zones --yes -o json"):
        assert result.code == 3
        assert "[2J" in result.out
        assert (result.out + result.err).replace("\n", "").isprintable()


def test_unusable_sources(run_commands: RunCommands) -> None:
    Path("empty").mkdir()
    missing, empty, server = run_commands(
        "import nowhere.conf", "import empty --yes", "import 127.0.0.1:1 --zone example.net"
    )
    assert missing.code == 2
    assert "is neither a file nor a folder nor the address" in missing.err
    assert empty.code == 2
    assert "has no zones" in empty.err
    assert server.code == 3
    assert "cannot be transferred: connection refused: example.net" in server.out


def test_import_after_a_deletion_tells_of_the_serial(run_commands: RunCommands, cluster: FakeCluster) -> None:
    for folder, serial in (("first", 10), ("older", 7), ("far", 2**31 + 9)):
        Path(folder).mkdir()
        Path(folder, "example.com.zone").write_text(ZONE.replace("2026010101", str(serial)))
    *_, far, older = run_commands(
        "import first --yes", "zone delete example.com --yes", "import far --yes", "import older --yes"
    )
    assert f"first import the zone with the serial {10 + 2**30}" in far.out
    assert "the zone gets the serial 11 instead of 7" in older.out
    assert cluster.state.zones[from_text("example.com")].serial == 11


@pytest.mark.parametrize("added", ["", "new A 192.0.2.2\n"])
def test_later_import_takes_a_newer_serial(run_commands: RunCommands, cluster: FakeCluster, added: str) -> None:
    """Otherwise the secondaries of the old server would ignore the cluster."""
    for folder, text in (("first", ZONE), ("later", ZONE.replace("2026010101", "2026020101") + added)):
        Path(folder).mkdir()
        Path(folder, "example.com.zone").write_text(text)
    _, later, again, _ = run_commands(
        *(f"import {folder} --yes" for folder in ("first", "later", "later", "first"))
    )
    assert "+ @ 3600 IN SOA ns1.old.example. host.example.com. 2026020101 " in later.out
    assert "1 unchanged" in again.out
    # The older file removes the added record, but does not take the serial back.
    assert cluster.state.zones[from_text("example.com")].serial == (2026020102 if added else 2026020101)


@pytest.mark.parametrize(
    ("primary", "server", "has_note"),
    [
        ("ns1.example.net", "ns-7.AWSDNS-07.co.uk", True),
        ("ada.ns.cloudflare.com", "ns1.example.net", True),
        ("ns1.example.net", "ns.cloudflare.com.example.net", False),
    ],
)
def test_name_servers_of_a_provider(
    run_commands: RunCommands, primary: str, server: str, has_note: bool
) -> None:
    Path("example.com.zone").write_text(f"@ 60 SOA {primary}. host 1 3600 600 604800 60\n@ 60 NS {server}.\n")
    kept, replaced = run_commands(
        *(f"import example.com.zone --yes {ns}" for ns in ("", "--ns ns.example.net"))
    )
    assert kept.code == 0
    assert replaced.code == 0
    assert ("provider's server" in kept.out) == has_note
    assert "provider's server" not in replaced.out


def test_signing_state_of_bind_is_left_out(run_commands: RunCommands, cluster: FakeCluster) -> None:
    records = "".join(f"{owner} 0 TYPE65534 \\# 5 0d12340001\n" for owner in ("@", "private"))
    Path("example.com.zone").write_text(ZONE + records)
    (done,) = run_commands("import example.com.zone --yes")
    assert done.code == 0
    assert "(TYPE65534) are skipped: example.com" in done.out
    rrsets = cluster.state.zones[from_text("example.com")].iter_rrsets()
    assert [rrset.name for rrset in rrsets if rrset.type == 65534] == [from_text("private.example.com")]


@pytest.mark.parametrize(("step", "is_loss"), [(2026010100, False), (2**31 - 1, True), (2**31, True)])
def test_serial_that_secondaries_may_ignore(
    run_commands: RunCommands, cluster: FakeCluster, step: int, is_loss: bool
) -> None:
    def import_serial(serial: int) -> tuple[int, str]:
        Path("example.com.zone").write_text(ZONE.replace("2026010101", str(serial)))
        (result,) = run_commands("import example.com.zone --yes")
        return cluster.state.zones[from_text("example.com")].serial, result.out

    import_serial(10)
    serial, output = import_serial(10 + step)
    assert serial == (10 if is_loss else 10 + step)
    assert ("! refused" in output) == is_loss
    if is_loss:
        assert f"first import the zone with the serial {10 + 2**30}" in output
        import_serial(10 + 2**30)
        assert import_serial(10 + step)[0] == 10 + step


def test_warning_names_its_owner_once(run_commands: RunCommands) -> None:
    Path("example.com.zone").write_text(ZONE)
    (preview,) = run_commands("import example.com.zone --dry-run")
    assert "# warning: NS: there is only one name server (RFC 1034 section 4.1): example.com\n" in preview.out
