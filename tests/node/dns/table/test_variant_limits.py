"""Limits on the time and memory for answers by class or weight."""

from unittest import mock

import pytest
from msgspec.structs import replace

from node.dns.table import variant_limits, writer
from node.dns.table.class_nodes import render_classes
from node.dns.table.render import Renderer
from node.dns.table.variant_limits import VariantLimits, VariantsRefused
from node.state.apply.classes import CLASS
from node.state.model.class_types import ClientClass
from node.state.model.command import BatchCommand, PutService
from node.util.faults import faults
from node.zone.name import from_text
from node.zone.rrset import ANY, CNAME, RRSIG, A
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.classes import EU, FRA, NYC, OFFICE, OTHER, Server, by_site, by_weight, put, question
from tests.support.dns.zones import zone
from tests.support.state.classes import SIGN, for_class
from tests.support.state.hosts import put_alias, record, unchecked
from tests.support.state.machine import ZONE

pytestmark = pytest.mark.usefixtures("reader")

ALIASES = [f"a{number}" for number in range(5)]
LABELS = ["www", "cname", *ALIASES]


def with_aliases() -> Server:
    aliases = [put_alias(from_text(label, ZONE), ZONE, "www.example.org") for label in ALIASES]
    return Server(by_weight("www", "sticky"), put("cname", "CNAME", "www"), *aliases, SIGN)


def prepared(server: Server) -> list[str]:
    return [label for label in LABELS if server.table.answer(question(label))]


def full_zones() -> list[str]:
    return [
        fault.subject
        for fault in faults.present()
        if fault.code == "answers_slow" and "by class or weight" in fault.text
    ]


def test_failed_endpoint_is_gone_before_all_names_are_rendered(monkeypatch: pytest.MonkeyPatch) -> None:
    server = with_aliases()
    monkeypatch.setattr(writer, "CHANGE_STEPS_MAX", 1)
    monkeypatch.setattr(writer, "TURN_STEPS_MAX", 1)
    server.vote(FRA, up=False)
    for count in range(1, len(LABELS) + 1):
        assert len(prepared(server)) == count
        assert FRA not in {server.data(label, f"11.0.{number}.1") for label in LABELS for number in range(6)}
        server.table.writer.render_deferred()
    assert not server.table.writer.has_deferred


def test_variants_with_many_addresses_take_more_of_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each variant has one server of the weighted pool, and all the other addresses."""
    monkeypatch.setattr(writer, "CHANGE_STEPS_MAX", 16_000)

    def count_prepared(others: int) -> int:
        addresses = [f"192.0.3.{last}" for last in range(others)]
        server = Server(
            by_weight("pool", "weighted"), unchecked("app.example.org", "pool.example.org", *addresses)
        )
        aliases = (put_alias(from_text(label, ZONE), ZONE, "app.example.org") for label in ALIASES)
        server.do(BatchCommand(tuple(aliases)))
        return sum(bool(server.table.answer(question(label))) for label in ALIASES)

    assert count_prepared(60) < count_prepared(1)


def test_deferred_name_of_one_class_stays_hidden_from_others(monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server()
    monkeypatch.setattr(writer, "CHANGE_STEPS_MAX", 0)
    server.do(for_class("office", "intranet", "A", "10.0.0.1"))
    for forwarded in (1, 0):
        server.forwarded = 0
        assert [server.data("intranet", client) for client in (OFFICE, OTHER)] == ["10.0.0.1", "NXDOMAIN"]
        assert server.forwarded == forwarded
        server.table.writer.render_deferred()


def test_deferred_names_end_with_their_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writer, "CHANGE_STEPS_MAX", 0)
    server = with_aliases()
    assert server.table.writer.has_deferred
    server.table.writer.publish({}, None, classes=server.view.classes)
    assert not server.table.writer.has_deferred


def test_zones_take_turns() -> None:
    limits = VariantLimits()
    busy = from_text("busy.")
    quiet = from_text("quiet.")
    limits.steps_left = 0
    for apex, label in ((busy, "a"), (busy, "b"), (busy, "c"), (quiet, "a")):
        limits.begin_name(apex, from_text(label, apex))
        with pytest.raises(VariantsRefused):
            limits.charge(1)
        limits.end_name(apex, from_text(label, apex), 0)
    assert [limits.take_deferred()[0] for _ in range(4)] == [busy, quiet, busy, busy]


def test_zone_has_limited_memory_for_variants(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(variant_limits, "ZONE_BYTES_MAX", 12_000)
    server = with_aliases()
    assert 0 < len(prepared(server)) < len(LABELS)
    assert full_zones() == ["example.org"]
    assert len({server.data(label, OTHER) for label in LABELS}) == 1
    for label in ALIASES[1:]:
        server.do(record(f"{label}.example.org", "ALIAS"))
    server.table.writer.render_deferred()
    server.forwarded = 0
    assert len({server.data(label, OTHER) for label in ("www", "cname", ALIASES[0])}) == 1
    assert full_zones() == []
    assert server.forwarded == 0


def with_cnames(monkeypatch: pytest.MonkeyPatch, service: PutService, labels: list[str]) -> Server:
    monkeypatch.setattr(variant_limits, "TARGET_STEPS_MAX", 4_000)
    sites = CLASS.put(ClientClass("eu", sites=("fra", "nyc")))
    return Server(sites, service, *(put(label, "CNAME", "www") for label in labels))


def render_all(server: Server) -> None:
    while server.table.writer.has_deferred:
        server.table.writer.render_deferred()


@pytest.mark.parametrize("service", [by_site("nearest"), by_weight("www", "sticky")], ids=["class", "weight"])
@pytest.mark.parametrize("change_steps", [0, variant_limits.CHANGE_STEPS_MAX])
def test_work_does_not_grow_with_cnames_to_one_service(
    monkeypatch: pytest.MonkeyPatch, service: PutService, change_steps: int
) -> None:
    monkeypatch.setattr(writer, "CHANGE_STEPS_MAX", change_steps)
    renderings = []
    for count in (10, 40):
        labels = [f"c{number}" for number in range(count)]
        with mock.patch.object(Renderer, "any_node", autospec=True, side_effect=Renderer.any_node) as any_node:
            server = with_cnames(monkeypatch, service, labels)
            render_all(server)
            server.vote(FRA, up=False)
            render_all(server)
        renderings.append(any_node.call_count)
        assert FRA not in {server.data(label, EU) for label in labels}
        assert 0 < server.forwarded < count
        assert full_zones() == ["www.example.org"]
    assert renderings[0] == renderings[1]


def test_refused_cnames_are_prepared_when_their_target_stops_varying(monkeypatch: pytest.MonkeyPatch) -> None:
    labels = [f"c{number}" for number in range(20)]
    server = with_cnames(monkeypatch, by_site("nearest"), labels)
    monkeypatch.setattr(writer, "TURN_STEPS_MAX", 1)
    server.do(by_site("none"))
    server.table.writer.render_deferred()
    assert server.table.writer.has_deferred
    render_all(server)
    assert all(NYC in server.data(label, EU) for label in labels)
    assert full_zones() == []
    assert server.forwarded == 0


def test_warning_about_cnames_ends_with_their_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    server = with_cnames(monkeypatch, by_site("nearest"), [f"c{number}" for number in range(20)])
    assert full_zones() == ["www.example.org"]
    server.table.writer.publish({}, None, classes=server.view.classes)
    assert full_zones() == []


@pytest.mark.parametrize("apex_text", ["other.test.", "org."], ids=["beside", "above"])
def test_cnames_of_another_zone_do_not_depend_on_a_service(
    monkeypatch: pytest.MonkeyPatch, apex_text: str
) -> None:
    server = with_cnames(monkeypatch, by_site("nearest"), [f"c{number}" for number in range(20)])
    other = zone(apex_text, "".join(f"c{number} CNAME www.example.org.\n" for number in range(20)))
    server.cluster.state = replace(server.cluster.state, zones=server.view.zones.set(other.name, other))
    server.do(None)
    with mock.patch.object(writer, "render_classes", side_effect=render_classes) as render:
        server.vote(FRA, up=False)
    assert {call.args[4].name for call in render.call_args_list} == {ZONE}
    for number in range(20):
        response = server.ask(packet(from_text(f"c{number}", other.name), A), EU)
        assert [str(rrset[0]) for rrset in response.answer] == ["www.example.org."]
    assert server.forwarded == 0
    assert server.view.classes.differing(server.view.zones, from_text("c0", other.name), A) == set()


def test_signed_cname_to_another_zone_is_prepared_for_every_type() -> None:
    server = Server(put("out", "CNAME", "host.other.test."), SIGN)
    for type_ in (A, CNAME, ANY):
        for dnssec, types in ((False, [CNAME]), (True, [CNAME, RRSIG])):
            response = server.ask(question("out", type_, dnssec=dnssec), OTHER)
            assert [rrset.rdtype for rrset in response.answer] == types
    assert server.forwarded == 0


def test_cname_is_followed_only_while_no_zone_below_has_its_target() -> None:
    parent = zone("example.", "alias CNAME www.sub\nwww.sub A 192.0.2.7\n")
    child = zone("sub.example.", "www A 192.0.2.8\n")
    alone = {parent.name: parent}
    both = {parent.name: parent, child.name: child}
    table = AnswerTable({})
    for zones, record_count in ((alone, 2), (both, 1), (alone, 2)):
        table.writer.publish(zones, None)
        response = table.answer(packet(from_text("alias.example."), A))
        assert response
        assert int.from_bytes(response[6:8]) == record_count
