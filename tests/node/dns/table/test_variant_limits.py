"""Limits on the time and memory for answers by class or weight."""

import pytest

from node.dns.table import variant_limits, writer
from node.dns.table.variant_limits import VariantLimits, VariantsRefused
from node.health.service import make_alias
from node.state.model.command import DeleteService, PutService
from node.util.faults import faults
from node.zone.name import from_text
from tests.node.state.conftest import ZONE
from tests.support.dns.classes import FRA, OFFICE, OTHER, Server, by_weight, put, question
from tests.support.state.classes import SIGN, for_class

pytestmark = pytest.mark.usefixtures("reader")

ALIASES = [f"a{number}" for number in range(5)]
LABELS = ["www", "cname", *ALIASES]


def with_aliases() -> Server:
    aliases = [PutService(make_alias(from_text(label, ZONE), ZONE, "www.example.org", 60)) for label in ALIASES]
    return Server(by_weight("www", "sticky"), put("cname", "CNAME", "www"), *aliases, SIGN)


def prepared(server: Server) -> list[str]:
    return [label for label in LABELS if server.table.answer(question(label))]


def full_zones() -> list[str]:
    return [fault.subject for fault in faults.present() if fault.code == "table_lacks_variants"]


def test_failed_endpoint_is_gone_before_all_names_are_rendered(monkeypatch: pytest.MonkeyPatch) -> None:
    server = with_aliases()
    monkeypatch.setattr(writer, "CHANGE_STEPS_MAX", 1)
    monkeypatch.setattr(writer, "TURN_STEPS_MAX", 1)
    server.vote(FRA, up=False)
    for count in range(1, len(LABELS) + 1):
        assert count == len(prepared(server))
        assert FRA not in {server.data(label, f"11.0.{number}.1") for label in LABELS for number in range(6)}
        server.table.writer.render_deferred()
    assert not server.table.writer.has_deferred


def test_deferred_name_of_one_class_stays_hidden_from_others(monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server()
    monkeypatch.setattr(writer, "CHANGE_STEPS_MAX", 0)
    server.do(for_class("office", "intranet", "A", "10.0.0.1"))
    for forwarded in (1, 0):
        server.forwarded = 0
        assert ["10.0.0.1", "NXDOMAIN"] == [server.data("intranet", client) for client in (OFFICE, OTHER)]
        assert forwarded == server.forwarded
        server.table.writer.render_deferred()


def test_deferred_names_end_with_their_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writer, "CHANGE_STEPS_MAX", 0)
    server = with_aliases()
    assert server.table.writer.has_deferred
    server.table.writer.publish({}, None, classes=server.view.classes)
    assert not server.table.writer.has_deferred


def test_zones_take_turns() -> None:
    limits, busy, quiet = VariantLimits(), from_text("busy."), from_text("quiet.")
    limits.steps_left = 0
    for zone, label in ((busy, "a"), (busy, "b"), (busy, "c"), (quiet, "a")):
        limits.begin_name(zone, from_text(label, zone))
        with pytest.raises(VariantsRefused):
            limits.charge(1)
        limits.end_name(zone, from_text(label, zone), 0)
    assert [busy, quiet, busy, busy] == [limits.take_deferred()[0] for _ in range(4)]


def test_zone_has_limited_memory_for_variants(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(variant_limits, "ZONE_BYTES_MAX", 12_000)
    server = with_aliases()
    assert 0 < len(prepared(server)) < len(LABELS)
    assert ["example.org"] == full_zones()
    assert 1 == len({server.data(label, OTHER) for label in LABELS})
    for label in ALIASES[1:]:
        server.do(DeleteService(from_text(label, ZONE)))
    server.table.writer.render_deferred()
    server.forwarded = 0
    assert 1 == len({server.data(label, OTHER) for label in ("www", "cname", ALIASES[0])})
    assert ([], 0) == (full_zones(), server.forwarded)
