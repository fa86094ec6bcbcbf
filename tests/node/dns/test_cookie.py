"""DNS cookies (RFC 7873, RFC 9018)."""

import dns.edns
import dns.message
import dns.rcode
import pytest

from node.dns.cookie import COOKIE, RollingSecrets, is_valid_cookie, renew_cookie, siphash
from node.dns.query import parse
from node.dns.query_types import QueryClient, RespondSettings, Send
from node.dns.respond import respond
from tests.support.dns.zones import query, view, zones

SECRET = bytes.fromhex("e5e973e5a6b2a43f48e7dc849e37bfcf")
CLIENT = bytes.fromhex("2464c4abcf10c957")
NOW_S = 1_559_731_985


@pytest.mark.parametrize(
    ("secret", "address", "client", "now_s", "server"),
    [
        (
            "e5e973e5a6b2a43f48e7dc849e37bfcf",
            "198.51.100.100",
            "2464c4abcf10c957",
            1559731985,
            "010000005cf79f111f8130c3eee29480",
        ),
        (
            "e5e973e5a6b2a43f48e7dc849e37bfcf",
            "198.51.100.100",
            "2464c4abcf10c957",
            1559734385,
            "010000005cf7a871d4a564a1442aca77",
        ),
        (
            "dd3bdf9344b678b185a6f5cb60fca715",
            "2001:db8:220:1:59de:d0f4:8769:82b8",
            "22681ab97d52c298",
            1559741817,
            "010000005cf7c57926556bd0934c72f8",
        ),
        (
            "445536bcd2513298075a5d379663c962",
            "2001:db8:220:1:59de:d0f4:8769:82b8",
            "22681ab97d52c298",
            1559741961,
            "010000005cf7c609a6bb79d16625507a",
        ),
    ],
)
def test_cookie_test_vectors(secret: str, address: str, client: str, now_s: int, server: str) -> None:
    """RFC 9018 appendix A."""
    cookie = renew_cookie(bytes.fromhex(client), address, (bytes.fromhex(secret),), now_s)
    assert cookie.hex() == client + server
    assert is_valid_cookie(cookie, address, (bytes.fromhex(secret),), now_s)


def test_reserved_bytes_are_hashed() -> None:
    """RFC 9018 appendix A.3."""
    cookie = bytes.fromhex("fc93fc62807ddb8601abcdef5cf78f71a314227b6679ebf5")
    assert is_valid_cookie(cookie, "203.0.113.203", (SECRET,), 1_559_727_985)


def test_siphash_test_vector() -> None:
    """Appendix A of the SipHash paper."""
    assert siphash(bytes(range(16)), bytes(range(15)))[::-1].hex() == "a129ca6149be45e5"


@pytest.mark.parametrize(
    ("age_s", "is_valid", "is_unchanged"),
    [
        (0, True, True),
        (1800, True, True),
        (1801, True, False),
        (3600, True, False),
        (3601, False, False),
        (-300, True, True),
        (-301, False, False),
    ],
)
def test_cookie_lifetime(age_s: int, is_valid: bool, is_unchanged: bool) -> None:
    """RFC 9018 section 4.3: valid for an hour, renewed after half an hour."""
    cookie = renew_cookie(CLIENT, "192.0.2.1", (SECRET,), NOW_S)
    assert is_valid_cookie(cookie, "192.0.2.1", (SECRET,), NOW_S + age_s) == is_valid
    assert (cookie == renew_cookie(cookie, "192.0.2.1", (SECRET,), NOW_S + age_s)) == is_unchanged


def test_cookie_is_bound_to_client_and_secret() -> None:
    """A secret that is being replaced is still valid."""
    cookie = renew_cookie(CLIENT, "192.0.2.1", (SECRET,), NOW_S)
    other = bytes(16)
    assert not is_valid_cookie(cookie, "192.0.2.2", (SECRET,), NOW_S)
    assert not is_valid_cookie(bytes(8) + cookie[8:], "192.0.2.1", (SECRET,), NOW_S)
    assert not is_valid_cookie(cookie, "192.0.2.1", (other,), NOW_S)
    assert is_valid_cookie(cookie, "192.0.2.1", (other, SECRET), NOW_S)
    assert renew_cookie(cookie, "192.0.2.1", (other, SECRET), NOW_S) != cookie


ZONES = zones({"example.": "www A 192.0.2.1\n"})
OPTIONAL = view(ZONES, RespondSettings(cookie_secrets=(SECRET,)))
REQUIRED = view(ZONES, RespondSettings(cookie_secrets=(SECRET,), require_cookies=True))
CLIENT_UDP = QueryClient("192.0.2.1", "udp")


def ask(
    option: bytes | None, view_: object = OPTIONAL, client: QueryClient = CLIENT_UDP
) -> tuple[dns.rcode.Rcode, bytes | None, bool]:
    """Query with a cookie option; return rcode, the cookie of the response, and whether the client is trusted."""
    options = [] if option is None else [dns.edns.GenericOption(COOKIE, option)]
    outcome = respond(query("www.example. A", use_edns=0, options=options), client, view_, 0, NOW_S)  # type: ignore[arg-type]
    assert isinstance(outcome, Send)
    back = [
        option.to_wire() for option in dns.message.from_wire(outcome.packet).options if option.otype == COOKIE
    ]
    return dns.message.from_wire(outcome.packet).rcode(), back[0] if back else None, outcome.is_trusted


def test_client_with_valid_cookie_is_trusted() -> None:
    """RFC 7873 sections 5.2.3 and 5.2.5."""
    rcode, cookie, is_trusted = ask(CLIENT)
    assert rcode == dns.rcode.NOERROR
    assert is_trusted is False
    assert cookie is not None
    assert ask(cookie) == (dns.rcode.NOERROR, cookie, True)


def test_no_cookie_without_option_or_secret() -> None:
    assert ask(None) == (dns.rcode.NOERROR, None, False)
    assert ask(CLIENT, view(ZONES)) == (dns.rcode.NOERROR, None, False)


@pytest.mark.parametrize("length", [0, 7, 9, 15, 41])
def test_cookie_of_invalid_length_gets_formerr(length: int) -> None:
    """RFC 7873 section 5.2.2."""
    assert ask(b"c" * length) == (dns.rcode.FORMERR, None, False)


def test_invalid_cookie_gets_badcookie_over_udp() -> None:
    """RFC 7873 section 5.2.3. TCP proves the client's address."""
    rcode, cookie, _ = ask(CLIENT + bytes(16), REQUIRED)
    assert rcode == dns.rcode.BADCOOKIE
    assert cookie is not None
    assert ask(cookie, REQUIRED) == (dns.rcode.NOERROR, cookie, True)
    assert ask(CLIENT, REQUIRED, QueryClient("192.0.2.1", "tcp"))[0] == dns.rcode.NOERROR
    assert ask(None, REQUIRED)[0] == dns.rcode.NOERROR


def test_cookie_query_without_question() -> None:
    """RFC 7873 section 5.4. It gets FORMERR if cookies are off."""
    message = dns.message.Message(id=5)
    message.use_edns(0, options=[dns.edns.GenericOption(COOKIE, CLIENT)])
    for view_, rcode in ((OPTIONAL, dns.rcode.NOERROR), (view(ZONES), dns.rcode.FORMERR)):
        outcome = respond(message.to_wire(), CLIENT_UDP, view_, 0, NOW_S)
        assert isinstance(outcome, Send)
        answer = dns.message.from_wire(outcome.packet)
        assert answer.rcode() == rcode
        assert answer.question == []
    parsed = parse(message.to_wire())
    assert parsed is not None
    assert parsed.fault is None


def test_secrets_overlap_at_midnight() -> None:
    """Clocks of the nodes may differ."""
    rolling = RollingSecrets(b"m" * 32)
    other = RollingSecrets(b"o" * 32)
    midnight = 20_000 * 86_400
    for made_at, seen_at in ((midnight - 60, midnight + 60), (midnight + 60, midnight - 60)):
        cookie = renew_cookie(b"clientco", "192.0.2.1", rolling.at(made_at), made_at)
        assert is_valid_cookie(cookie, "192.0.2.1", rolling.at(seen_at), seen_at)
        assert not is_valid_cookie(cookie, "192.0.2.1", other.at(seen_at), seen_at)
    assert rolling.at(midnight) is rolling.at(midnight + 86_399)
    assert rolling.at(midnight)[0] != rolling.at(midnight + 86_400)[0]
