"""The file ``data`` is read as by tinydns-data."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.imports.old_servers import (
    TREE_NAMES,
    Address,
    ask,
    find_differences,
    needs,
    questions_for,
    random_tree,
    run_import,
    running,
)
from tests.support.ports import free_port
from tests.support.process import Process

pytestmark = [
    pytest.mark.live,
    pytest.mark.xdist_group("imports of tinydns"),
    needs("tinydns"),
    pytest.mark.skipif(os.geteuid() != 0, reason="tinydns needs root"),
]
PAST, FUTURE = "4000000038af1379", "40000000f8af1379"
EXACT = rf"""
# two name servers, and a later SOA
.hand.test:192.0.2.1:a
.hand.test:192.0.2.2:b:300
Zhand.test:late.hand.test:late.hand.test:7
Zsoa.test:ns.soa.test.:first\.last.soa.test::1x::3:4:0
&soa.test::ns.example.net
.zero.test::ns.example.net:0
.2.0.192.in-addr.arpa::a.ns.hand.test
.child.hand.test:192.0.2.3:a
:child.hand.test:43:\000\001\015\002{"x" * 32}
&sub.hand.test:192.0.2.4:a:60
=www.hand.test:192.0.2.5
=WWW.Hand.Test.:192.0.2.6:60
+dots..hand.test:192.0.2.7:60s
+odd.hand.test:192.0.02.300x
+none.hand.test:192.0.2
+none.hand.test
-off.hand.test:192.0.2.8
+sp\040ace.hand.test:192.0.2.9
+a\.b.hand.test:192.0.2.10
+se;mi.hand.test:192.0.2.11:4294967356
@hand.test:192.0.2.12:a
@hand.test::mail.example.net.:65546
@null.hand.test::.
'hand.test:v=x\072 "y";\\z\1\12\q\400\
'long.hand.test:{"0123456789" * 30}
'utf.hand.test:Zürich:5
Cftp.hand.test:www.hand.test
Croot.hand.test:
^ptr.hand.test:www.hand.test:0
:hand.test:257:\000\005issueca.example
:srv.hand.test:33:\000\001\000\002\000\120\003www\004hand\004test\000
:v6.hand.test:28:\040\001\015\270\0\0\0\0\0\0\0\0\0\0\0\1
:www.hand.test:1:\300\0\2\15:30
+begun.hand.test:192.0.2.14:60:{PAST}
+ended.hand.test:192.0.2.15:0:{PAST}
+outside.example:192.0.2.16
"""
LABELS = r"@ www a.ns b.ns a.mx child a.ns.child sub x.sub dots odd none off sp\032ace a\.b se\;mi null long utf ftp root ptr srv v6 begun ended 5 6"
LOCATIONS = ["%in:127.1", "%ex", "%ex:127.1.2", "%LAB:127.1.3.4", "%:127.2", "%no:127.1"]
SOURCES = ["127.0.0.1", "127.1.0.1", "127.1.2.1", "127.1.3.4", "127.1.3.5", "127.2.0.1"]
LOCATED = """
.split.test::ns.example.net
+www.split.test:10.0.0.1:60::in
+www.split.test:192.0.2.1:70::ex
+both.split.test:10.0.0.2:60::in
+both.split.test:192.0.2.2:70
+both.split.test:10.0.0.3:80::LA
'both.split.test:inside:30::in
+wiki.split.test:10.0.0.4:::in
+public.split.test:192.0.2.3:::ex
+nobody.split.test:10.0.0.5:::no
@split.test:10.0.0.6:mail:10:::in
@split.test::mx.example.net:20
Cftp.split.test:wiki.split.test:::in
Cftp.split.test:example.net:::ex
+*.w.split.test:192.0.2.4
+*.w.split.test:10.0.0.7:::in
'a.b.w.split.test:below
"""
LOSSES = {
    "location": "Cwww.{}:example.net:::in",
    "servers": "&sub.{}::ns.example.net:::in",
    "covered": "+www.{0}:10.0.0.1:::in\n+*.{0}:192.0.2.1",
    "glue": "+ns.sub.{0}:10.0.0.1:::in\n&sub.{0}::ns.sub.{0}",
    "begins": f"+www.{{}}:192.0.2.1:60:{FUTURE}",
    "ends": f"+www.{{}}:192.0.2.1:0:{FUTURE}",
    "return": "Cwww.{}:example.net\r",
    "apex": "C{}:example.net",
    "empty": "'www.{}:",
    "dname": r":www.{}:39:\003net\000",
    "short": r":www.{}:28:\001",
    "ds": r":{}:43:\000\001\015\002" + "x" * 32,
    "wildcard": "&*.{}::ns.example.net",
    "nested": "&a.b.{0}::ns.example.net\n&b.{0}::ns.example.org",
}


@contextlib.contextmanager
def tinydns(folder: Path, data: str, zone: str) -> Iterator[Address]:
    """It listens only on port 53, so each one gets an address of its own."""
    (folder / "data").write_text(data)
    subprocess.run(["/usr/sbin/tinydns-data"], cwd=folder, check=True)
    address = ("127.53.{}.{}".format(*divmod(free_port(), 256)), 53)
    with running("tinydns", folder, address, [zone], IP=address[0], ROOT=str(folder), UID="0", GID="0"):
        yield address


def test_all_kinds_of_lines(node: Process, tmp_path: Path) -> None:
    with tinydns(tmp_path, EXACT, "hand.test") as old:
        done = run_import(node, tmp_path / "data")
        assert (0, 5) == (done.code, len(done.zones)), done
        questions = questions_for(["hand.test"], LABELS, "SOA NS A AAAA MX TXT PTR SRV CAA")
        questions.append(("child.hand.test", "DS"))
        questions += questions_for(done.zones, "@ 5 6", "SOA NS PTR")
        assert [] == find_differences(old, node, questions)


def test_generated_zones(node: Process, tmp_path: Path) -> None:
    zones = [f"tree{seed}.test" for seed in range(12)]
    lines = []
    for seed, zone in enumerate(zones):
        lines.append(f".{zone}::ns.example.net")
        for number, (name, type_, ttl) in enumerate(random_tree(seed)):
            forms = {"A": "+{}:192.0.2.{}", "TXT": "'{}:{}", "CNAME": "C{}:{}.example", "NS": "&{}::{}.example"}
            lines.append(f"{forms[type_].format(f'{name}.{zone}', number)}:{ttl}")
    with tinydns(tmp_path, "\n".join(lines), zones[0]) as old:
        assert set(zones) == run_import(node, tmp_path / "data").zones
        assert [] == find_differences(old, node, questions_for(zones, TREE_NAMES, "A TXT"))


def test_locations(node: Process, tmp_path: Path) -> None:
    labels = "@ www both wiki x.wiki public nobody mail.mx ftp x.w b.w x.b.w a.b.w x.a.b.w"
    with tinydns(tmp_path, "\n".join(LOCATIONS) + LOCATED, "split.test") as old:
        done = run_import(node, tmp_path / "data")
        assert (0, {"split.test"}) == (done.code, done.zones), done
        assert 3 == len({ask(old, ("www.split.test", "A"), source=source) for source in SOURCES})
        for source in SOURCES:
            assert [] == find_differences(old, node, questions_for(done.zones, labels, "A TXT MX"), source), (
                source
            )


def test_losses_refuse_their_zones(node: Process, tmp_path: Path) -> None:
    lines = [*LOCATIONS, ".fine.test::ns.example.net", "+www.location.test:192.0.2.1:::ex"]
    for name, line in LOSSES.items():
        lines += [f".{name}.test::ns.example.net", *line.format(f"{name}.test").split("\n")]
    with tinydns(tmp_path, "\n".join(lines), "fine.test") as old:
        done = run_import(node, tmp_path / "data")
        assert (3, {"fine.test"}) == (done.code, done.zones)
        assert {f"{name}.test" for name in LOSSES} == done.losses.keys()
        for zone, loss in done.losses.items():
            number = int(loss.removeprefix(f"{tmp_path}/data, line ").partition(":")[0])
            assert zone in lines[number - 1]
        assert 0 == run_import(node, tmp_path / "data", "--accept-loss").code
        questions = questions_for(["location.test", "begins.test", "ends.test"], "www", "A")
        assert [] == find_differences(old, node, questions)
