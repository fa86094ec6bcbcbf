"""An error about one record concerns only that record, and "synced" means that the provider serves what we want."""

import pytest

from node.push.desired_rrsets import DesiredRRset
from node.zone.name import from_text
from node.zone.rrset import CNAME, A
from tests.support.push.memory_target import WWW, rrset
from tests.support.push.provider_account import ProviderAccount
from tests.support.push.providers import FAKES
from tests.support.push.rfc2136_client import desired

WWW_KEY = ("www.example.org", "A")
CNAME_KEY = ("www.example.org", "CNAME")
FAILOVER = desired("192.0.2.2", known=("192.0.2.1",), ttl=3600)
WITHDRAWAL = desired(known=("192.0.2.1",))


def plain(name: str, type_: str, *texts: str, ttl: int = 3600) -> DesiredRRset:
    records = rrset(name, type_, *texts)
    return DesiredRRset(records.name, records.type, ttl, records.rdatas)


def with_old_address(kind: str) -> ProviderAccount:
    account = ProviderAccount(kind)
    account.fake.put(*WWW_KEY, 3600, ["192.0.2.1"])
    return account


def with_cname(kind: str) -> ProviderAccount:
    account = ProviderAccount(kind)
    target = "old.example.net" if kind in ("cloudflare", "dynu") else "old.example.net."
    account.fake.put(*CNAME_KEY, 3600, [target])
    return account


@pytest.mark.parametrize("kind", sorted(FAKES.keys() - {"powerdns"}))
def test_type_that_the_provider_lacks_concerns_only_its_record(kind: str) -> None:
    account = with_old_address(kind)
    odd = plain("odd", "TYPE65280", r"\# 1 00")
    result = account.deliver(odd, FAILOVER)
    assert {key: error.code for key, error in result.failed.items()} == {odd.key: "type"}
    assert account.texts() == ["192.0.2.2"]


@pytest.mark.parametrize("kind", FAKES)
def test_client_offers_only_types_that_the_provider_has(kind: str) -> None:
    account = ProviderAccount(kind)
    assert set(account.create_client().types) <= account.fake.types


@pytest.mark.parametrize("kind", FAKES)
def test_ttl_is_lowered_to_the_maximum(kind: str) -> None:
    account = ProviderAccount(kind)
    record = desired("192.0.2.1", ttl=3_000_000)
    assert account.deliver(record).failed == {}
    assert account.fake.served(*WWW_KEY)[0] == min(3_000_000, account.fake.ttl_max)
    assert account.deliver(record).replaced == []


@pytest.mark.parametrize("kind", FAKES)
def test_zone_with_a_name_outside_ascii_is_found(kind: str) -> None:
    account = ProviderAccount(kind)
    account.fake.add_zone("xn--bcher-kva.example")
    record = desired("192.0.2.1", name="www.bücher.example.")
    assert account.deliver(record, zone=from_text("bücher.example")).failed == {}
    assert account.texts("www.xn--bcher-kva.example") == ["192.0.2.1"]


def test_name_that_hetzner_cannot_have_concerns_only_its_record() -> None:
    account = with_old_address("hetzner")
    odd = desired("192.0.2.1", name="a+b")
    assert list(account.deliver(odd, FAILOVER).failed) == [odd.key]
    assert account.texts() == ["192.0.2.2"]


def test_protected_name_at_hetzner_concerns_only_itself() -> None:
    account = with_old_address("hetzner")
    account.fake.put("api.example.org", "A", 3600, ["192.0.2.1"])
    account.fake.protected = {("api.example.org", "A")}
    api = desired("192.0.2.2", known=("192.0.2.1",), name="api")
    assert list(account.deliver(api, FAILOVER).failed) == [api.key]
    assert account.texts() == ["192.0.2.2"]


def test_locked_zone_at_hetzner_is_waited_for() -> None:
    account = with_old_address("hetzner")
    account.fake.locked_writes = 2
    assert account.deliver(FAILOVER).failed == {}


@pytest.mark.parametrize("kind", ["cloudflare", "digitalocean", "dynu"])
def test_address_is_replaced_in_place(kind: str) -> None:
    account = with_old_address(kind)
    account.fake.records_max = 1
    (before,) = account.fake.records_of(*WWW_KEY)
    assert account.deliver(FAILOVER).failed == {}
    assert account.fake.records_of(*WWW_KEY) == [before._replace(text="192.0.2.2")]


@pytest.mark.parametrize("error_form", ["status", "exception", "flat"])
def test_full_account_at_dynu_refuses_only_the_further_address(error_form: str) -> None:
    account = with_old_address("dynu")
    account.fake.error_form = error_form
    account.fake.records_max = 2
    account.fake.put("shop.example.org", "A", 3600, ["192.0.2.1"])
    shop = desired("192.0.2.2", "192.0.2.3", known=("192.0.2.1",), name="shop")
    result = account.deliver(shop, FAILOVER)
    assert list(result.failed) == [shop.key]
    assert "too many records" in str(result.failed[shop.key])
    assert account.texts("shop.example.org") == ["192.0.2.2"]
    assert account.texts() == ["192.0.2.2"]


@pytest.mark.parametrize("name", ["www", "@"])
@pytest.mark.parametrize("raises_low_ttl", [False, True])
@pytest.mark.parametrize("ttl_min", [30, 90, 120])
def test_minimum_ttl_of_dynu_is_learned(ttl_min: int, raises_low_ttl: bool, name: str) -> None:
    account = ProviderAccount("dynu")
    account.fake.ttl_min = ttl_min
    account.fake.raises_low_ttl = raises_low_ttl
    account.fake.set_apex("192.0.2.1")
    client = account.create_client()
    record = desired("192.0.2.2", known=("192.0.2.1",), name=name)
    assert account.deliver(record, client=client).failed == {}
    host = "example.org" if name == "@" else "www.example.org"
    assert account.fake.served(host, "A") == (ttl_min, ["192.0.2.2"])
    assert account.deliver(record, client=client).replaced == []


def test_own_address_of_a_domain_at_dynu_leaves_and_returns() -> None:
    account = ProviderAccount("dynu")
    account.fake.set_apex("192.0.2.1", has_wildcard=True)
    account.fake.domains["example.org"]["dnssec"] = True
    both = desired("192.0.2.1", "192.0.2.2", name="@", ttl=90)
    account.deliver(both)
    settings = dict(account.fake.domains["example.org"])

    account.deliver(desired("192.0.2.2", known=("192.0.2.1",), name="@", ttl=90))
    assert account.texts("example.org") == ["192.0.2.2"]
    account.deliver(both)
    assert account.texts("example.org") == ["192.0.2.1", "192.0.2.2"]
    assert account.fake.domains["example.org"] == settings


def test_own_address_of_a_domain_at_dynu_returns_in_a_failover() -> None:
    """If it took the place of a record, the wildcard would stay off, and a full account would refuse that record."""
    account = ProviderAccount("dynu")
    account.fake.records_max = 1
    account.fake.set_apex("192.0.2.1", has_wildcard=True)
    both = ("192.0.2.1", "192.0.2.2")
    for texts in (both, both[1:], both[:1], both):
        assert account.deliver(desired(*texts, known=both, name="@", ttl=90)).failed == {}
        assert account.texts("example.org") == list(texts)
    assert account.texts("any.example.org") == ["192.0.2.1"]


@pytest.mark.parametrize("kind", FAKES)
def test_cname_in_the_way_is_reported(kind: str) -> None:
    account = with_cname(kind)
    (error,) = account.deliver(FAILOVER).failed.values()
    assert error.code == "cname"
    assert account.fake.writes == 0


@pytest.mark.parametrize("other_count", [0, 5], ids=["one name", "whole zone"])
@pytest.mark.parametrize("kind", FAKES)
def test_cname_in_the_way_is_removed_if_we_own_the_name(kind: str, other_count: int) -> None:
    account = with_cname(kind)
    absent = [desired(name=f"gone{number}") for number in range(other_count)]
    assert account.deliver(*absent, FAILOVER, own="name").failed == {}
    assert account.fake.rrsets == {WWW_KEY: (3600, ["192.0.2.2"])}


@pytest.mark.parametrize("kind", FAKES)
def test_cname_stays_if_its_successor_is_refused(kind: str) -> None:
    account = with_cname(kind)
    account.fake.refused_word = "192.0.2.2"
    assert (WWW, A) in account.deliver(FAILOVER, own="name").failed
    assert [text.rstrip(".") for text in account.texts(*CNAME_KEY)] == ["old.example.net"]


@pytest.mark.parametrize("kind", FAKES)
def test_cname_replaces_our_addresses_of_both_families(kind: str) -> None:
    account = with_old_address(kind)
    account.fake.put("www.example.org", "AAAA", 3600, ["2001:db8::1"])
    six = rrset("www", "AAAA", "2001:db8::1")
    rrsets = (
        WITHDRAWAL,
        plain("www", "CNAME", "new.example.net."),
        DesiredRRset(WWW, six.type, 0, (), six.rdatas),
    )
    assert account.deliver(*rrsets).failed == {}
    assert list(account.fake.rrsets) == [CNAME_KEY]
    assert account.deliver(*rrsets).replaced == []


@pytest.mark.parametrize("is_proxied", [False, True])
def test_proxy_of_cloudflare_survives_an_empty_answer(is_proxied: bool) -> None:
    """Each delivery has a new client, as if another node made it."""
    account = with_old_address("cloudflare")
    account.fake.proxied = {"www.example.org"} if is_proxied else set()
    account.deliver(WITHDRAWAL)
    assert account.texts() == []
    account.deliver(desired("192.0.2.9", name="shop"), FAILOVER)
    assert account.fake.proxied == ({"www.example.org"} if is_proxied else set())
    assert set(account.fake.rrsets) == {WWW_KEY, ("shop.example.org", "A")}


@pytest.mark.parametrize("other", [("A", "192.0.2.2"), ("AAAA", "2001:db8::2")], ids=str)
def test_name_stays_proxied_without_its_only_proxied_record(other: tuple[str, str]) -> None:
    """Cloudflare hides all addresses of a name as long as one of them is proxied."""
    account = with_old_address("cloudflare")
    account.fake.proxied = {"www.example.org"}
    type_, text = other
    record = {"name": "www", "type": type_, "content": text, "ttl": 3600, "proxied": False}
    account.fake.answer("POST", "/zones/zone1/dns_records", {}, record)
    assert account.deliver(WITHDRAWAL).failed == {}
    assert account.fake.rrsets == {("www.example.org", type_): (1, [text])}
    assert account.fake.proxied == {"www.example.org"}


def test_addresses_take_over_the_proxy_of_a_cname_at_cloudflare() -> None:
    account = with_cname("cloudflare")
    account.fake.proxied = {"www.example.org"}
    account.deliver(FAILOVER, plain("www", "AAAA", "2001:db8::2"), own="name")
    assert {ttl for ttl, _ in account.fake.rrsets.values()} == {1}
    assert account.fake.proxied == {"www.example.org"}


def test_target_without_a_final_dot_is_absolute_at_route53() -> None:
    account = ProviderAccount("route53")
    account.fake.put(*CNAME_KEY, 3600, ["old.example.net"])
    assert account.deliver(plain("www", "CNAME", "old.example.net.")).replaced == []
    assert account.deliver(plain("www", "CNAME", "new.example.net.")).failed == {}
    assert account.texts(*CNAME_KEY) == ["new.example.net."]


def test_escapes_are_octal_at_route53() -> None:
    account = ProviderAccount("route53")
    record = plain(r"a\032b", "TXT", r'"5 \226\130\172 \\226"')
    assert account.deliver(record).failed == {}
    assert account.fake.rrsets == {(r"a\040b.example.org", "TXT"): (3600, [r'"5 \342\202\254 \\226"'])}
    assert account.deliver(record).replaced == []


def test_cname_beside_other_records_is_no_race_at_route53() -> None:
    account = ProviderAccount("route53")
    account.fake.put("www.example.org", "TXT", 3600, ['"text"'])
    result = account.deliver(plain("www", "CNAME", "example.net."))
    assert result.failed[WWW, CNAME].code == "rejected"


def test_long_texts_are_spread_over_requests_at_route53() -> None:
    account = ProviderAccount("route53")
    text = " ".join([f'"{"x" * 250}"'] * 4)
    assert account.deliver(*(plain(f"text{number}", "TXT", text) for number in range(50))).failed == {}
    assert [request.status for request in account.fake.log if request.method == "POST"] == [200, 200]


@pytest.mark.parametrize("other_count", [0, 5], ids=["one name", "whole zone"])
@pytest.mark.parametrize("is_old_server", [False, True])
@pytest.mark.parametrize("change", [FAILOVER, WITHDRAWAL], ids=["failover", "withdrawal"])
def test_disabled_records_stay_at_powerdns(change: DesiredRRset, is_old_server: bool, other_count: int) -> None:
    account = with_old_address("powerdns")
    account.fake.filter_hides_disabled = is_old_server
    account.fake.disabled[WWW_KEY] = (3600, ["198.51.100.7"])
    absent = [desired(name=f"gone{number}") for number in range(other_count)]
    assert account.deliver(*absent, change, own="name").failed == {}
    assert account.fake.disabled == {WWW_KEY: (3600, ["198.51.100.7"])}


def test_disabled_record_is_enabled_if_we_publish_it() -> None:
    account = with_old_address("powerdns")
    account.fake.disabled[WWW_KEY] = (3600, ["192.0.2.2"])
    assert account.deliver(FAILOVER).failed == {}
    assert account.texts() == ["192.0.2.2"]


def test_failover_is_sent_before_new_records() -> None:
    account = with_old_address("gandi")
    account.deliver(*(desired("192.0.2.9", name=f"a{number}") for number in range(3)), FAILOVER)
    assert account.fake.history[0] == {WWW_KEY: (3600, ["192.0.2.2"])}
