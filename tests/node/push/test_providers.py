"""Pushes to DNS providers with HTTP APIs."""

import asyncio
import contextlib
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from email.utils import formatdate
from pathlib import Path
from typing import Any

import pytest
import requests
from msgspec.structs import replace

from node.cluster.cluster_tables import token_key
from node.push.clients import create_client
from node.push.delivery import DeliveryOptions, DeliveryResult, PushReplacement, deliver
from node.push.desired_rrsets import DesiredRRset, ZonePlan
from node.push.errors import PushError
from node.push.providers import http_client
from node.push.providers.route53 import AwsSignature
from node.push.settings import PusherSettings
from node.state.model.command_types import Target
from node.util.http_client import retry_after_s
from node.zone.name import from_text
from node.zone.rrset import type_from_text
from tests.support.push.memory_target import AAAA, WWW, ZONE, A, addresses, replaced_or_raise, rrset
from tests.support.push.provider_account import ProviderAccount
from tests.support.push.providers import FAKES, TOKEN, Fake, FakeCloudflare, FakeDynu, FakeRoute53
from tests.support.push.servers import PowerDns

RECORD_KINDS = ("digitalocean", "cloudflare", "dynu")


class FakeService(ProviderAccount):
    """A stand-in of one kind, and how to push to it."""

    def push(self, *rrsets: DesiredRRset, **options: Any) -> tuple[PushReplacement, ...]:
        return replaced_or_raise(self.deliver(*rrsets, **options))


def push(target: Target, *rrsets: DesiredRRset, token: str = TOKEN) -> tuple[PushReplacement, ...]:
    return replaced_or_raise(deliver_to(target, *rrsets, token=token))


def deliver_to(
    target: Target, *rrsets: DesiredRRset, token: str = TOKEN, zone: Any = ZONE, **options: Any
) -> DeliveryResult:
    async def always_current() -> None:
        pass

    async def main() -> DeliveryResult:
        with contextlib.closing(
            create_client(target, PusherSettings(tokens={token_key(target): token}))
        ) as client:
            return await deliver(
                client, ZonePlan(zone, rrsets), DeliveryOptions(**{"plan": 1, **options}), always_current
            )

    return asyncio.run(main())


@pytest.fixture(name="service", params=sorted(FAKES))
def _service(request: pytest.FixtureRequest) -> FakeService:
    return FakeService(request.param)


def desired(*texts: str, known: tuple[str, ...] = (), name: str = "www", ttl: int = 5) -> DesiredRRset:
    return DesiredRRset(from_text(name, ZONE), A, ttl, addresses(*texts), addresses(*texts, *known))


def test_push_is_idempotent(service: FakeService) -> None:
    """The TTL is at least the provider's minimum."""
    assert len(service.push(desired("192.0.2.1", "192.0.2.2"))) == 1
    assert service.texts() == ["192.0.2.1", "192.0.2.2"]
    assert service.fake.rrsets[("www.example.org", "A")][0] == max(5, service.fake.ttl_min)
    writes = service.fake.writes
    assert service.push(desired("192.0.2.1", "192.0.2.2")) == ()
    assert service.fake.writes == writes
    service.push(desired("192.0.2.3", known=("192.0.2.1", "192.0.2.2")))
    assert service.texts() == ["192.0.2.3"]
    service.push(desired(known=("192.0.2.3",)))
    assert service.texts() == []


def test_apex_and_ipv6(service: FakeService) -> None:
    six = rrset("@", "AAAA", "2001:db8::1", "2001:db8::2")
    service.push(desired("192.0.2.1", name="@"), DesiredRRset(ZONE, AAAA, 5, six.rdatas, six.rdatas))
    assert service.texts("example.org") == ["192.0.2.1"]
    assert service.texts("example.org", "AAAA") == ["2001:db8::1", "2001:db8::2"]
    assert (
        service.push(desired("192.0.2.1", name="@"), DesiredRRset(ZONE, AAAA, 5, six.rdatas, six.rdatas)) == ()
    )


def test_foreign_records_are_kept(service: FakeService) -> None:
    """Except with ``own="name"``."""
    service.fake.put("www.example.org", "A", 3600, ["198.51.100.7"])
    service.push(desired("192.0.2.1"))
    assert service.texts() == ["192.0.2.1", "198.51.100.7"]
    service.push(desired(known=("192.0.2.1",)))
    assert service.texts() == ["198.51.100.7"]
    service.push(desired("192.0.2.1"), own="name")
    assert service.texts() == ["192.0.2.1"]


def test_rrset_is_never_empty_during_change(service: FakeService) -> None:
    service.push(desired("192.0.2.1", "192.0.2.2"))
    service.push(desired("192.0.2.3", "192.0.2.4", known=("192.0.2.1", "192.0.2.2")))
    assert all(each[("www.example.org", "A")][1] for each in service.fake.history)


def test_ttl_change_keeps_records(service: FakeService) -> None:
    service.push(desired("192.0.2.1", "192.0.2.2", ttl=4000))
    service.push(desired("192.0.2.1", "192.0.2.2", ttl=8000))
    assert service.fake.rrsets[("www.example.org", "A")] == (8000, ["192.0.2.1", "192.0.2.2"])


def test_pagination(service: FakeService) -> None:
    if isinstance(service.fake, FakeDynu):
        service.fake.records_max = 1000
    for number in range(620):
        service.fake.put(f"a{number:03}.example.org", "A", 4000, ["198.51.100.7"])
    service.fake.put("mail.example.org", "TXT", 4000, ['"text"'])
    rrsets = [desired("192.0.2.1", name=f"{name}{number}", ttl=4000) for number in range(5) for name in "mz"]
    assert len(service.push(*rrsets)) == 10
    service.fake.requests.clear()
    assert service.push(*rrsets) == ()
    assert len(service.fake.requests) < 20


def test_other_record_types() -> None:
    for kind in ("powerdns", "desec", "gandi", "hetzner", "route53"):
        sources = [rrset("m", "MX", "10 Mail.Elsewhere.test."), rrset("t", "TXT", '"a b" "c"', '"d;e"')]
        service = FakeService(kind)
        rrsets = [DesiredRRset(each.name, each.type, each.ttl, each.rdatas, each.rdatas) for each in sources]
        assert len(service.push(*rrsets)) == 2
        assert service.push(*rrsets) == ()


@pytest.mark.parametrize("kind", RECORD_KINDS)
def test_providers_with_single_records_support_only_addresses(kind: str) -> None:
    text = rrset("t", "TXT", '"a"')
    service = FakeService(kind)
    gone = DesiredRRset(from_text("gone", ZONE), text.type, 60, (), text.rdatas)
    result = service.deliver(
        desired("192.0.2.1"), DesiredRRset(text.name, text.type, 60, text.rdatas, text.rdatas), gone
    )
    assert [(key, error.code) for key, error in result.failed.items()] == [
        ((text.name, type_from_text("TXT")), "type")
    ]
    assert service.texts() == ["192.0.2.1"]


def test_refused_record_does_not_stop_others(service: FakeService) -> None:
    service.fake.refused_word = "bad"
    names = [*(f"a{number}" for number in range(8)), "bad", *(f"z{number}" for number in range(8))]
    for address in ("192.0.2.1", "192.0.2.2"):
        service.run(asyncio.sleep(60))  # deSEC takes 15 writes in a minute
        result = service.deliver(*(desired(address, name=name, known=("192.0.2.1",)) for name in names))
        assert list(result.failed) == [(from_text("bad", ZONE), A)]
        assert "not accepted" in str(next(iter(result.failed.values())))
        assert all([address] == service.texts(f"{name}.example.org") for name in names if name != "bad")


def test_unknown_names_and_types_are_ignored(service: FakeService) -> None:
    service.fake.put("odd..name.example.org", "A", 4000, ["192.0.2.9"])
    service.fake.put("odd.example.org", "ALIASED", 4000, ["elsewhere.test."])
    service.push(*(desired("192.0.2.1", name=f"a{number}") for number in range(6)))
    assert service.texts("a5.example.org") == ["192.0.2.1"]


def test_request_to_wait_is_no_failure(service: FakeService) -> None:
    service.fake.next_answers = [service.fake.limited()] * 2
    service.push(desired("192.0.2.1"))
    assert service.texts() == ["192.0.2.1"]
    # Hetzner's headers do not say when the next request is possible, so its client knows better.
    waited_s = service.fake.log[2].time - service.fake.log[0].time
    assert waited_s == (2 if service.kind == "hetzner" else 14)


def test_refusals_for_more_than_a_minute_are_a_failure(service: FakeService) -> None:
    service.fake.next_answers = [service.fake.too_many_requests()] * 100
    with pytest.raises(PushError) as caught:
        service.push(desired("192.0.2.1"))
    assert caught.value.kind == "retryable"
    assert caught.value.code == "rate"
    assert 50 <= service.fake.log[-1].time - service.fake.log[0].time <= 65


def test_push_over_http(service: FakeService) -> None:
    service.fake.clock = time.monotonic
    with service.fake.running() as url:
        push(replace(service.target, url=url), desired("192.0.2.1"), token=service.fake.token)
    assert service.texts() == ["192.0.2.1"]


def test_provider_errors_are_retryable(service: FakeService) -> None:
    service.fake.next_answers = [(503, {}, b"<html>down</html>")] * 2
    with pytest.raises(PushError) as caught:
        service.push(desired("192.0.2.1"))
    assert caught.value.kind == "retryable"
    service.fake.next_answers.clear()
    service.fake.next_answers = [(200, {}, b"<html>welcome</html>")]
    with pytest.raises(PushError) as caught:
        service.push(desired("192.0.2.1"))
    assert caught.value.kind == "retryable"
    assert caught.value.code == "garbage"
    service.fake.next_answers = [(200, {}, {"unexpected": []})]
    with pytest.raises(PushError) as caught:
        service.push(desired("192.0.2.1"))
    assert caught.value.kind == "retryable"
    assert caught.value.code == "garbage"
    service.fake.next_answers = [None, None]
    with pytest.raises(PushError) as caught:
        service.push(desired("192.0.2.1"))
    assert caught.value.kind == "retryable"
    assert caught.value.code == "unreachable"
    service.fake.next_answers.clear()
    service.push(desired("192.0.2.1"))
    assert service.texts() == ["192.0.2.1"]


def test_wrong_token_is_permanent(service: FakeService) -> None:
    """The error does not contain the token."""
    with pytest.raises(PushError) as caught:
        service.push(desired("192.0.2.1"), token="another-token")
    assert caught.value.kind == "permanent"
    assert caught.value.code == "token"
    assert "another-token" not in str(caught.value)


def test_missing_zone_is_permanent(service: FakeService) -> None:
    zone = from_text("example.net")
    rdatas = addresses("192.0.2.1")
    with pytest.raises(PushError) as caught:
        service.push(DesiredRRset(from_text("www.example.net"), A, 4000, rdatas, rdatas), zone=zone)
    assert caught.value.kind == "permanent"


def test_redirect_is_not_followed(service: FakeService) -> None:
    """The token is sent to the configured URL only."""
    service.fake.next_answers = [(302, {"Location": "http://127.0.0.1:1/"}, None)]
    with pytest.raises(PushError) as caught:
        service.push(desired("192.0.2.1"))
    assert caught.value.kind == "permanent"
    assert caught.value.code == "redirect"


def test_fence_is_not_supported(service: FakeService) -> None:
    with pytest.raises(PushError, match="fence"):
        service.push(desired("192.0.2.1"), fence=True)


def test_record_added_meanwhile_is_a_conflict() -> None:
    for kind in RECORD_KINDS:
        service = FakeService(kind)
        client = service.create_client()
        service.fake.put("www.example.org", "A", 60, ["192.0.2.1"])
        change = PushReplacement(WWW, A, None, rrset("www", "A", "192.0.2.1"))
        with contextlib.closing(client), pytest.raises(PushError) as caught:
            service.run(client.replace(ZONE, [change]))
        assert caught.value.kind == "conflict"
        assert service.texts() == ["192.0.2.1"]


def test_cloudflare_proxied_records_stay_proxied() -> None:
    service = FakeService("cloudflare")
    assert isinstance(service.fake, FakeCloudflare)
    service.fake.proxied = {"www.example.org"}
    service.fake.put("www.example.org", "A", 300, ["192.0.2.1"])
    service.push(desired("192.0.2.1", "192.0.2.2"))
    assert service.texts() == ["192.0.2.1", "192.0.2.2"]
    assert service.push(desired("192.0.2.1", "192.0.2.2")) == ()


def test_dynu_errors_in_body() -> None:
    service = FakeService("dynu")
    assert isinstance(service.fake, FakeDynu)
    service.fake.next_answers = [
        (200, {}, {"statusCode": 501, "type": "Argument Exception", "message": "Invalid."})
    ]
    with pytest.raises(PushError, match=r"Invalid\.") as caught:
        service.push(desired("192.0.2.1"))
    assert caught.value.kind == "permanent"
    service.fake.next_answers = [None]  # a dropped connection is asked once more
    service.push(desired("192.0.2.1"))
    assert service.texts() == ["192.0.2.1"]


def test_total_timeout_of_request(monkeypatch: pytest.MonkeyPatch) -> None:
    """The library's timeout is for one read."""
    monkeypatch.setattr(http_client, "DEADLINE_S", 0.2)

    class SlowFake(Fake):
        def handle(self, *_: Any) -> Any:
            time.sleep(0.5)  # the service's slowness, not the test's waiting

    fake = SlowFake()
    with fake.running() as url, pytest.raises(PushError) as caught:
        push(Target("far", "powerdns", url=url, token="far"), desired("192.0.2.1"))
    assert caught.value.kind == "retryable"
    assert caught.value.code == "silent"


@pytest.mark.parametrize(
    ("headers", "min_s", "max_s"),
    [
        ({}, 0, 0),
        ({"Retry-After": "7"}, 7, 7),
        ({"Retry-After": "99999"}, 3600, 3600),
        ({"Retry-After": "soon"}, 0, 0),
        ({"Retry-After": "²"}, 0, 0),
        ({"Retry-After": f"Mon, 01 Jan {10**20} 00:00:00 GMT"}, 0, 0),
        ({"RateLimit-Remaining": "0", "RateLimit-Reset": "²"}, 0, 0),
    ],
)
def test_retry_after_seconds(headers: dict[str, str], min_s: float, max_s: float) -> None:
    """At most an hour."""
    assert min_s <= retry_after_s(headers) <= max_s


def test_retry_after_date_and_rate_limit_reset() -> None:
    """RFC 9110 section 10.2.3."""
    now = time.time()
    assert 500 <= retry_after_s({"Retry-After": formatdate(now + 600, usegmt=True)}) <= 600
    assert 500 <= retry_after_s({"RateLimit-Remaining": "0", "RateLimit-Reset": str(int(now) + 600)}) <= 600
    assert retry_after_s({"RateLimit-Remaining": "5", "RateLimit-Reset": str(int(now) + 60)}) == 0


def test_invalid_target_settings() -> None:
    with pytest.raises(PushError, match='no token "far"'):
        create_client(Target("far", "desec", token="far"), PusherSettings())
    owner = Target("far", "desec", token="far")
    for other in (replace(owner, name="near"), replace(owner, url="https://evil.test")):
        with pytest.raises(PushError, match='no token "far"'):  # it belongs to another target or URL
            create_client(other, PusherSettings(tokens={token_key(owner): "x"}))
    with pytest.raises(PushError, match='type "nothing"'):
        create_client(Target("far", "nothing"), PusherSettings())
    with pytest.raises(PushError, match="needs the url"):
        create_client(Target("far", "powerdns", token="far"), PusherSettings())


def test_route53_conflict_changes_nothing() -> None:
    service = FakeService("route53")
    client = service.create_client()
    service.fake.put("www.example.org", "A", 60, ["192.0.2.9"])
    changes = [
        PushReplacement(from_text("a", ZONE), A, None, rrset("a", "A", "192.0.2.1")),
        PushReplacement(WWW, A, rrset("www", "A", "192.0.2.1"), rrset("www", "A", "192.0.2.2")),
    ]
    with (
        contextlib.closing(client),
        pytest.raises(PushError, match="does not match the current") as caught,
    ):
        service.run(client.replace(ZONE, changes))
    assert caught.value.kind == "conflict"
    assert set(service.fake.rrsets) == {("www.example.org", "A")}


def test_route53_alias_is_not_changed() -> None:
    service = FakeService("route53")
    assert isinstance(service.fake, FakeRoute53)
    listed = (
        "<ResourceRecordSets><ResourceRecordSet><Name>www.example.org.</Name><Type>A</Type><AliasTarget/>"
        "</ResourceRecordSet></ResourceRecordSets><IsTruncated>false</IsTruncated>"
    )
    service.fake.next_answers = [
        service.fake._zones(),
        service.fake._xml("ListResourceRecordSetsResponse", listed),
    ]
    with pytest.raises(PushError, match="alias or a routing policy"):
        service.push(desired("192.0.2.1"))


def test_route53_errors() -> None:
    service = FakeService("route53")
    fake = service.fake
    assert isinstance(fake, FakeRoute53)
    for code, kind in (
        ("AccessDenied", ("permanent", "token")),
        ("InvalidInput", ("permanent", "rejected")),
    ):
        fake.next_answers = [fake.error(400, code, "why")]
        with pytest.raises(PushError) as caught:
            service.push(desired("192.0.2.1"))
        assert kind == (caught.value.kind, caught.value.code), code
    declared = "<?xml version='1.0' encoding='{}'?><!DOCTYPE x [<!ENTITY a 'b'>]><x>&a;</x>"
    for encoding in ("utf-8", "utf-16"):
        fake.next_answers = [(200, {}, declared.format(encoding).encode(encoding))]
        with pytest.raises(PushError, match="cannot be read"):
            service.push(desired("192.0.2.1"))
    with pytest.raises(PushError, match="ACCESS_KEY_ID:SECRET_ACCESS_KEY"):
        service.push(desired("192.0.2.1"), token="only-one-part")


def test_route53_wildcards_and_many_records() -> None:
    service = FakeService("route53")
    assert isinstance(service.fake, FakeRoute53)
    service.push(desired("192.0.2.1", name="*"))
    assert service.push(desired("192.0.2.1", name="*")) == ()
    service.fake.batch_records_max = 400
    texts = [f"198.51.100.{number}" for number in range(100)]
    service.push(*(desired(*texts, name=f"big{number}") for number in range(6)))
    assert len(service.fake.rrsets) == 7


def test_route53_batches_count_deleted_records() -> None:
    service = FakeService("route53")
    assert isinstance(service.fake, FakeRoute53)
    service.fake.batch_records_max = 400
    texts = tuple(f"198.51.100.{number}" for number in range(100))
    names = [f"big{number}" for number in range(5)]
    service.push(*(desired(*texts, name=name) for name in names))
    service.fake.requests.clear()
    service.push(*(desired("192.0.2.1", known=texts, name=name) for name in names))
    assert [list(rdatas) for _, rdatas in service.fake.rrsets.values()] == [["192.0.2.1"]] * len(names)
    # A refused batch is sent again in parts, so only the number of requests shows that it was too large.
    assert sum(request.startswith("POST") for request in service.fake.requests) == 2


def test_aws_signature() -> None:
    """Test vectors of AWS, and a temporary key."""
    token = FakeRoute53.token
    date = datetime(2015, 8, 30, 12, 36, tzinfo=UTC)
    for url, signature in (
        ("https://example.amazonaws.com/", "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31"),
        (
            "https://example.amazonaws.com/?Param2=value2&Param1=value1",
            "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500",
        ),
    ):
        auth = AwsSignature(token, "us-east-1/service", lambda: date)
        request = requests.Request("GET", url, auth=auth).prepare()
        assert request.headers["Authorization"].endswith(f"Signature={signature}")
    signed = requests.Request(
        "GET", "https://example.amazonaws.com/", auth=AwsSignature("A:b:session")
    ).prepare()
    assert "SignedHeaders=host;x-amz-date;x-amz-security-token" in signed.headers["Authorization"]


@pytest.mark.live
def test_powerdns_server(tmp_path: Any) -> None:
    server = PowerDns(tmp_path / "pdns")
    server.start()
    try:
        target = Target("far", "powerdns", url=f"http://127.0.0.1:{server.api_port}", token="far")
        text = rrset("t", "TXT", '"a b" "c"')
        rrsets = [desired(f"192.0.2.{number}", name=f"host{number}") for number in range(20)]
        rrsets.append(DesiredRRset(text.name, text.type, 60, text.rdatas, text.rdatas))
        assert len(push(target, *rrsets, token=server.api_key)) == 21
        assert push(target, *rrsets, token=server.api_key) == ()
        assert server.ask("host7.example.org") == ["192.0.2.7"]
        push(target, desired(name="host7", known=("192.0.2.7",)), token=server.api_key)
        assert server.ask("host7.example.org") == []
        server.tool("add-record", "example.org", "taken", "CNAME", "elsewhere.test.")
        names = ("free", "taken", "zfree")
        result = deliver_to(target, *(desired("192.0.2.9", name=name) for name in names), token=server.api_key)
        assert list(result.failed) == [(from_text("taken", ZONE), A)]
        assert ["192.0.2.9"] == server.ask("free.example.org") == server.ask("zfree.example.org")
        own = desired("192.0.2.9", name="taken")
        assert deliver_to(target, own, token=server.api_key, own="name").failed == {}
        assert server.ask("taken.example.org") == ["192.0.2.9"]

        url = f"{target.url}/api/v1/servers/localhost/zones/example.org."
        headers = {"X-API-Key": server.api_key}
        disabled = {"content": "198.51.100.7", "disabled": True}
        row = {
            "name": "www.example.org.",
            "type": "A",
            "ttl": 60,
            "changetype": "REPLACE",
            "records": [disabled],
        }
        requests.patch(url, json={"rrsets": [row]}, headers=headers, timeout=30).raise_for_status()
        push(target, desired("192.0.2.1"), token=server.api_key)
        push(target, desired(known=("192.0.2.1",)), token=server.api_key)
        rrsets = requests.get(url, headers=headers, timeout=30).json()["rrsets"]
        assert [rrset["records"] for rrset in rrsets if rrset["name"] == row["name"]] == [[disabled]]

        with pytest.raises(PushError) as caught:
            push(target, desired("192.0.2.1"), token="wrong")
        assert caught.value.code == "token"
    finally:
        server.stop()


@pytest.fixture(name="powerdns")
def _powerdns(tmp_path: Path) -> Iterator[Target]:
    server = PowerDns(tmp_path / "pdns")
    server.start()
    yield Target("far", "powerdns", url=f"http://127.0.0.1:{server.api_port}", token="far")
    server.stop()


@pytest.mark.live
def test_powerdns_server_gets_records_in_its_own_spelling(powerdns: Target) -> None:
    records = [
        ("HTTPS", "1 . alpn=h2,h3"),
        ("HTTPS", "1 . mandatory=alpn alpn=h2 no-default-alpn port=8443 ipv4hint=192.0.2.1,192.0.2.2"),
        ("SVCB", '1 example.net. ech=AAT+DQAA ipv6hint=2001:db8::1 key667="a port=1"'),
        ("TLSA", f"3 0 0 {'ab' * 100}"),
        ("SMIMEA", f"3 0 0 {'ab' * 100}"),
        ("CDNSKEY", f"257 3 13 {'abcd' * 22}"),
        ("CERT", f"PKIX 1 RSASHA256 {'abcd' * 22}"),
        ("DHCID", "abcd" * 12),
        ("LOC", "52 22 23 N 4 53 32 E -2m"),
        ("LOC", "52 22 23 N 4 53 32 E -2m 20m"),
        ("TXT", '"1 . alpn=" "a b"'),
    ]
    rrsets = [rrset(f"name{number}", *record) for number, record in enumerate(records)]
    wanted = [DesiredRRset(each.name, each.type, 60, each.rdatas) for each in rrsets]
    assert deliver_to(powerdns, *wanted, token=PowerDns.api_key).failed == {}
    assert push(powerdns, *wanted, token=PowerDns.api_key) == ()


@pytest.mark.live
def test_comments_at_powerdns_server_survive_an_empty_answer(powerdns: Target) -> None:
    url = f"{powerdns.url}/api/v1/servers/localhost/zones/example.org."
    headers = {"X-API-Key": PowerDns.api_key}
    comments = [{"content": "ask the web team", "account": "ann", "modified_at": 1_700_000_000}]
    row = {"name": "shop.example.org.", "type": "A", "changetype": "REPLACE", "comments": comments}
    push(powerdns, desired("192.0.2.1", name="shop"), token=PowerDns.api_key)
    requests.patch(url, json={"rrsets": [row]}, headers=headers, timeout=30).raise_for_status()

    for texts in ((), ("192.0.2.2",)):
        push(powerdns, desired(*texts, known=("192.0.2.1",), name="shop"), token=PowerDns.api_key)
    rrsets = requests.get(url, headers=headers, timeout=30).json()["rrsets"]
    assert [rrset["comments"] for rrset in rrsets if rrset["name"] == row["name"]] == [comments]
