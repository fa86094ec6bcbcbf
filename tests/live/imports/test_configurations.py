"""The configurations of BIND, Knot and NSD give the zones that these servers answer to everybody."""

from pathlib import Path

import dns.query
import dns.update
import pytest

from tests.live.imports.old_servers import (
    ask,
    find_differences,
    needs,
    questions_for,
    run_import,
    running,
    wait_for_refusal,
    write_files,
)
from tests.support.ports import free_port
from tests.support.process import Process

pytestmark = [pytest.mark.live, pytest.mark.safety, pytest.mark.xdist_group("imports of configurations")]
APEX = "@ 900 SOA ns.example.net. host 1 3600 600 604800 60\n@ NS ns.example.net.\n"
ZONE = f"{APEX}www 300 A 192.0.2.1\nb A 192.0.2.2\n$TTL 7\nc A 192.0.2.3\n"
"""Each server has its own rule for records without a TTL."""
OTHER = f"{APEX}www 300 A 192.0.2.99\n"
INCLUDING = f"{ZONE}$INCLUDE parts/first\n  TXT after\nd A 192.0.2.4\n"
PARTS = {"zones/parts/first": "e A 192.0.2.5\n$TTL 9\n$ORIGIN sub.example.\n"}
LABELS = "@ www b c d e f"
TYPES = "SOA NS A AAAA TXT"


def in_zone(suffix: str, labels: str) -> set[str]:
    return {f"{label}.{suffix}" for label in labels.split()}


def named_options(port: int, more: str = "") -> str:
    return f"""controls {{ }};
Options {{
    Directory "zones"; pid-file none; session-keyfile none; notify no; dnssec-validation no; recursion no;
    listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }}; {more}
}};
"""


NAMED_ZONES = """
acl staff { 10.0.0.0/8; }; acl World { staff; { any; }; };
Zone "plain.bind" IN { Type Master; FILE "db"; allow-query { any; }; };  # file "other";
zone nested.bind { type primary;/* } */ include "body.conf"; };
zone "acl.bind" { type master; file "db"; allow-query { world; }; };
zone "including.bind" { type master; file "including"; allow-query { 0.0.0.0/0; }; };
zone "inherited.bind" { type master; file "db"; };
zone "staff.bind" { type master; file "db"; Allow-Query { staff; }; };
zone "negated.bind" { type master; file "db"; allow-query { !world; any; }; };
zone "hidden.bind" { type master; file "db"; include "private.conf"; };
zone "six.bind" { type master; file "db"; allow-query { ::/0; 10.0.0.0/8; }; };
zone "interface.bind" { type master; file "db"; allow-query { any; }; allow-query-on { 10.0.0.1; }; };
zone "secondary.bind" { Type Slave; file "copy"; masters { 127.0.0.1 port 1; }; };
zone "policy.bind" { type master; file "db"; allow-query { any; }; };
"""


@needs("named")
def test_named_conf(node: Process, tmp_path: Path) -> None:
    old = ("127.0.0.1", free_port())
    files = {
        "named.conf": named_options(old[1], 'include "options.conf";') + NAMED_ZONES,
        "zones/options.conf": 'allow-query { 10/8; }; response-policy { zone "policy.bind"; };',
        "zones/body.conf": 'file "other"; allow-query { any; };',
        "zones/private.conf": "allow-query { none; };",
        "zones/db": ZONE,
        "zones/other": OTHER,
        "zones/including": INCLUDING,
    }
    write_files(tmp_path, files | PARTS)
    public = in_zone("bind", "plain nested acl including")
    private = in_zone("bind", "inherited staff negated hidden six interface")
    with running("named -g -n 1 -c named.conf", tmp_path, old, public):
        done = run_import(node, tmp_path / "named.conf")
        assert done.code == 3
        assert done.zones == public
        assert done.losses.keys() == private
        assert in_zone("bind", "secondary policy") == done.skipped
        assert done.losses["hidden.bind"].startswith(f"{tmp_path}/zones/private.conf, line 1: allow-query")
        wait_for_refusal(old, private)
        assert find_differences(old, node, questions_for(public, LABELS, TYPES)) == []


VIEWS = """
view office {
    match-clients { 10/8; }; allow-query { 10/8; };
    zone "both.view" { type master; file "other"; allow-query { any; }; };
    zone "shared.view" { type master; file "other"; allow-query { any; }; };
    zone "private.view" { type master; file "other"; };
};
view resolver { match-recursive-only yes; zone "both.view" { type master; file "other"; }; };
View world {
    match-clients { !10/8; any; };
    zone "both.view" { type master; file "db"; };
    zone "shared.view" { In-View office; };
    zone "private.view" { in-view office; };
};
view late { zone "both.view" { type master; file "other"; }; };
"""


@needs("named")
def test_views(node: Process, tmp_path: Path) -> None:
    old = ("127.0.0.1", free_port())
    write_files(tmp_path, {"named.conf": named_options(old[1]) + VIEWS, "zones/db": ZONE, "zones/other": OTHER})
    public = in_zone("view", "both shared")
    with running("named -g -n 1 -c named.conf", tmp_path, old, public):
        for view in ("office", "resolver", "late"):
            done = run_import(node, tmp_path / "named.conf", "--view", view)
            assert done.code == 3
            assert done.zones == set()
            assert "both.view" in done.losses
        done = run_import(node, tmp_path / "named.conf", "--view", "world")
        assert done.zones == public
        assert done.losses.keys() == {"private.view"}
        wait_for_refusal(old, ["private.view"])
        assert find_differences(old, node, questions_for(public, LABELS, TYPES)) == []


@needs("named")
def test_journal(node: Process, tmp_path: Path) -> None:
    """A zone is refused until BIND has written its updates to the file, which it does when it stops."""
    old = ("127.0.0.1", free_port())
    zone = 'zone "journal.bind" { type master; file "db"; allow-update { any; }; };'
    write_files(
        tmp_path, {"named.conf": named_options(old[1], "flush-zones-on-shutdown yes;") + zone, "zones/db": ZONE}
    )
    with running("named -g -n 1 -c named.conf", tmp_path, old, ["journal.bind"]):
        update = dns.update.UpdateMessage("journal.bind")
        update.add("f", 60, "A", "192.0.2.6")
        assert dns.query.tcp(update, old[0], 30, old[1]).rcode() == 0
        assert "db.jnl" in run_import(node, tmp_path / "named.conf").losses["journal.bind"]
        expected = ask(old, ("f.journal.bind", "A"))
    assert (tmp_path / "zones/db.jnl").exists()
    assert run_import(node, tmp_path / "named.conf").code == 0
    assert ask(("127.0.0.1", node.port), ("f.journal.bind", "A")) == expected


KNOT = """\
server:
    rundir: .
    listen: 127.0.0.1@{port}
    udp-workers: 1
    tcp-workers: 1
database:
    storage: {folder}
remote:
  - id: primary
    address: 127.0.0.1@1
mod-queryacl:
  - id: staff
    address: [10.0.0.0/8]
mod-synthrecord:
  - id: hosts
    type: forward
    network: 192.0.2.0/24
template:
  - id: default
    storage: "{folder}/zones"  # a comment
    file: db
    global-module: mod-stats
  - id: sorted
    storage: {folder}/zones
    file: "%l[0]/%c[0-1]%c[40]/%s%%"
  - id: bare
    storage: {folder}/zones
  - id: private
    storage: {folder}/zones
    file: db
    module: mod-queryacl/staff
zone:
- domain: Plain.Knot.
- domain: "sorted.knot"
  template: sorted
- domain: 0/25.knot
  template: bare
- domain: including.knot
  file: including
- domain: private.knot
  template: private
- domain: synthetic.knot
  module: mod-synthrecord/hosts
  module: mod-stats
- domain: ttls.knot
  file: ttls
- domain: secondary.knot
  master: [primary]
include: conf.d/*.conf
"""


@needs("knotd")
def test_knot_conf(node: Process, tmp_path: Path) -> None:
    old = ("127.0.0.1", free_port())
    files = {
        "knot.conf": KNOT.format(port=old[1], folder=tmp_path),
        "conf.d/more.conf": 'zone:\n  - domain: more.knot\n    file: "with # mark"\n',
        "zones/db": ZONE,
        "zones/knot/so/sorted.knot%": OTHER,
        "zones/0_25.knot.zone": OTHER,
        "zones/with # mark": f"{OTHER}www 5 A 192.0.2.98\n",
        "zones/including": INCLUDING.replace("parts/first", "parts/outer"),
        "zones/parts/outer": "$INCLUDE first\n",
        "zones/ttls": f"{APEX}www 5 A 192.0.2.1\nwww 9 A 192.0.2.2\n",
    }
    write_files(tmp_path, files | PARTS)
    public = in_zone("knot", "plain sorted 0/25 including more")
    with running("knotd -c knot.conf", tmp_path, old, [*public, "ttls.knot"]):
        done = run_import(node, tmp_path / "knot.conf")
        assert done.zones == public, done
        assert in_zone("knot", "private synthetic ttls") == done.losses.keys(), done
        assert done.skipped == {"secondary.knot"}
        wait_for_refusal(old, ["private.knot"], "NOTAUTH")
        assert "www.ttls.knot. 9 A 192.0.2.1" in ask(old, ("www.ttls.knot", "A")).records
        assert find_differences(old, node, questions_for(public, LABELS, TYPES)) == []


NSD = """\
server: ip-address: 127.0.0.1 port: {port}
    username: "" chroot: "" database: "" pidfile: "" xfrdfile: "" rrl-ratelimit: 0
    zonesdir: "{folder}/zones"  # a comment
    zonelistfile: "{folder}/zones/zone.list"
remote-control: control-enable: no
pattern:
    name: sorted
    zonefile: "%z/%1%2/%y-%x-%s"
pattern:
    name: staff
    zonefile: db
    allow-query: 10.0.0.0/8 NOKEY
pattern:
    name: plain
    zonefile: db
zone: name: Plain.NSD. zonefile: db
zone:
    name: "sorted.nsd"
    zonefile: db
    include-pattern: sorted
zone:
    include-pattern: sorted
    name: open.nsd
    include: "{folder}/body.conf"
zone:
    name: including.nsd
    zonefile: including
zone:
    name: private.nsd
    include-pattern: "staff"
zone:
    name: secondary.nsd
    zonefile: other
    request-xfr: 127.0.0.1@1 NOKEY
zone:
    name: six.nsd
    include-pattern: "staff"
    allow-query: ::/0 NOKEY
include: "{folder}/conf.d/*.conf"
include: "{folder}/{{missing,{{first,second}}}}.conf"
"""


@needs("nsd")
def test_nsd_conf(node: Process, tmp_path: Path) -> None:
    old = ("127.0.0.1", free_port())
    files = {
        "nsd.conf": NSD.format(port=old[1], folder=tmp_path),
        "body.conf": "zonefile: other\nallow-query: 0.0.0.0/0 NOKEY\n",
        "conf.d/more.conf": "zone:\n  name: more.nsd\n  zonefile: other\n",
        "first.conf": "pattern:\n  name: braces\n  zonefile: other\n",
        "second.conf": "zone:\n  name: braces.nsd\n  include-pattern: braces\n",
        "zones/zone.list": (
            "# NSD zone list\n# name pattern\nadd added.nsd plain\ndel gone.nsd plain\nadd staff.nsd staff\n"
        ),
        "zones/db": ZONE,
        "zones/other": f"{OTHER}www 5 A 192.0.2.98\nwww 9 A 192.0.2.97\n",
        "zones/nsd/so/sorted-.-sorted.nsd": OTHER,
        "zones/including": INCLUDING,
    }
    write_files(tmp_path, files | PARTS)
    public = in_zone("nsd", "plain sorted open including more added braces")
    private = in_zone("nsd", "private staff six")
    with running("nsd -d -c nsd.conf", tmp_path, old, public):
        done = run_import(node, tmp_path / "nsd.conf")
        assert done.zones == public, done
        assert done.losses.keys() == private, done
        assert done.skipped == {"secondary.nsd"}, done
        wait_for_refusal(old, private)
        assert find_differences(old, node, questions_for(public, LABELS, TYPES)) == []
