"""The same generated requests go to PowerDNS and to a node: status, what is read back, and DNS answers must be equal.

The generator leaves out the differences that docs/reference/powerdns-api.md lists. For a long
run, set ``QDNS_POWERDNS_REQUESTS``.
"""

import contextlib
import json
import os
import random
import re
import sqlite3
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import httpx
import pytest

from tests.live.imports.old_servers import Address, Answer, ask, needs, running
from tests.support.pebble import is_open
from tests.support.ports import free_port
from tests.support.process import Process
from tests.support.wait import wait_until

SCHEMA = Path("/usr/share/pdns-backend-sqlite3/schema/schema.sqlite3.sql")
pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.xdist_group("powerdns_api"),
    needs("pdns_server"),
    pytest.mark.skipif(not SCHEMA.exists(), reason="needs PowerDNS with SQLite"),
]
REQUESTS = int(os.environ.get("QDNS_POWERDNS_REQUESTS", "300"))
SEED = int(os.environ.get("QDNS_POWERDNS_SEED", "1"))
NODE_CONFIG = """
[dns]
listen = ["127.0.0.1:{port}"]
rate_limit = false
[encryption]
secret = "file:{folder}/encryption"
"""
Json = dict[str, Any]

ZONES = ["a.test.", "b.test.", "0/25.c_d.test."]
SECONDARY = "secondary.test."
LABELS = ["", "www.", "WWW.", "_25._tcp.", "*.w.", "x.w."]
HEX = "aB" * 91
BASE64 = "YWJj" * 60
CONTENTS = {
    "A": ["192.0.2.1", "192.0.2.2", "192.0.2.10"],
    "AAAA": ["2001:DB8:0::1", "2001:db8::2", "2001:db8:0:0:1:0:0:1", "::1"],
    "MX": ["10 Mail.example.net.", "9 mx.example.net.", "0 ."],
    "TXT": [
        r'"v=DMARC1\; p=none"',
        '"a;b"',
        '"é"',
        r'"\195\188"',
        '""',
        '"a" "b"',
        r'"q\"\\"',
        f'"{"k" * 400}"',
        f'"{"l" * 255}" "l"',
    ],
    "SPF": [r'"v=spf1 \-all"', f'"{"k" * 300}"'],
    "SRV": ["1 2 3 sip.example.net.", "0 0 0 ."],
    "CAA": ['0 issue "ca.example; a=b"', r'128 issuewild "\;"', '0 iodef "mailto:a@example.net"'],
    "TLSA": [f"3 1 0 {HEX}", f"3 1 1 {HEX[:64]}"],
    "SMIMEA": [f"3 1 0 {HEX}"],
    "SSHFP": [f"4 2 {HEX[:64]}", f"1 1 {HEX[:40]}"],
    "OPENPGPKEY": [BASE64],
    "CERT": [f"1 2 8 {BASE64}"],
    "DHCID": [BASE64],
    "HTTPS": [
        "1 . alpn=h2,h3",
        "2 svc.example.net. mandatory=alpn alpn=h2 no-default-alpn port=8443",
        '3 . ipv4hint=192.0.2.1,192.0.2.2 ech="AAT+DQAA" ipv6hint=2001:db8::1',
        '4 . key7="/q{?dns}" key99="b"',
    ],
    "SVCB": ["0 svc.example.net."],
    "NAPTR": [r'1 1 "u" "E2U+sip" "!^(.*)$!\\1!" .', '2 1 "" "" "" next.example.net.'],
    "LOC": [
        "51 30 12.748 N 0 7 39.611 W 0.00m 1.00m 10000.00m 10.00m",
        "1 2 3.000 S 4 5 6.000 E 10.00m 20.00m 30.00m 40.00m",
    ],
    "HINFO": ['"a b" "c"'],
    "URI": ['1 2 "https://example.net/a;b"'],
    "PTR": ["Host.example.net.", "a@b.example.net."],
    "RP": ["a.example.net. b.example.net."],
    "EUI48": ["00-AA-00-00-00-01"],
    "NID": ["1 2001:0DB8:0001:0002"],
    "TYPE65280": [rf"\# 91 {HEX}"],
}
BAD_FIELDS: list[Json] = [
    {"type": "A", "records": [{"content": "192.0.2.300"}]},
    {"type": "TXT", "records": [{"content": "bare words"}]},
    {"type": "MX", "records": [{"content": "10 mail.example.net"}]},
    {"type": "A", "records": [{"content": "192.0.2.1"}, {"content": "192.0.2.1"}]},
    {"type": "CNAME", "records": [{"content": "a.example."}, {"content": "b.example."}]},
    {"type": "NOTYPE"},
    {"name": "www.outside.example."},
    {"name": "www.a.test"},
    {"name": "a b.a.test."},
]


class Call(NamedTuple):
    """A request; ``zone`` is the one to compare afterwards."""

    method: str
    path: str
    body: Json | None = None
    zone: str = ""


class Server(NamedTuple):
    """The API and the DNS address of a server."""

    client: httpx.Client
    address: Address


def path_of(zone: str) -> str:
    return f"/zones/{zone.replace('/', '=2F').replace('_', '=5F')}"


class Generator:
    """Makes requests, most of them valid. ``zones`` has what PowerDNS showed last."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.zones: dict[str, Json] = {}

    def next_call(self) -> Call:
        zone = self.chance.choice(ZONES)
        if zone not in self.zones and self.chance.random() < 0.8:
            return self.create(zone)
        weights = {
            self.patch: 24,
            self.cname: 3,
            self.apex: 2,
            self.soa: 1,
            self.delegation: 2,
            self.settings: 3,
            self.metadata: 3,
            self.create: 1,
            self.delete: 1,
            self.tsig: 3,
            self.secondary: 3,
            self.other: 3,
        }
        return self.chance.choices(list(weights), list(weights.values()))[0](zone)

    def some(self, fields: Json) -> Json:
        """Choose some keys, and for each one of its values."""
        return {key: self.chance.choice(values) for key, values in fields.items() if self.chance.random() < 0.5}

    def rrset(self, name: str, type_: str) -> Json:
        contents = self.chance.sample(CONTENTS[type_], self.chance.randint(1, min(3, len(CONTENTS[type_]))))
        records = [{"content": content, "disabled": self.chance.random() < 0.25} for content in contents]
        rrset = {"name": name, "type": type_, "ttl": self.chance.choice([0, 60, 86400]), "records": records}
        return rrset | self.some({"comments": [[], self.comments()]})

    def comments(self) -> list[Json]:
        """Two or three comments could be as many as the records, and would then stay with those."""
        texts = self.chance.sample(["one", "", "two; three", "long " * 70], self.chance.choice([1, 4]))
        return [
            {"content": text, "account": self.chance.choice(["", "jane"]), "modified_at": 5} for text in texts
        ]

    def keys(self, zone: str) -> list[tuple[str, str]]:
        types = self.chance.sample(list(CONTENTS), self.chance.randint(1, 3))
        return [(self.chance.choice(LABELS) + zone, type_) for type_ in types]

    def patch(self, zone: str) -> Call:
        rrsets = self.zones.get(zone, {}).get("rrsets", [])
        present = [(row["name"], row["type"]) for row in rrsets if row["type"] in CONTENTS]
        keys = self.keys(zone)
        if present and self.chance.random() < 0.6:
            keys = self.chance.sample(present, min(2, len(present)))
        changes = []
        for name, type_ in keys:
            replace = self.rrset(name, type_) | {"changetype": self.chance.choice(["REPLACE", "replace"])}
            key = {"name": name, "type": type_}
            delete = key | {"changetype": "DELETE"}
            ways = [[replace]] * 4 + [
                [delete],
                [delete, replace],
                [replace, delete],
                [replace | {"records": [], "comments": []}],
            ]
            if (name, type_) in present:
                ways.append([key | {"changetype": "REPLACE", "comments": self.comments()}])
            changes += self.chance.choice(ways)
        if self.chance.random() < 0.15:
            valid = self.rrset(f"bad.{zone}", "A") | {"changetype": "REPLACE"}
            bad = [[valid | fields] for fields in BAD_FIELDS] + [
                [valid, valid],
                [valid | {"changetype": "MERGE"}],
            ]
            changes += self.chance.choice([*bad, [{"name": zone, "type": "A", "changetype": "REPLACE"}]])
        return Call("PATCH", path_of(zone), {"rrsets": changes}, zone)

    def cname(self, zone: str) -> Call:
        """A CNAME and an address compete for one name."""
        (type_, content), (rival, _) = self.chance.sample(
            [("CNAME", "Target.example.net."), ("A", "192.0.2.9")], 2
        )
        put = {
            "name": f"c.{zone}",
            "type": type_,
            "ttl": 60,
            "changetype": "REPLACE",
            "records": [{"content": content}],
        }
        delete = {"name": f"c.{zone}", "type": rival, "changetype": "DELETE"}
        return Call("PATCH", path_of(zone), {"rrsets": self.chance.choice([[put], [delete, put]])}, zone)

    def apex(self, zone: str) -> Call:
        """Terraform deletes the name servers before it replaces them."""
        delete = {"name": zone, "type": "NS", "changetype": "DELETE"}
        records = [{"content": f"ns{number}.example.net."} for number in self.chance.sample(range(4), 2)]
        put = delete | {"changetype": "REPLACE", "ttl": 300, "records": records}
        return Call(
            "PATCH", path_of(zone), {"rrsets": self.chance.choice([[delete], [put], [delete, put]])}, zone
        )

    def soa(self, zone: str) -> Call:
        content = f"{self.chance.choice('ab')}.example.net. john\\.doe.example.net. 7 3600 600 604800 60"
        put = {
            "name": zone,
            "type": "SOA",
            "ttl": 900,
            "changetype": "REPLACE",
            "records": [{"content": content}],
        }
        delete = {"name": zone, "type": "SOA", "changetype": "DELETE"}
        elsewhere = put | {"name": f"www.{zone}"}
        return Call(
            "PATCH", path_of(zone), {"rrsets": self.chance.choice([[put], [delete, put], [elsewhere]])}, zone
        )

    def delegation(self, zone: str) -> Call:
        servers = [{"content": "ns1.example.net."}, {"content": "ns2.example.net.", "disabled": True}]
        records = {"NS": servers, "DS": [{"content": f"1 13 4 {HEX[:96]}"}], "A": [{"content": "192.0.2.5"}]}
        key = {
            "name": f"sub.{zone}",
            "ttl": 60,
            "changetype": self.chance.choice(["REPLACE", "REPLACE", "DELETE"]),
        }
        rrsets = [key | {"type": type_, "records": contents} for type_, contents in records.items()]
        return Call("PATCH", path_of(zone), {"rrsets": rrsets}, zone)

    def zone_settings(self) -> Json:
        return self.some(
            {
                "account": ["", "acme"],
                "soa_edit_api": ["DEFAULT", "INCREASE", "EPOCH", ""],
                "api_rectify": [True],
                "masters": [[]],
                "dnsssec": [False],
                "url": [""],
            }
        )

    def create(self, zone: str) -> Call:
        soa = "ns.example.net. host.example.net. 5 3600 600 604800 60"
        rrsets = [{"name": zone, "type": "SOA", "ttl": 300, "records": [{"content": soa}]}]
        rrsets += [self.rrset(name, type_) for name, type_ in self.keys(zone)]
        text = (
            f"{zone} 300 IN SOA {soa}\n@ 300 NS ns.example.net.\nwww 60 TLSA 3 1 0 {HEX}\n$TTL 7\nx.w PTR www\n"
        )
        ways: list[Json] = [
            {"rrsets": rrsets, "nameservers": ["ns1.example.net.", "ns2.example.net."]},
            {"rrsets": rrsets, "nameservers": []},
            {"zone": text},
            {"zone": text + "outside.example. A 192.0.2.1\n"},
            {"zone": text, "rrsets": rrsets},
            {"zone": text, "nameservers": ["ns1.example.net."]},
            {"rrsets": rrsets, "nameservers": ["ns1.example.net"]},
        ]
        body = {"name": zone, "kind": self.chance.choice(["Native", "master"])} | self.zone_settings()
        way = ways[0] if zone in self.zones else self.chance.choice(ways)
        return Call("POST", "/zones", body | way, zone)

    def settings(self, zone: str) -> Call:
        return Call(
            "PUT", path_of(zone), self.zone_settings() | self.some({"kind": ["Native", "Master"]}), zone
        )

    def delete(self, zone: str) -> Call:
        return Call("DELETE", path_of(zone), None, zone)

    def metadata(self, zone: str) -> Call:
        kind = self.chance.choice(["X-ONE", "X-TWO", "X-TWO", "UNKNOWN"])
        body = {"kind": kind, "metadata": self.chance.sample(["a", "b", "c d"], self.chance.randint(1, 2))}
        path = f"{path_of(zone)}/metadata"
        calls = [Call("POST", path, body, zone), Call("PUT", f"{path}/{kind}", body, zone)]
        return self.chance.choice(
            [*calls, Call("GET", f"{path}/{kind}"), Call("DELETE", f"{path}/{kind}", None, zone)]
        )

    def tsig(self, _zone: str) -> Call:
        """Return a random request about TSIG keys.

        Each key keeps its algorithm, because after a change PowerDNS would keep the old key beside the new one.
        """
        name, algorithm = self.chance.choice([("one", "hmac-sha256"), ("two.example", "hmac-sha512")])
        body = {"name": name, "algorithm": algorithm, "key": self.chance.choice([BASE64[:44], BASE64[:88]])}
        path = f"/tsigkeys/{name}."
        calls = [Call("POST", "/tsigkeys", body), Call("GET", "/tsigkeys"), Call("PUT", path, body)]
        return self.chance.choice([*calls, Call("DELETE", path)])

    def secondary(self, _zone: str) -> Call:
        masters = self.chance.sample(["127.0.0.1:1", "127.0.0.2:2", "[::1]:3"], self.chance.randint(1, 2))
        body = {"name": SECONDARY, "kind": "Slave"} | self.zone_settings() | {"masters": masters}
        path = path_of(SECONDARY)
        calls = [Call("POST", "/zones", body, SECONDARY), Call("PUT", path, body, SECONDARY)]
        return self.chance.choice([*calls, *calls, self.delete(SECONDARY)])

    def other(self, zone: str) -> Call:
        pattern = self.chance.choice(["www.?.test", "*192.0.2.1*", "two*", "*mail.example.net", "b.test"])
        return self.chance.choice(
            [
                Call("PUT", f"/cache/flush?domain={zone}"),
                Call("PUT", "/cache/flush"),
                Call("GET", f"{path_of(zone)}?rrsets=false"),
                Call("PUT", f"{path_of(zone)}/axfr-retrieve"),
                *[Call("GET", f"/search-data?q={pattern}&max=1000")] * 3,
            ]
        )


def comparable(value: Any) -> Any:
    """Return JSON with sorted lists, without serials, and without the fields that PowerDNS 4.7 lacks."""
    if isinstance(value, list):
        # PowerDNS lists a setting that was emptied as metadata.
        items = [item for item in value if not isinstance(item, dict) or item.get("metadata") != [""]]
        return sorted(map(comparable, items), key=lambda item: json.dumps(item, sort_keys=True))
    if isinstance(value, dict):
        left_out = ["serial", "edited_serial", "notified_serial", "presigned", "count"]
        if value.get("type") == "Zone":
            left_out.append("type")
        return {key: comparable(item) for key, item in value.items() if key not in left_out}
    return re.sub(r"\d+(?= 3600 600 604800 60$)", "SERIAL", value) if isinstance(value, str) else value


def send(server: Server, call: Call) -> tuple[int, Any]:
    response = server.client.request(call.method, call.path, json=call.body)
    if response.is_success and not response.content:
        return 204, None  # PowerDNS 4.7 deletes metadata with 200, later versions with 204
    return response.status_code, comparable(response.json()) if response.is_success else None


def compare_answers(theirs: Server, ours: Server, call: Call) -> int:
    """Ask for the RRsets of a request; return how many answers had records."""
    count = 0
    for rrset in (call.body or {}).get("rrsets", []):
        if rrset["type"] not in ("SOA", "NS"):
            question = (rrset["name"].lower(), rrset["type"])
            expected = ask(theirs.address, question)
            answer = ask(ours.address, question)
            # PowerDNS may deny a name that only has names below it.
            assert expected == answer or (expected, answer) == (Answer("NXDOMAIN"), Answer("NOERROR")), call
            count += bool(answer.records)
    return count


@contextlib.contextmanager
def connect(api_port: int, dns_port: int) -> Iterator[Server]:
    url = f"http://127.0.0.1:{api_port}/api/v1/servers/localhost"
    with httpx.Client(base_url=url, headers={"X-API-Key": "secret"}, timeout=60) as client:
        yield Server(client, ("127.0.0.1", dns_port))


@pytest.fixture(name="theirs", scope="module")
def _theirs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    folder = tmp_path_factory.mktemp("pdns")
    port = free_port()
    api = free_port()
    with contextlib.closing(sqlite3.connect(folder / "db")) as database:
        database.executescript(f"PRAGMA synchronous = OFF; {SCHEMA.read_text()}")
    (folder / "pdns.conf").write_text(
        f"launch=gsqlite3\ngsqlite3-database={folder}/db\ngsqlite3-dnssec=yes\ngsqlite3-pragma-synchronous=0\n"
        f"socket-dir=.\nsetuid=\nsetgid=\nlocal-address=127.0.0.1\nlocal-port={port}\nsecurity-poll-suffix=\n"
        f"api=yes\napi-key=secret\nwebserver=yes\nwebserver-port={api}\nudp-truncation-threshold=1232\n"
        "cache-ttl=0\nquery-cache-ttl=0\nnegquery-cache-ttl=0\nzone-cache-refresh-interval=0\nzone-metadata-cache-ttl=0\n"
    )
    with running(f"pdns_server --config-dir={folder}", folder, ("127.0.0.1", port), []):
        wait_until(lambda: is_open(api), "the API listens")
        with connect(api, port) as server:
            yield server


@pytest.fixture(name="ours", scope="module")
def _ours(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with (
        Process(tmp_path_factory.mktemp("node"), NODE_CONFIG, {"encryption": "ab" * 32}) as node,
        connect(node.api, node.port) as server,
    ):
        assert server.client.delete("/zones/example.org.").status_code == 204
        yield server


@pytest.mark.timeout(600 + REQUESTS // 2)
def test_generated_requests(theirs: Server, ours: Server) -> None:
    generator = Generator(SEED)
    statuses = Counter[int]()
    answers = 0
    for number in range(REQUESTS):
        call = generator.next_call()
        status, body = send(theirs, call)
        expected = 412 if (call.method, status) == ("DELETE", 422) else status
        assert send(ours, call) == (expected, body), (number, call)
        statuses[status] += 1
        if not call.zone:
            continue
        read = Call("GET", path_of(call.zone))
        read_metadata = Call("GET", f"{path_of(call.zone)}/metadata")
        shown = send(theirs, read)
        assert send(ours, read) == shown, (number, call)
        generator.zones.pop(call.zone, None)
        if shown[0] == 200:
            generator.zones[call.zone] = shown[1]
            if call.method != "PATCH":
                assert send(theirs, read_metadata) == send(ours, read_metadata), (number, call)
        if status < 300:
            answers += compare_answers(theirs, ours, call)
    print(f"statuses {dict(statuses)}, {answers} answers with records")
    assert set(statuses) == {200, 201, 204, 404, 409, 422}
    assert answers > REQUESTS // 4


PRIVATE_KEY = f"Private-key-format: v1.2\nAlgorithm: 15 (ED25519)\nPrivateKey: {BASE64[:42]}A=\n"
NEW_KEY = {"keytype": "csk", "active": True}
KEY_CALLS = {
    "sign": Call("PUT", "", {"dnssec": True}),
    "sign-nsec3": Call("PUT", "", {"dnssec": True, "nsec3param": "1 0 0 -"}),
    "unsign": Call("PUT", "", {"dnssec": False}),
    "nsec3": Call("PUT", "", {"nsec3param": "1 0 0 -"}),
    "nsec": Call("PUT", "", {"nsec3param": ""}),
    "add": Call("POST", "/cryptokeys", NEW_KEY),
    "add-ksk": Call("POST", "/cryptokeys", NEW_KEY | {"keytype": "ksk", "algorithm": "ecdsa256", "bits": 256}),
    "add-zsk": Call("POST", "/cryptokeys", NEW_KEY | {"keytype": "zsk"}),
    "add-ed25519": Call("POST", "/cryptokeys", NEW_KEY | {"algorithm": "ed25519"}),
    "add-p384": Call("POST", "/cryptokeys", NEW_KEY | {"algorithm": "ecdsa384"}),
    "add-inactive": Call("POST", "/cryptokeys", NEW_KEY | {"active": False}),
    "add-without-state": Call("POST", "/cryptokeys", {"keytype": "csk"}),
    "add-unpublished": Call("POST", "/cryptokeys", NEW_KEY | {"published": False}),
    "import": Call("POST", "/cryptokeys", NEW_KEY | {"privatekey": PRIVATE_KEY}),
    "activate": Call("PUT", "/cryptokeys/{id}", {"active": True, "published": True}),
    "deactivate": Call("PUT", "/cryptokeys/{id}", {"active": False}),
    "unpublish": Call("PUT", "/cryptokeys/{id}", {"active": True, "published": False}),
    "delete": Call("DELETE", "/cryptokeys/{id}"),
}
SIGNING = {"sign", "sign-nsec3", "add", "add-ksk", "add-ed25519", "import"}
KEY_HISTORIES = {
    "": SIGNING | {"unsign", "nsec"},
    "add": {"sign", "unsign", "nsec", "activate", "delete"},
    "sign-nsec3": {"sign", "sign-nsec3", "unsign", "nsec3", "activate", "delete"},
    "add delete": {"sign", "unsign", "nsec"},
    "sign unsign": {"sign", "unsign", "nsec"},
    "add roll": {"sign", "unsign", "nsec", "activate"},
}
"""What has happened to a zone, and the requests that the node then accepts."""


class SignedZone:
    """A new zone on one server."""

    def __init__(self, server: Server, name: str) -> None:
        self._client = server.client
        self._name = name
        self._path = path_of(name)
        self._id = 0
        """The ID of the newest key, also if it has been deleted."""
        body = {"name": name, "kind": "Native", "nameservers": ["ns1.example.net."]}
        self._client.post("/zones", json=body).raise_for_status()

    def send(self, word: str) -> httpx.Response:
        call = KEY_CALLS[word]
        response = self._client.request(call.method, self._path + call.path.format(id=self._id), json=call.body)
        self._id = next((key["id"] for key in reversed(self._list_keys())), self._id)
        return response

    def roll(self) -> httpx.Response:
        """Begin a roll-over on a node, which this API cannot."""
        url = self._client.base_url.copy_with(path=f"/v1/zones/{self._name}/dnssec/roll")
        return self._client.post(url, json={})

    def show(self) -> Json:
        """Return what a client reads, without what is random."""
        zone = self._client.get(self._path).json()
        fields = ("keytype", "active", "published", "flags", "algorithm", "bits")
        keys = [
            {field: key[field] for field in fields} | {"dnskey": [len(word) for word in key["dnskey"].split()]}
            for key in self._list_keys()
        ]
        return {"dnssec": zone["dnssec"], "nsec3param": zone["nsec3param"], "keys": keys}

    def _list_keys(self) -> list[Json]:
        return list(self._client.get(f"{self._path}/cryptokeys").json())


@pytest.mark.parametrize("history", KEY_HISTORIES)
def test_request_about_keys_has_the_effect_of_powerdns_or_is_refused(
    theirs: Server, ours: Server, history: str
) -> None:
    accepted = set()
    for word, call in KEY_CALLS.items():
        name = f"{word}.{history.replace(' ', '-') or 'new'}.test."
        their_zone = SignedZone(theirs, name)
        our_zone = SignedZone(ours, name)
        for earlier in history.split():
            their_zone.send("add" if earlier == "roll" else earlier).raise_for_status()
            (our_zone.roll() if earlier == "roll" else our_zone.send(earlier)).raise_for_status()
        before = our_zone.show()
        assert before == their_zone.show()

        response = our_zone.send(word)
        if response.is_success:
            accepted.add(word)
            assert response.status_code == their_zone.send(word).status_code, word
            assert our_zone.show() == their_zone.show(), word
        else:
            assert response.status_code in (404, 412 if call.method == "DELETE" else 422), word
            assert our_zone.show() == before, word
        for server in (theirs, ours):  # the searches of the other test would find them
            server.client.delete(path_of(name)).raise_for_status()
    assert accepted == KEY_HISTORIES[history]
