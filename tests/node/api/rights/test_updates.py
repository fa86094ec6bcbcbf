"""Tries each cell of ``updates.txt`` with a signed message, alone and beside other changes."""

import time

import dns.message
import dns.rcode
import dns.update
import pytest

from node.dns.access import Access
from node.dns.query_types import Propose, QueryClient, RespondSettings, Send, View
from node.dns.respond import respond
from node.dns.tsig import SharedKey
from node.zone.grant import grant_from_text
from node.zone.name import from_text
from node.zone.rrset import TXT
from tests.support.api.rights import first_state, read_table, record_text, state_after
from tests.support.dns.tsig import dnspython_key

TABLE = read_table("updates.txt")
GRANTS = {
    "zone": ("**.example.org",),
    "lab": ("**.lab.example.org A AAAA",),
    "name": ("*.lab.example.org",),
    "acme": ("_acme-challenge.**.example.org TXT",),
    "keys": ("example.org DNSKEY CDS CDNSKEY",),
    "child": ("**.child.example.org",),
    "text": ("**.child.example.org TXT",),
    "none": (),
}
STEP_GRANT = "step.** TXT"
"""Permits the change beside that of a row."""


def mark_of(key_name: str, zone: str, changes: list[str], grants: tuple[str, ...]) -> str:
    """Send an update, and return ``x`` if it has changed the zone, or ``.`` if it is refused."""
    message = dns.update.UpdateMessage(f"{zone}.")
    for verb, name, type_ in map(str.split, changes):
        if verb == "add":
            message.add(f"{name}.", 60, type_, record_text(type_, 2))
        elif verb == "remove":
            message.delete(f"{name}.", type_, record_text(type_, 1))
        else:
            message.delete(f"{name}.", *([] if type_ == "ANY" else [type_]))
    key = SharedKey(from_text(key_name), from_text("hmac-sha256"), bytes(32))
    message.use_tsig(dnspython_key(key))

    before = first_state()
    access = Access({key.name: tuple(map(grant_from_text, grants))})
    view = View(
        before.zones, ready=True, node="ns1", settings=RespondSettings(keys={key.name: key}, access=access)
    )
    outcome = respond(message.to_wire(), QueryClient("192.0.2.9", "tcp"), view, 0, int(time.time()))
    if isinstance(outcome, Send):
        assert dns.message.from_wire(outcome.packet, keyring=False).rcode() == dns.rcode.REFUSED
        return "."
    assert isinstance(outcome, Propose)
    apex = from_text(zone)
    after = state_after(before, outcome.command).zones[apex]
    assert after.serial != before.zones[apex].serial
    assert (len(changes) > 1) == (after.get(from_text("step", apex), TXT) is not None)
    return "x"


@pytest.mark.parametrize("title", TABLE)
def test_row(title: str) -> None:
    zone, change = title.split(": ")
    assert {key: mark_of(key, zone, [change], grants) for key, grants in GRANTS.items()} == TABLE[title]

    step = f"add step.{zone} TXT"
    for changes in ([step, change], [change, step]):
        found = {key: mark_of(key, zone, changes, (*grants, STEP_GRANT)) for key, grants in GRANTS.items()}
        assert found == TABLE[title], changes
