"""The stand-ins for DNS providers refuse what their services refuse."""

import json
from typing import Any

import pytest

from tests.support.push.providers import FAKES, ZONE, FakeRoute53
from tests.support.push.providers.route53 import AWS

WWW = f"www.{ZONE}"
LISTINGS = {
    "powerdns": f"/api/v1/servers/localhost/zones/{ZONE}.",
    "desec": f"/domains/{ZONE}/rrsets/",
    "gandi": f"/domains/{ZONE}/records",
    "hetzner": f"/zones/{ZONE}/rrsets",
    "digitalocean": f"/v2/domains/{ZONE}/records",
    "cloudflare": "/zones/zone1/dns_records",
    "dynu": "/dns/42/record",
    "route53": "/2013-04-01/hostedzone/Z1PUBLIC/rrset",
}


class Account:
    """Sends plain requests to a stand-in, in virtual time."""

    def __init__(self, kind: str, **switches: Any) -> None:
        self.kind = kind
        self.now = 0.0
        self.fake: Any = FAKES[kind]([ZONE, "example.net"])
        self.fake.clock = lambda: self.now
        if isinstance(self.fake, FakeRoute53):
            switches["is_allowed"] = lambda *_: True
        vars(self.fake).update(switches)
        self.headers: dict[str, str] = {}
        self.data: Any = None

    def send(self, method: str, suffix: str = "", body: Any = None, path: str = "", **query: str) -> int:
        content = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        path = self.fake.prefix + (path or LISTINGS[self.kind]) + suffix
        status, self.headers, data = self.fake.request(method, path, query, dict([self.fake.header]), content)
        self.data = data.decode() if self.kind == "route53" else json.loads(data or "null")
        return status

    def create(self, node: str = "www", type_: str = "A", ttl: int = 3600, text: str = "192.0.2.1") -> int:
        name = f"{node}.{ZONE}"
        match self.kind:
            case "powerdns":
                row = {"name": f"{name}.", "type": type_, "ttl": ttl, "records": [{"content": text}]}
                return self.send("PATCH", body={"rrsets": [row | {"changetype": "REPLACE"}]})
            case "desec":
                return self.send(
                    "PATCH", body=[{"subname": node, "type": type_, "ttl": ttl, "records": [text]}]
                )
            case "gandi":
                return self.send("PUT", f"/{node}/{type_}", {"rrset_ttl": ttl, "rrset_values": [text]})
            case "hetzner":
                body = {"name": node, "type": type_, "ttl": ttl, "records": [{"value": text}]}
            case "digitalocean":
                body = {"name": node, "type": type_, "ttl": ttl, "data": text}
            case "cloudflare":
                body = {"name": name, "type": type_, "ttl": ttl, "content": text}
            case "dynu":
                body = {"nodeName": node, "recordType": type_, "ttl": ttl, "state": True, "ipv4Address": text}
            case _:
                body = route53_batch(("CREATE", name, type_, ttl, text))
        return self.send("POST", body=body)

    def first_id(self) -> str:
        return f"/{self.fake.records(ZONE)[0].id}"


def route53_batch(*changes: tuple[str, str, str, int, str]) -> bytes:
    inner = "".join(
        f"<Change><Action>{action}</Action><Name>{name}</Name><Type>{type_}</Type><TTL>{ttl}</TTL>"
        f"<Value>{text}</Value></Change>"
        for action, name, type_, ttl, text in changes
    )
    return f"<Changes xmlns='{AWS}'>{inner}</Changes>".encode()


@pytest.mark.parametrize("kind", FAKES)
def test_record_is_created_in_its_own_zone(kind: str) -> None:
    account = Account(kind)
    account.fake.put("www.example.net", "A", 3600, ["198.51.100.7"])
    assert account.create() < 300
    assert account.fake.served(WWW, "A") == (3600, ["192.0.2.1"])
    account.send("GET")
    assert "192.0.2.1" in str(account.data)
    assert "198.51.100.7" not in str(account.data)


@pytest.mark.parametrize("kind", FAKES)
@pytest.mark.parametrize("fault", ["type", "value", "low TTL", "high TTL", "CNAME"])
def test_bad_record_is_refused(kind: str, fault: str) -> None:
    account = Account(kind)
    account.fake.put(f"alias.{ZONE}", "CNAME", 3600, ["elsewhere.test."])
    fields = {
        "type": {"type_": "UNKNOWN"},
        "value": {"text": "192.0.2"},
        "low TTL": {"ttl": account.fake.ttl_min - 1},
        "high TTL": {"ttl": account.fake.ttl_max + 1},
        "CNAME": {"node": "alias"},
    }
    assert account.create(**fields[fault]) >= 400
    assert list(account.fake.rrsets) == [(f"alias.{ZONE}", "CNAME")]


@pytest.mark.parametrize(
    ("kind", "switches", "step_s", "allowed", "retry_after"),
    [
        ("desec", {}, 0, 10, "1"),
        ("desec", {}, 0.5, 50, "35"),
        ("desec", {}, 2, 2000, "82400"),
        ("gandi", {}, 0, 1000, None),
        ("hetzner", {}, 0, 3600, None),
        ("digitalocean", {}, 0, 250, "60"),
        ("digitalocean", {}, 0.25, 5000, None),
        ("cloudflare", {}, 0, 200, "1"),
        ("cloudflare", {}, 0.125, 1200, "300"),
        ("route53", {}, 0, 50, None),
        ("route53", {"has_older_rate": True}, 0, 5, None),
    ],
    ids=str,
)
def test_rate(
    kind: str, switches: dict[str, Any], step_s: float, allowed: int, retry_after: str | None
) -> None:
    account = Account(kind, **switches)
    for _ in range(allowed):
        account.send("GET")
        account.now += step_s
    assert account.fake.throttled == 0
    assert account.send("GET") == (400 if kind == "route53" else 429)
    assert account.headers.get("Retry-After") == retry_after
    assert account.fake.log[-1].is_throttled
    account.now += int(retry_after or 3600)
    assert account.send("GET") == 200


def test_desec_limits_the_writes_of_each_domain() -> None:
    account = Account("desec")
    assert [account.create() for _ in range(3)] == [200, 200, 429]
    assert account.send("PATCH", body=[], path="/domains/example.net/rrsets/") == 200
    assert account.fake.day.remaining(account.now) == 1996


def test_desec_names_the_bad_item_of_a_batch() -> None:
    account = Account("desec")
    items = [{"subname": node, "type": "A", "ttl": 3600, "records": ["192.0.2.1"]} for node in ("a", "B")]
    assert account.send("PATCH", body=items) == 400
    assert [list(error) for error in account.data] == [[], ["subname"]]
    assert account.fake.rrsets == {}


def test_gandi_swaps_a_cname_in_one_request() -> None:
    account = Account("gandi")
    account.fake.put(WWW, "CNAME", 300, ["elsewhere.test."])
    account.send("PUT", "/www", {"items": [{"rrset_type": "A", "rrset_values": ["192.0.2.1"]}]})
    assert list(account.fake.rrsets) == [(WWW, "A")]


def test_hetzner_tells_protected_from_locked() -> None:
    account = Account("hetzner", protected={(WWW, "A")}, locked_writes=1)
    account.fake.put(WWW, "A", None, ["192.0.2.1"])
    for code in ("locked", "protected"):
        assert account.send("DELETE", "/www/A") == 423
        assert account.data["error"]["code"] == code
    assert account.fake.served(WWW, "A") == (3600, ["192.0.2.1"])


@pytest.mark.parametrize(
    ("kind", "method", "body"),
    [
        ("cloudflare", "PATCH", {"content": "192.0.2.2"}),
        ("digitalocean", "PATCH", {"type": "A", "data": "192.0.2.2"}),
        (
            "dynu",
            "POST",
            {"nodeName": "www", "recordType": "A", "ttl": 3600, "state": True, "ipv4Address": "192.0.2.2"},
        ),
    ],
)
def test_update_in_place_needs_no_quota(kind: str, method: str, body: Any) -> None:
    account = Account(kind, records_max=1)
    account.create()
    record_id = account.first_id()
    assert account.send(method, record_id, body) == 200
    assert account.fake.served(WWW, "A") == (3600, ["192.0.2.2"])
    assert account.first_id() == record_id


def test_cloudflare_forgets_the_proxy_with_the_last_record() -> None:
    account = Account("cloudflare", proxied={WWW})
    account.fake.put(WWW, "A", 1, ["192.0.2.1"])
    account.send("PATCH", account.first_id(), {"content": "192.0.2.2"})
    assert account.fake.proxied == {WWW}
    account.send("DELETE", account.first_id())
    account.create()
    assert account.fake.proxied == set()


def test_cloudflare_undoes_a_refused_batch() -> None:
    account = Account("cloudflare")
    account.create()
    record_id = account.first_id()
    batch = {"deletes": [{"id": record_id[1:]}], "posts": [{"name": WWW, "type": "A", "content": "bad"}]}
    assert account.send("POST", "/batch", batch) == 400
    assert account.first_id() == record_id


@pytest.mark.parametrize(("form", "status"), [("status", 503), ("exception", 200)])
def test_free_dynu_domain_has_four_addresses(form: str, status: int) -> None:
    account = Account("dynu", is_free=True, error_form=form)
    account.fake.put(WWW, "A", 90, [f"192.0.2.{number}" for number in range(4)])
    assert account.create("fifth") == status
    assert account.data["exception"]["statusCode"] == 503


def test_dynu_can_raise_a_low_ttl() -> None:
    account = Account("dynu", ttl_min=90, raises_low_ttl=True)
    account.create(ttl=30)
    assert account.fake.served(WWW, "A") == (90, ["192.0.2.1"])


def test_dynu_serves_the_address_of_a_domain_without_listing_it() -> None:
    account = Account("dynu")
    account.fake.set_apex("192.0.2.9", has_wildcard=True)
    account.send("GET")
    assert account.data["dnsRecords"] == []
    assert account.fake.served(WWW, "A")[1] == ["192.0.2.9"]
    account.send("POST", body={"name": ZONE, "ipv4": True, "ipv4Address": "192.0.2.8"}, path="/dns/42")
    assert account.fake.served(ZONE, "A")[1] == ["192.0.2.8"]


def test_powerdns_replaces_disabled_records_too() -> None:
    account = Account("powerdns", disabled={(WWW, "A"): (60, ["192.0.2.9"])})
    account.send("GET", rrset_name=f"{WWW}.")
    assert account.data["rrsets"][0]["records"] == [{"content": "192.0.2.9", "disabled": True}]
    account.create()
    assert account.fake.disabled == {}


def test_route53_has_octal_escapes() -> None:
    account = Account("route53")
    assert account.create("a/b", "TXT", text=r'"\351"') == 200
    assert account.fake.served(rf"a\057b.{ZONE}", "TXT")[1] == [r'"\233"']
    assert account.create("decimal", "TXT", text=r'"\195"') == 400


def test_route53_swaps_a_cname_whose_target_has_no_final_dot() -> None:
    account = Account("route53")
    account.fake.put(WWW, "CNAME", 60, ["elsewhere.test"])
    batch = route53_batch(
        ("DELETE", WWW, "CNAME", 60, "elsewhere.test."), ("CREATE", WWW, "A", 60, "192.0.2.1")
    )
    assert account.send("POST", body=batch) == 200
    assert list(account.fake.rrsets) == [(WWW, "A")]
