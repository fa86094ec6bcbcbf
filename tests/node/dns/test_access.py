"""allow_update and allow_transfer, and the messages of refusals."""

import time
from ipaddress import ip_network

import dns.message
import dns.query
import dns.rcode
import dns.update
import pytest

from node.dns.access import Access
from node.dns.query_types import Propose, QueryClient, RespondSettings, Send, Stream, View
from node.dns.respond import respond
from node.zone.grant import grant_from_text
from node.zone.name import from_text
from tests.support.dns.log import KEYS
from tests.support.dns.tsig import dnspython_key
from tests.support.dns.zones import zones

ZONES = zones({"example.": "www A 192.0.2.1\n"})
GRANTS = {from_text(name): (grant_from_text("**.example"),) for name in ("all", "acme")}
INSIDE = QueryClient("10.1.2.3", "tcp")
OUTSIDE = QueryClient("192.0.2.9", "tcp")


def view(access: Access) -> View:
    return View(ZONES, ready=True, node="ns1", settings=RespondSettings(keys=KEYS, access=access))


def signed(message: dns.message.Message, key: str) -> bytes:
    message.use_tsig(dnspython_key(KEYS[from_text(key)]))
    return message.to_wire()


def update(key: str) -> bytes:
    message = dns.update.UpdateMessage("example.")
    message.add("new", 60, "A", "192.0.2.7")
    return signed(message, key)


def reason(outcome: object) -> str:
    """Return the text of the extended error, which is logged too."""
    assert isinstance(outcome, Send)
    answer = dns.message.from_wire(outcome.packet, keyring=False, ignore_trailing=True)
    assert answer.rcode() == dns.rcode.REFUSED
    if answer.options:
        assert outcome.note == answer.options[0].text
    return outcome.note


@pytest.mark.parametrize(
    ("access", "key", "client", "expected"),
    [
        (Access(GRANTS), "all", OUTSIDE, None),
        (Access(GRANTS), "none", OUTSIDE, "the key none has no grant"),
        (Access(GRANTS, frozenset({from_text("all")})), "all", OUTSIDE, None),
        (
            Access(GRANTS, frozenset({from_text("all")})),
            "acme",
            OUTSIDE,
            "allow_update does not list the key acme",
        ),
        (Access(GRANTS, None, (ip_network("10.0.0.0/8"),)), "acme", INSIDE, None),
        (
            Access(GRANTS, None, (ip_network("10.0.0.0/8"),)),
            "acme",
            OUTSIDE,
            "allow_update does not list the address 192.0.2.9",
        ),
        (Access(GRANTS, frozenset(), ()), "all", INSIDE, "allow_update does not list the address 10.1.2.3"),
    ],
)
def test_update_requires_allowed_key_and_address(
    access: Access, key: str, client: QueryClient, expected: str | None
) -> None:
    outcome = respond(update(key), client, view(access), 0, int(time.time()))
    if expected is None:
        assert isinstance(outcome, Propose)
    else:
        assert reason(outcome) == expected


@pytest.mark.parametrize(
    ("key", "client", "expected"),
    [
        (None, INSIDE, None),
        ("xfr", OUTSIDE, None),
        (None, OUTSIDE, "allow_transfer does not list the address 192.0.2.9"),
        ("all", OUTSIDE, "allow_transfer lists neither the key all nor the address 192.0.2.9"),
    ],
)
def test_transfer_requires_allowed_key_or_address(
    key: str | None, client: QueryClient, expected: str | None
) -> None:
    access = Access(transfer_keys=frozenset({from_text("xfr")}), transfer_networks=(ip_network("10.0.0.0/8"),))
    message = dns.message.make_query("example.", "AXFR", use_edns=0)
    packet = message.to_wire() if key is None else signed(message, key)
    outcome = respond(packet, client, view(access), 0, int(time.time()))
    if expected is None:
        assert isinstance(outcome, Stream)
    else:
        assert reason(outcome) == expected


def test_two_asterisks_match_any_number_of_labels():
    grant = grant_from_text("_acme-challenge.**.example.com TXT")
    names = ("", "www.", "a.b.")
    assert [grant.covers(from_text(f"_acme-challenge.{each}example.com"), 16) for each in names] == [True] * 3
    others = ("example.com", "www.example.com", "_acme-challenge.example.org", "x._acme-challenge.example.com")
    assert [grant.covers(from_text(each), 16) for each in others] == [False] * 4
    with pytest.raises(ValueError, match="more than one label"):
        grant_from_text("**.a.**.example.com")


@pytest.mark.parametrize(
    ("pattern", "is_reached"),
    [
        ("home.lan.example.com", True),
        ("lan.example.com", True),
        ("*.example.com", True),
        ("www.*.example.com", True),
        ("www.**", True),
        ("home", False),
        ("*.com", False),
        ("example.com", False),
        ("**.wan.example.com", False),
    ],
)
def test_pattern_reaches_the_zones_in_which_it_matches_a_name(pattern, is_reached):
    assert grant_from_text(pattern).reaches(from_text("lan.example.com")) == is_reached
