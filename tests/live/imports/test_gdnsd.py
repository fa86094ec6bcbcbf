"""The cluster answers as gdnsd does with the same configuration."""

import contextlib
import io
import itertools
import re
import shlex
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from mmdb_writer import MMDBWriter
from netaddr import IPSet

from node.cli.main import main
from tests.live.imports.conftest import DNS
from tests.live.imports.old_servers import (
    TREE_NAMES,
    Address,
    ask,
    find_differences,
    gdnsd_options,
    needs,
    questions_for,
    random_tree,
    run_import,
    running,
    write_files,
)
from tests.support.ports import free_port
from tests.support.process import Process
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("imports of gdnsd"), needs("gdnsd")]
HEAD = "@ SOA ns1.example.net. host 7 2H 30M 3D 1D\n@ NS ns1.example.net.\n"
STATIC_FILES = {
    "config": r"""
        ; both kinds of comments # and of assignments
        service_types = { slow = { plugin = static, ttl = 200 } gone = { plugin = static, state = down } }
        "plugins" => { null => {} static => { v4 => 192.0.2.1, "n\097me" => cdn.example.net. } $include{plugins.d} }
    """,
    "plugins.d/multifo": """multifo => {
        list => [192.0.2.1 192.0.2.2]
        both => { service_types => slow, addrs_v4 => 192.0.2.3, addrs_v6 => { a => 2001:DB8::3 } }
    }""",
    "plugins.d/others": """
        simplefo => { gone => { service_types => gone, primary => 192.0.2.4, secondary => 192.0.2.5 } }
        weighted => { all => { multi => TRUE, a => [192.0.2.6, 2], b => [192.0.2.7, 2] } }
        metafo => { resources => { skip => {
            datacenters => $include{../datacenters}
            dcmap => { a => { service_types => down, x => 192.0.2.8 }, b => !list, c => 192.0.2.9 }
        } } }
    """,
    "datacenters": "[a, b, c]",
    "zones/.hidden": "no zone",
    "zones/0@25.2.0.192.in-addr.arpa": f"{HEAD}1 PTR www.hand.test.\n",
    "zones/hand.test": HEAD
    + rf"""
low 1 A 192.0.2.1
high 9W A 192.0.2.1
mixed 300 A 192.0.2.1
      IN 60 A 192.0.2.2
_acme-challenge 300 TXT token
long TXT "{"0123456789" * 30}" "a;b" c\032d
@ 1h MX ( 10 ; comment
    mail.@Z )
@ CAA 0 issue "ca.example"
@ TYPE65280 \# 2 abcd
sub NS ns.sub
ns.sub A 192.0.2.53
"" TXT "an empty name is the origin"
srv SRV 1 2 3 @
naptr NAPTR 1 2 "s" "SIP+D2U" "" srv
$TTL 500
$INCLUDE parts/office office
after CNAME x.office
zero DYNA null
v4 40/10 DYNA static!v4
name DYNC static!name
list DYNA multifo!list
both 300 DYNA multifo!both
both2 600 DYNC multifo!both
gone DYNA simplefo!gone
all DYNA weighted!all
skip DYNA metafo!skip
last DYNA metafo!skip/c
""",
    "zones/parts/office": "$TTL 77\n$ORIGIN a\nx A 192.0.2.1\n$ORIGIN b.@F\nx CNAME @F\n$ORIGIN c.@Z\n@ MX 1 x\n",
}
STATIC_LABELS = """@ low high mixed _acme-challenge long x.sub srv naptr after office x.a.office x.b.office c
    zero v4 name list both both2 gone all skip last"""
MONITORED = """
service_types => {
    web => { plugin => http_status, port => PORT, url_path => /health, vhost => shop.test, ok_codes => [204],
             interval => 2, timeout => 1, up_thresh => 1, ok_thresh => 1, down_thresh => 1 }
    open => { plugin => tcp_connect, port => PORT, interval => 2, up_thresh => 1, down_thresh => 35 }
}
plugins => {
    simplefo => { service_types => web, pair => { primary => 127.0.9.1, secondary => 127.0.9.2 } }
    multifo => {
        pool => { service_types => web, a => 127.0.9.1, b => 127.0.9.2, c => 127.0.9.3 }
        tcp => { service_types => open, a => 127.0.9.1, b => 127.0.9.2 }
    }
    weighted => {
        shares => { service_types => web, up_thresh => 0.1, a => [127.0.9.1, 5], b => [127.0.9.2, 3], c => [127.0.9.3, 1] }
        cdn => { a => [a.cdn.test., 3], b => [b.cdn.test., 1] }
    }
    metafo => {
        service_types => web
        resources => {
            tiers => { datacenters => [a, b], dcmap => { a => %simplefo!pair, b => [127.0.9.3] } }
            sorry => { datacenters => [a, b], dcmap => { a => [127.0.9.1, 127.0.9.2], b => { service_types => up, x => 192.0.2.9 } } }
        }
    }
    geoip => {
        maps => {
            world => { datacenters => [eu, us], nets => world.nets }
            office => { datacenters => [out, in], nets => { 127.1.2.0/23 => in } }
        }
        resources => {
            near => { map => world, service_types => web, dcmap => { eu => 127.0.9.1, us => 127.0.9.3 } }
            next => { map => world, skip_first => true, dcmap => { eu => 192.0.2.1, us => 192.0.2.2 } }
            split => { map => office, dcmap => { out => a.cdn.test., in => b.cdn.test. } }
        }
    }
}
"""
MONITORED_ZONE = """
$TTL 60
pair DYNA simplefo!pair
@ 30 DYNA simplefo!pair
*.pair 90 DYNA simplefo!pair
pool DYNA multifo!pool
tcp 300/20 DYNA multifo!tcp
shares DYNA weighted!shares
shares2 DYNA weighted!shares
cdn DYNC weighted!cdn
tiers DYNA metafo!tiers
sorry DYNA metafo!sorry
near DYNA geoip!near
near2 DYNA geoip!near
next DYNA geoip!next
split DYNC geoip!split
"""
SOURCES = ("127.0.0.1", "127.1.0.1", "127.1.2.1", "127.1.3.1")
REGIONS = """
plugins => { geoip => {
    maps => {
        world => {
            geoip2_db => world.mmdb
            datacenters => [a, b, c, d]
            nets => { 127.2.0.128/25 => [d] }
            map => {
                NA => { default => [b], US => { CA => [c, c, a], ny => { default => [d, b] } }, CA => { default => [a], QC => [c] } }
                EU => { GB => { LND => [d], SCT => [c], WLS => [b] }, TR => [d], EU => [d], GBR => [d], gb => { ENG => [d] } }
                Europe => [d]
                na => { MX => [d] }
                AS => { default => [c], RU => { default => [b], MOW => [d] } }
            }
        }
        shop => {
            geoip2_db => world.mmdb
            datacenters => [a, b, c, d]
            nets => { 127.2.0.128/25 => [a] }
            map => { NA => { US => { default => [c], TX => [d], CA => [b] } } }
        }
    }
    resources => {
        world => { map => world, dcmap => { a => 192.0.2.1, b => 192.0.2.2, c => 192.0.2.3, d => 192.0.2.4 } }
        shop => { map => shop, dcmap => { a => 192.0.2.1, b => 192.0.2.2, c => 192.0.2.3, d => 192.0.2.4 } }
    }
} }
"""
PLACES = """NA-US-CA NA-US-NY NA-US-TX NA-US-QC NA-US NA-CA-QC NA-CA-ON NA-MX-CA NA EU-GB-ENG-LND EU-GB-ENG-KEN EU-GB-ENG
    EU-GB-SCT-GLG EU-GB-WLS-LND EU-GB EU-TR AS-TR-34 EU-RU-MOW AS-RU-MOW AS-RU-NVS SA-BR-SP"""
"""The continent, country and regions of the networks 127.2.0.0/24, 127.2.1.0/24 and so on."""


@contextlib.contextmanager
def gdnsd(folder: Path, files: dict[str, str], zone: str, options: str = "") -> Iterator[Address]:
    address = ("127.0.0.1", free_port())
    write_files(folder, files | {"config": gdnsd_options(folder, address, options) + files["config"]})
    with running(f"gdnsd -c {folder} start", folder, address, [zone]):
        yield address


@contextlib.contextmanager
def web_servers(port: int, failing: set[str]) -> Iterator[None]:
    """Serve at three addresses. Those in ``failing`` send a status that only ``ok_codes`` makes a failure."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            is_expected = (self.path, self.headers["Host"].partition(":")[0]) == ("/health", "shop.test")
            self.send_response_only(
                204 if is_expected and self.connection.getsockname()[0] not in failing else 200
            )
            self.end_headers()

    with contextlib.ExitStack() as stack:
        for number in (1, 2, 3):
            server = stack.enter_context(HTTPServer((f"127.0.9.{number}", port), Handler))
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            stack.callback(server.shutdown)
        yield


def compare(node: Process, old: Address, *zones: str) -> str:
    with contextlib.redirect_stdout(io.StringIO()) as output:
        main(["compare", f"{old[0]}:{old[1]}", *zones, "--api", f"http://127.0.0.1:{node.api}"])
    return output.getvalue()


def test_zone_files_and_constant_resources(node: Process, tmp_path: Path) -> None:
    trees = {}
    for seed in range(4):
        forms = {"A": "192.0.2.{}", "TXT": "t{}", "CNAME": "c{}.example."}
        # gdnsd refuses the records below the tree's delegations.
        records = enumerate(record for record in random_tree(seed) if record[1] != "NS")
        lines = [
            f"{name} {ttl} {type_} {forms[type_].format(number)}\n" for number, (name, type_, ttl) in records
        ]
        trees[f"tree{seed}.test"] = HEAD + "".join(lines)
    files = STATIC_FILES | {f"zones/{zone}": text for zone, text in trees.items()}
    with gdnsd(tmp_path, files, "hand.test", "zones_default_ttl => 1234, min_ttl => 7") as old:
        done = run_import(node, tmp_path)
        assert (0, 6) == (done.code, len(done.zones)), done
        questions = questions_for(["hand.test"], STATIC_LABELS, "SOA A AAAA MX TXT SRV NAPTR CAA TYPE65280")
        questions += [("1.0/25.2.0.192.in-addr.arpa", "PTR"), *questions_for(trees, TREE_NAMES, "A TXT")]
        assert [] == find_differences(old, node, questions)
        assert "no differences" in compare(node, old, "hand.test")


def test_endpoints_up_and_down(node: Process, tmp_path: Path) -> None:
    port, failing = free_port(), set[str]()
    files = {
        "config": MONITORED.replace("PORT", str(port)),
        "geoip/world.nets": "127.1.0.0/16 => [us, eu]\n127.1.3.0/24 => [eu, us]",
        "zones/shop.test": HEAD + MONITORED_ZONE,
        "zones/cdn.test": f"{HEAD}* A 192.0.2.1\n",
    }
    questions = questions_for(
        ["shop.test"], "@ pair x.pair pool tcp tiers sorry near near2 next split", "A AAAA"
    )
    with web_servers(port, failing), gdnsd(tmp_path, files, "shop.test") as old:
        # The monitored geoip resource differs only while all its datacenters are down.
        assert 3 == run_import(node, tmp_path, "--dry-run").code
        done = run_import(node, tmp_path, "--accept-loss")
        assert (0, {"shop.test", "cdn.test"}) == (done.code, done.zones), done

        def wait_for_answers(**expected: str) -> None:
            """Wait until both servers have these addresses, given by their last digits."""
            for server in (old, ("127.0.0.1", node.port)):

                def has_answers(server: Address = server) -> bool:
                    answers = {name: ask(server, (f"{name}.shop.test", "A")).records for name in expected}
                    digits = {name: sorted(record[-1] for record in answers[name]) for name in expected}
                    return digits == {name: list(text) for name, text in expected.items()}

                wait_until(has_answers, f"{server} has {expected}", timeout_s=60)

        for addresses, expected in (
            ((), {"pair": "1", "pool": "123"}),
            (("127.0.9.1",), {"pair": "2", "pool": "23", "tiers": "2", "sorry": "2", "near": "3"}),
            (("127.0.9.2",), {"pair": "1", "pool": "123", "tiers": "3", "sorry": "9", "shares": "3"}),
        ):
            failing.update(addresses)
            wait_for_answers(**expected)
            # Each service has its own probes, and one without a verdict has a lower TTL.
            with contextlib.suppress(AssertionError):  # the next assertion shows the differences
                wait_until(lambda: not find_differences(old, node, questions), "the answers agree")
            for source in SOURCES:
                assert [] == find_differences(old, node, questions, source), source
            wait_until(
                lambda: "no differences" in compare(node, old, "shop.test"), "compare agrees", timeout_s=60
            )
        assert 3 == len(
            {tuple(ask(old, question, source=source) for question in questions) for source in SOURCES[:3]}
        )


def write_database(path: Path, kind: str) -> None:
    writer = MMDBWriter(6, kind, ipv4_compatible=True)
    for number, place in enumerate(PLACES.split()):
        continent, *codes = place.split("-")
        record: dict[str, object] = {"continent": {"code": continent}}
        if codes:
            record["country"] = {"iso_code": codes[0]}
        if codes[1:]:
            record["subdivisions"] = [{"iso_code": code} for code in codes[1:]]
        writer.insert_network(IPSet([f"127.2.{number}.0/24"]), record)
    path.parent.mkdir(parents=True)
    writer.to_db_file(str(path))


@pytest.mark.parametrize(
    ("kind", "new_york"), [("GeoLite2-City", "192.0.2.4"), ("GeoLite2-Country", "192.0.2.2")]
)
def test_regions(tmp_path: Path, kind: str, new_york: str, monkeypatch: pytest.MonkeyPatch) -> None:
    folder, database = tmp_path / "old", tmp_path / "old/geoip/world.mmdb"
    write_database(database, kind)
    files = {"config": REGIONS, "zones/geo.test": f"{HEAD}www DYNA geoip!world\nshop DYNA geoip!shop\n"}
    (tmp_path / "node").mkdir()
    # The node of the other tests has a class with all networks, which would come before the maps.
    with Process(tmp_path / "node", DNS) as node, gdnsd(folder, files, "geo.test") as old:
        api = ["--api", f"http://127.0.0.1:{node.api}"]
        with contextlib.redirect_stdout(io.StringIO()) as preview:
            assert 10 == main(["import", str(folder), "--yes", *api])
        monkeypatch.chdir(tmp_path)
        (rows,) = re.findall("printf '(.*)' > elsewhere.csv", preview.getvalue())
        Path("elsewhere.csv").write_text(rows.replace(r"\n", "\n"))
        for command in re.findall("qdns (class load gdnsd.*)", preview.getvalue()):
            assert 0 == main([*shlex.split(re.sub(r"\w+\.mmdb", str(database), command)), *api])
        questions = questions_for(["geo.test"], "www shop", "A")
        # The last network is not in the database.
        clients = [
            f"127.2.{net}.{host}" for net, host in itertools.product(range(len(PLACES.split()) + 1), (1, 200))
        ]
        wait_until(lambda: not find_differences(old, node, questions, clients[-1]), "the last map is in use")
        for client in clients:
            assert [] == find_differences(old, node, questions, client), client
        (record,) = ask(old, ("www.geo.test", "A"), source="127.2.1.1").records
        assert record.endswith(new_york)
