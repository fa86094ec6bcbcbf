"""Settings and responses that only some DNS providers have."""

import json
from typing import Any
from unittest.mock import Mock

import dns.rcode
import pytest

from node.config.tsig import TsigSecret
from node.push.clients import create_client
from node.push.delivery import DeliveryOptions, DeliveryResult, deliver
from node.push.desired_rrsets import DesiredRRset, ZonePlan
from node.push.errors import PushError
from node.push.providers import http_client
from node.push.settings import PusherSettings
from node.zone.name import from_text
from tests.support.push.memory_name_server import MemoryNameServer
from tests.support.push.memory_target import WWW, ZONE, A, addresses, run_virtually, target
from tests.support.push.provider_account import ProviderAccount
from tests.support.push.providers import FAKES, Answer, Fake, FakeCloudflare, FakeHetzner, FakePowerDns
from tests.support.push.rfc2136_client import desired, no_guard
from tests.support.push.servers import KEY_NAME, SECRET

WWW_KEY = ("www.example.org", "A")
SOA_KEY = ("example.org", "SOA")
FAILOVER = desired("192.0.2.2", known=("192.0.2.1",), ttl=3600)


def push(kind: str, fake: Fake, *rrsets: DesiredRRset, **options: Any) -> DeliveryResult:
    return ProviderAccount(kind, fake).deliver(*rrsets, **options)


def with_old_address(kind: str) -> Fake:
    fake = FAKES[kind]()
    fake.put(*WWW_KEY, 3600, ["192.0.2.1"])
    return fake


def answer_writes(monkeypatch: pytest.MonkeyPatch, fake: Fake, answer: Answer) -> None:
    original = fake.answer
    monkeypatch.setattr(
        fake, "answer", lambda method, *rest: original(method, *rest) if method == "GET" else answer
    )


def edit_listings(monkeypatch: pytest.MonkeyPatch, fake: Fake, old: str, new: str) -> None:
    """Replace a part of the JSON in each response."""
    original = fake.answer

    def answer(*arguments: Any) -> Answer:
        status, headers, data = original(*arguments)
        return status, headers, json.loads(json.dumps(data).replace(old, new))

    monkeypatch.setattr(fake, "answer", answer)


class PowerDnsZone(FakePowerDns):
    """A zone with the serial 7 and these settings. It leaves the serial to the client."""

    def __init__(self, **settings: Any) -> None:
        super().__init__()
        self.settings = settings
        self.put(*SOA_KEY, 60, ["ns1.example.org. host.example.org. 7 3600 600 86400 30"])

    def answer(self, method: str, path: str, query: dict[str, str], body: Any) -> Answer:
        status, headers, data = super().answer(method, path, query, body)
        return status, headers, (data | {"serial": 7} | self.settings if "serial" in (data or ()) else data)


@pytest.mark.parametrize(
    ("settings", "serial", "waited_s"),
    [
        ({"kind": "Native"}, 7, 0),
        ({"kind": "Native", "soa_edit_api": "EPOCH"}, 7, 0),
        ({"kind": "Master"}, 8, 0),
        ({"kind": "Primary", "edited_serial": 100}, 101, 0),
        ({"kind": "Master", "soa_edit_api": "DEFAULT"}, 7, 0),
        ({"kind": "Master", "soa_edit_api": "INCREASE"}, 7, 0),
        ({"kind": "Master", "soa_edit_api": "INCREASE", "edited_serial": 100}, 101, 0),
        ({"kind": "Master", "soa_edit_api": "EPOCH"}, 7, 1),
    ],
    ids=str,
)
def test_secondaries_of_powerdns_learn_of_a_push(settings: dict[str, Any], serial: int, waited_s: int) -> None:
    """We raise the serial unless PowerDNS does. With EPOCH it does so only once a second."""
    fake = PowerDnsZone(**settings)
    push("powerdns", fake, FAILOVER)
    assert fake.log[-1].time - fake.log[0].time == waited_s
    assert fake.rrsets[WWW_KEY] == (3600, ["192.0.2.2"])
    assert int(fake.rrsets[SOA_KEY][1][0].split()[2]) == serial
    assert any(request.endswith("/notify") for request in fake.requests) == (settings["kind"] != "Native")


def test_powerdns_with_epoch_serials_waits_only_for_a_repeated_serial() -> None:
    fake = PowerDnsZone(kind="Master", soa_edit_api="EPOCH")
    answer = fake.answer

    def answer_with_new_serial(method: str, *rest: Any) -> Answer:
        if method == "PATCH":
            fake.settings["serial"] = 1_800_000_000
        return answer(method, *rest)

    fake.answer = answer_with_new_serial
    push("powerdns", fake, FAILOVER)
    assert fake.log[-1].time == fake.log[0].time
    assert sum(request.startswith("PATCH") for request in fake.requests) == 1


@pytest.mark.parametrize(("kind", "expected"), [("powerdns", 30), ("route53", 30), ("gandi", None)])
def test_negative_ttl_is_known_where_users_can_change_the_soa(kind: str, expected: int | None) -> None:
    fake = FAKES[kind]()
    account = ProviderAccount(kind, fake)
    client = account.create_client()
    assert account.run(client.negative_ttl(ZONE)) is None
    fake.rrsets = PowerDnsZone().rrsets
    assert account.run(client.negative_ttl(ZONE)) == expected
    assert bool(fake.requests) == (expected is not None)


@pytest.mark.parametrize(
    ("kind", "enabled", "disabled"),
    [("powerdns", '"disabled": false', '"disabled": true'), ("dynu", '"state": true', '"state": false')],
)
def test_disabled_record_is_not_taken_for_a_published_one(
    monkeypatch: pytest.MonkeyPatch, kind: str, enabled: str, disabled: str
) -> None:
    fake = with_old_address(kind)
    edit_listings(monkeypatch, fake, enabled, disabled)
    account = ProviderAccount(kind, fake)
    assert account.run(account.create_client().read(ZONE, [(WWW, A)])) == {}


@pytest.mark.parametrize(("kind", "automatic"), [("cloudflare", 1), ("hetzner", None), ("gandi", None)])
def test_automatic_ttl_is_replaced(kind: str, automatic: int | None) -> None:
    fake = FAKES[kind]()
    fake.put(*WWW_KEY, automatic, ["192.0.2.1"])
    served_ttl, _ = fake.served(*WWW_KEY)
    (change,) = push(kind, fake, desired("192.0.2.1", ttl=600)).replaced
    assert fake.served(*WWW_KEY) == (600, ["192.0.2.1"])
    assert change.before is not None
    assert change.before.ttl == served_ttl  # the waits for caches need it


@pytest.mark.parametrize("kind", FAKES)
def test_failover_leaves_other_records_of_a_large_zone(kind: str) -> None:
    """The client lists the whole zone."""
    fake = with_old_address(kind)
    fake.put("www.example.org", "TXT", 3600, ['"text"'])
    fake.put("mail.example.org", "A", 3600, ["192.0.2.1"])
    fake.put("mail.example.org", "MX", 3600, ["a form that we cannot read"])
    expected = fake.rrsets | {WWW_KEY: (3600, ["192.0.2.2"])}
    absent = [desired(name=f"gone{number}") for number in range(5)]
    assert push(kind, fake, *absent, FAILOVER).failed == {}
    assert fake.rrsets == expected


def test_route53_gets_no_empty_request_for_a_large_service() -> None:
    texts = [f"192.0.2.{number}" for number in range(250)]
    fake = FAKES["route53"]()
    fake.put(*WWW_KEY, 3600, texts)
    assert push("route53", fake, desired(*texts[1:], known=(texts[0],))).failed == {}
    assert sum(request.startswith("POST") for request in fake.requests) == 1


def test_many_records_are_read_with_one_request() -> None:
    """Providers ration requests."""
    fake = FAKES["gandi"]()
    push("gandi", fake, *(desired(name=f"gone{number}") for number in range(20)))
    assert len(fake.requests) == 1


@pytest.mark.parametrize("kind", sorted(FAKES.keys() - {"dynu"}))  # its list has no pages
def test_failover_does_not_list_the_zone(monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    """The pages of a large zone would delay it, and use up the provider's ration of requests."""
    fake = with_old_address(kind)
    fake.put("mail.example.org", "A", 3600, ["198.51.100.7"])
    original = fake.answer
    answers = []

    def answer(method: str, path: str, query: dict[str, str], body: Any) -> Answer:
        result = original(method, path, query, body)
        if query.get("rrsets") != "false":  # PowerDNS leaves out the records then, but its fake does not
            answers.append(result)
        return result

    monkeypatch.setattr(fake, "answer", answer)
    assert push(kind, fake, FAILOVER).failed == {}
    assert "198.51.100.7" not in str(answers)


@pytest.mark.parametrize("kind", FAKES)
def test_withdrawal_is_one_write(kind: str) -> None:
    fake = FAKES[kind]()
    fake.put(*WWW_KEY, 3600, ["192.0.2.1", "192.0.2.2"])
    assert push(kind, fake, FAILOVER).failed == {}
    assert sum(not request.startswith("GET") for request in fake.requests) == 1


def test_new_address_of_a_proxied_name_has_the_automatic_ttl() -> None:
    """Cloudflare has no other TTL for proxied records."""
    fake = FakeCloudflare()
    fake.put(*WWW_KEY, 3600, ["192.0.2.1"])
    fake.proxied = {"www.example.org"}
    assert push("cloudflare", fake, FAILOVER).failed == {}
    assert fake.rrsets[WWW_KEY] == (1, ["192.0.2.2"])


def test_powerdns_zone_without_a_soa_fails_alone() -> None:
    fake = PowerDnsZone(kind="Master")
    del fake.rrsets[SOA_KEY]
    with pytest.raises(PushError) as caught:
        push("powerdns", fake, FAILOVER)
    assert (caught.value.code, caught.value.scope) == ("no-zone", "zone")


def test_error_does_not_quote_a_request_that_the_response_repeats(monkeypatch: pytest.MonkeyPatch) -> None:
    fake = with_old_address("gandi")
    answer_writes(monkeypatch, fake, (400, {}, {"authorization": f"Bearer {fake.token}"}))
    (error,) = push("gandi", fake, FAILOVER).failed.values()
    assert fake.token not in str(error)


def test_nested_errors_without_a_message_are_searched_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """If each level doubled the work, a response of 500 bytes would stop the node's event loop."""
    depth = 8
    body: dict[str, Any] = {}
    for _ in range(depth):
        body = {"errors": [body]}
    search = Mock(wraps=http_client.error_message)
    monkeypatch.setattr(http_client, "error_message", search)
    assert search(body) == ""
    assert search.call_count < 20 * depth


@pytest.mark.parametrize(
    ("kind", "status", "body"),
    [
        *(("gandi", status, {"message": "no"}) for status in (400, 403, 409, 500, 501)),
        ("route53", 400, b"Bad Request"),
        ("cloudflare", 400, {"success": False, "errors": ["no"]}),
    ],
)
def test_refused_write_fails_only_its_records(
    monkeypatch: pytest.MonkeyPatch, kind: str, status: int, body: Any
) -> None:
    """The body may come from a proxy, and lack the provider's usual form."""
    fake = with_old_address(kind)
    answer_writes(monkeypatch, fake, (status, {}, body))
    assert list(push(kind, fake, FAILOVER).failed) == [(WWW, A)]


@pytest.mark.parametrize(
    ("kind", "answer", "code"),
    [
        ("gandi", (401, {}, None), "token"),
        ("gandi", (429, {}, None), "rate"),
        ("gandi", (503, {}, None), "server-failure"),
        ("cloudflare", (429, {}, {"success": False, "errors": [{"code": 971}]}), "rate"),
        ("cloudflare", (429, {}, {"success": False, "errors": [{"code": 10000}]}), "rate"),
        ("cloudflare", (503, {}, {"success": False, "errors": [{"code": 10001}]}), "server-failure"),
        ("route53", (429, {}, None), "rate"),
        ("route53", (400, {}, b"<E><Error><Code>Throttling</Code></Error></E>"), "rate"),
    ],
)
def test_other_errors_of_a_write_end_the_push(
    monkeypatch: pytest.MonkeyPatch, kind: str, answer: Answer, code: str
) -> None:
    """Otherwise the node would try each record, although the provider has asked it to wait."""
    fake = with_old_address(kind)
    answer_writes(monkeypatch, fake, answer)
    with pytest.raises(PushError) as caught:
        push(kind, fake, FAILOVER)
    assert (caught.value.code, caught.value.scope) == (code, "target")


def test_removal_that_another_node_has_just_made_is_no_error() -> None:
    class OvertakenHetzner(FakeHetzner):
        def answer(self, method: str, *rest: Any) -> Answer:
            if method == "DELETE":
                self.rrsets.clear()
            return super().answer(method, *rest)

    fake = OvertakenHetzner()
    fake.put(*WWW_KEY, 3600, ["192.0.2.1"])
    assert push("hetzner", fake, desired(known=("192.0.2.1",))).failed == {}


@pytest.mark.parametrize("kind", FAKES)
def test_zone_that_the_provider_lacks_is_not_written_into_its_parent(kind: str) -> None:
    fake = FAKES[kind]()
    zone = from_text("sub", ZONE)
    record = DesiredRRset(from_text("www", zone), A, 3600, addresses("192.0.2.1"))
    with pytest.raises(PushError) as caught:
        push(kind, fake, record, zone=zone)
    assert (caught.value.code, caught.value.scope) == ("no-zone", "zone")
    assert fake.rrsets == {}


def test_updates_are_signed_with_the_key_of_the_target(monkeypatch: pytest.MonkeyPatch) -> None:
    server = MemoryNameServer(monkeypatch)
    server.find_error = lambda request: dns.rcode.NOERROR if request.had_tsig else dns.rcode.REFUSED
    settings = PusherSettings(tsig={KEY_NAME: TsigSecret("hmac-sha256", SECRET)})
    client = create_client(target(tsig=KEY_NAME), settings)
    assert (
        run_virtually(deliver(client, ZonePlan(ZONE, (FAILOVER,)), DeliveryOptions(1), no_guard)).failed == {}
    )
    with pytest.raises(PushError, match="this node has no TSIG key"):
        create_client(target(tsig="other"), settings)
