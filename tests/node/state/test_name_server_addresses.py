"""A zone keeps the address of one of our name servers, whatever the entry."""

from typing import Any

import pytest
from msgspec.structs import replace

from node.cluster.node_records import plan_changes
from node.state import snapshot
from node.state.apply.name_server_addresses import Reach, find_reach
from node.state.apply.settings import FIRST_ZONE
from node.state.machine import apply_entry
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
    DeleteService,
    DeleteZone,
    Entry,
    Member,
    Purpose,
    PutService,
    PutZone,
    Seed,
)
from node.state.model.command_types import DeleteRRset, PutRRset
from node.state.model.settings_types import FirstZone
from node.state.name_server_index import find_servers_below
from node.state.name_servers import node_addresses, node_rrset
from node.state.state import Accepted, Applied, Refused, ZoneView
from node.state.zone_view import update_view, with_followers
from node.zone.name import Name, from_text
from node.zone.rrset import AAAA, NS, SOA, A, type_from_text
from tests.support.state.commands import SHOP, accept, refusal, restored
from tests.support.state.machine import SETTINGS, ZONE, MemoryCluster, rrset, service

NODE = "192.0.2.53"
OTHER = "198.51.100.1"
NS1 = from_text("ns1.example.org")


@pytest.fixture(name="cluster")
def _cluster() -> MemoryCluster:
    """Return a cluster whose first zone, example.org, has the name server ns1 at the address of the node."""
    cluster = MemoryCluster()
    first = PutZone(ZONE, SETTINGS, (node_rrset(NS1, "ns1", NODE),))
    accept(cluster, Seed((Member("ns1", f"{NODE}:7300"),), (first,)), FIRST_ZONE.put(FirstZone(ZONE)))
    return cluster


def change(*lines: str, zone: Name = ZONE) -> ChangeZone:
    """Return a change of records. "NAME TYPE DATA..." puts an RRset, and "NAME TYPE" deletes it."""
    changes = [
        PutRRset(rrset(name, type_, *data))
        if data
        else DeleteRRset(from_text(name, ZONE), type_from_text(type_))
        for name, type_, *data in map(str.split, lines)
    ]
    return ChangeZone(zone, tuple(changes))


def put_zone(zone: Name, *servers: str) -> PutZone:
    return PutZone(zone, replace(SETTINGS, nameservers=tuple(from_text(server, ZONE) for server in servers)))


def try_entry(cluster: MemoryCluster, command: Command, **fields: Any) -> Applied:
    return apply_entry(cluster.state, cluster.state.index + 1, Entry(command, 1_000, **fields))


def hint(cluster: MemoryCluster, command: Command) -> str:
    result = cluster.do(command).result
    assert isinstance(result, Refused)
    return result.hint


@pytest.mark.parametrize(
    ("lines", "reach"),
    [
        ([f"x A {OTHER}", "x AAAA 2001:db8::1"], Reach.IPV4),
        (["x AAAA 2001:db8::1"], Reach.ONLY_IPV6),
        (["x ALIAS ns1"], Reach.IPV4),
        (["x ALIAS host.provider.net."], Reach.IPV4),
        (["x ALIAS y", "y ALIAS z", "z AAAA 2001:db8::1"], Reach.ONLY_IPV6),
        (["x ALIAS y", "y ALIAS missing"], Reach.NONE),
        (["x CNAME ns1"], Reach.INDIRECT),
        (["x CNAME host.provider.net."], Reach.INDIRECT),
        ([f"* A {OTHER}"], Reach.INDIRECT),
        ([f"* A {OTHER}", "x TXT text"], Reach.NONE),
        ([f"x A {OTHER}", "x NS ns.provider.net."], Reach.NONE),
        (["y TXT text"], Reach.NONE),
    ],
)
def test_reach(cluster: MemoryCluster, lines: list[str], reach: Reach) -> None:
    accept(cluster, change(*lines))
    assert find_reach(cluster.state, from_text("x.example.org")) == reach


@pytest.mark.parametrize(
    "command",
    [
        change("ns1 A"),
        change("ns1 A", f"* A {NODE}"),
        change("ns1 A", f"box A {NODE}", "ns1 CNAME box"),
        change("ns1 A", "ns1 ALIAS missing"),
        change("ns1 NS ns.provider.net."),
        change("@ DNAME example.net."),
        ChangeZone(ZONE, (PutRRset(replace(rrset("ns1", "A", NODE), disabled=True)),)),
        put_zone(NS1, "ns.provider.net."),
    ],
)
def test_last_address_stays(cluster: MemoryCluster, command: Command) -> None:
    assert "the address of ns1.example.org, a name server of example.org" in refusal(cluster, command)


def test_ipv6_is_no_substitute(cluster: MemoryCluster) -> None:
    assert "the IPv4 address of ns1.example.org" in refusal(cluster, change("ns1 A", "ns1 AAAA 2001:db8::1"))


@pytest.mark.parametrize(
    "command",
    [
        change(f"ns1 A {OTHER}"),
        change("ns1 A", f"box A {NODE}", "ns1 ALIAS box"),
        BatchCommand((change("ns1 A"), PutService(service(NODE, fqdn=NS1)))),
        replace(change("ns1 A"), accept_loss=True),
        DeleteZone(ZONE),
    ],
)
def test_address_can_be_replaced_or_given_up(cluster: MemoryCluster, command: Command) -> None:
    accept(cluster, command)


def test_one_of_our_name_servers_is_enough(cluster: MemoryCluster) -> None:
    accept(cluster, change(f"ns2 A {NODE}", "@ NS ns1 ns2"), change("ns1 A"))
    assert "ns2.example.org" in refusal(cluster, change("ns2 A"))


def test_other_name_server_is_no_substitute(cluster: MemoryCluster) -> None:
    accept(cluster, change(f"a A {NODE}", f"b A {OTHER}"), put_zone(SHOP, "a", "b"))
    assert "a name server of shop.example" in refusal(cluster, change("a A"))


def test_stranger_cannot_pin_a_record(cluster: MemoryCluster) -> None:
    accept(cluster, change(f"www A {OTHER}"), put_zone(SHOP, "www"), change("www A"))


def test_address_of_a_default_name_server_makes_another_name_ours(cluster: MemoryCluster) -> None:
    accept(cluster, change(f"ns1 A {OTHER}", f"vanity A {OTHER}"), put_zone(SHOP, "vanity"))
    assert "vanity.example.org" in refusal(cluster, change("vanity A"))


def test_former_name_servers_count(cluster: MemoryCluster) -> None:
    renaming = change("ns1 A", f"dns A {NODE}", "@ NS dns")
    assert "ns1.example.org, until now a name server" in refusal(cluster, renaming)
    accept(cluster, change(f"dns A {NODE}", "@ NS dns"), change("ns1 A"))


def test_undo_takes_new_name_servers_back(cluster: MemoryCluster) -> None:
    accept(cluster, change(f"dns A {NODE}", "@ NS dns"))
    undo = Purpose("undo", cluster.state.index)
    assert isinstance(try_entry(cluster, change("dns A", "@ NS ns1"), purpose=undo).result, Accepted)
    assert isinstance(try_entry(cluster, change("dns A"), purpose=undo).result, Refused)


def test_restore_of_a_zone_is_not_refused(cluster: MemoryCluster) -> None:
    subzone = put_zone(NS1, "ns.provider.net.")
    assert isinstance(try_entry(cluster, subzone, purpose=Purpose("restore")).result, Accepted)


def test_target_at_the_end_of_a_chain_of_aliases_stays(cluster: MemoryCluster) -> None:
    accept(cluster, change("ns1 A", f"box A {NODE}", "middle ALIAS box", "ns1 ALIAS middle"))
    assert "ns1.example.org" in refusal(cluster, change("box A"))


def test_wildcard_that_answers_for_a_default_name_server_stays(cluster: MemoryCluster) -> None:
    accept(cluster, change(f"* A {NODE}"), replace(change("ns1 A"), accept_loss=True))
    assert "ns1.example.org" in refusal(cluster, change("* A"))


@pytest.mark.parametrize(
    "command",
    [
        change("_acme-challenge.a.dns TXT token"),
        change("b.dns TXT text"),
        PutService(service(NODE, fqdn=from_text("b.dns", ZONE))),
    ],
)
def test_new_name_cannot_end_the_answer_of_a_wildcard(cluster: MemoryCluster, command: Command) -> None:
    accept(cluster, change(f"* A {NODE}", "@ NS a.dns"))
    assert hint(cluster, command).startswith("first give it an address of its own")
    accept(cluster, change(f"a.dns A {NODE}"), command)


def test_new_name_elsewhere_leaves_the_wildcard_alone(cluster: MemoryCluster) -> None:
    accept(cluster, change(f"* A {NODE}", "@ NS a.dns"), change("b.other TXT text"))


def test_dname_that_answers_for_a_default_name_server_stays(cluster: MemoryCluster) -> None:
    accept(cluster, change("dns DNAME example.net.", "@ NS a.dns"))
    assert "a.dns.example.org" in refusal(cluster, change("dns DNAME"))


def test_service_without_ipv4_can_become_records(cluster: MemoryCluster) -> None:
    accept(cluster, BatchCommand((change("ns1 A"), PutService(service("2001:db8::53", fqdn=NS1)))))
    accept(cluster, DeleteService(NS1, keep_records=True))


def test_endpoint_with_the_last_ipv4_address_can_be_deleted(cluster: MemoryCluster) -> None:
    accept(cluster, BatchCommand((change("ns1 A"), PutService(service(NODE, "2001:db8::53", fqdn=NS1)))))
    applied = try_entry(cluster, PutService(service("2001:db8::53", fqdn=NS1)), allow_empty=True)
    assert isinstance(applied.result, Accepted)


def test_plan_of_a_limited_client_sees_the_zone_of_a_name_server(cluster: MemoryCluster) -> None:
    accept(cluster, put_zone(SHOP, "ns1"))
    above = from_text("org")
    cluster.state = with_followers(update_view(ZoneView(readable=frozenset((SHOP, above))), cluster.state))
    assert isinstance(try_entry(cluster, put_zone(above, "ns1"), has_small_budget=True).result, Accepted)


def test_service_stays(cluster: MemoryCluster) -> None:
    accept(cluster, BatchCommand((change("ns1 A"), PutService(service(NODE, fqdn=NS1)))))
    assert "qdns service delete ns1.example.org --keep-records && qdns" in hint(cluster, DeleteService(NS1))


def test_refusal_names_the_deletion_that_does_it_on_purpose(cluster: MemoryCluster) -> None:
    assert hint(cluster, change("ns1 A")).endswith("qdns record delete ns1.example.org A --accept-loss")


def test_refusal_first_advises_to_complete_the_file(cluster: MemoryCluster) -> None:
    assert hint(cluster, change("ns1 A")).startswith("if a file lacks the record, add it there")


def test_record_follows_its_node_to_ipv6(cluster: MemoryCluster) -> None:
    cluster.state = replace(cluster.state, members=(Member("ns1", "[2001:db8::53]:7300"),))
    ((_, command),) = plan_changes(cluster.state, node_addresses(cluster.state))
    accept(cluster, command)
    assert cluster.addresses(AAAA, NS1)


def test_comment_of_a_node_does_not_excuse_the_loss_of_ipv4(cluster: MemoryCluster) -> None:
    changes = (DeleteRRset(NS1, A), PutRRset(node_rrset(NS1, "ns1", "2001:db8::53")))
    assert "IPv4 address" in refusal(cluster, ChangeZone(ZONE, changes))


def test_limited_client_cannot_guess_the_address_of_a_node(cluster: MemoryCluster) -> None:
    accept(cluster, change(f"ns1 A {OTHER}"), put_zone(SHOP, "ns.shop.example.", "ns2.shop.example."))
    accept(cluster, change(f"ns.shop.example. A {NODE}", "ns2.shop.example. A 203.0.113.1", zone=SHOP))
    deletion = change("ns.shop.example. A", zone=SHOP)
    assert isinstance(try_entry(cluster, deletion).result, Refused)
    assert isinstance(
        try_entry(cluster, deletion, writable_zones=(SHOP,), has_small_budget=True).result, Accepted
    )


def test_limited_client_learns_no_foreign_names(cluster: MemoryCluster) -> None:
    accept(cluster, put_zone(SHOP, "ns1"), change(f"box.shop.example. A {NODE}", zone=SHOP))
    accept(cluster, change("dns ALIAS box.shop.example."), put_zone(from_text("rival.example"), "dns"))
    deletion = change("box.shop.example. A", zone=SHOP)
    result = try_entry(cluster, deletion, writable_zones=(SHOP,), has_small_budget=True).result
    assert isinstance(result, Refused)
    assert result.detail == "this would take away the address of a name server of other zones"
    assert "example" not in result.hint


def test_zone_with_the_address_is_deleted_only_on_purpose(cluster: MemoryCluster) -> None:
    accept(cluster, put_zone(SHOP, "ns1"))
    assert hint(cluster, DeleteZone(ZONE)).endswith("qdns zone delete example.org --accept-loss")
    accept(cluster, DeleteZone(ZONE, accept_loss=True))


def test_format_4_has_only_the_rule_for_zones(cluster: MemoryCluster) -> None:
    cluster.state = replace(cluster.state, format=4)
    accept(cluster, put_zone(SHOP, "ns1"))
    assert "delete the records for ns1.example.org" in hint(cluster, DeleteZone(ZONE))
    accept(cluster, change("ns1 A"), DeleteZone(ZONE))


def test_index_is_the_same_after_a_snapshot_or_a_restore(cluster: MemoryCluster) -> None:
    accept(cluster, put_zone(SHOP, "a.b.c.d.e.f.g", "b"), put_zone(SHOP, "a.b.c.d.e.f.g", "ns1"))
    accept(cluster, put_zone(from_text("gone.example"), "c"), DeleteZone(from_text("gone.example")))
    for state in (snapshot.load(snapshot.dump(cluster.state)), restored(cluster.state)):
        assert state.server_users == cluster.state.server_users
        assert state.servers_below == cluster.state.servers_below


@pytest.mark.parametrize(("name", "count"), [("@", 3), ("g", 2), ("b.c.d.e.f.g", 1), ("x.c.d.e.f.g", 0)])
def test_index_finds_the_servers_below_a_name(cluster: MemoryCluster, name: str, count: int) -> None:
    accept(cluster, put_zone(SHOP, "a.b.c.d.e.f.g", "a.y.c.d.e.f.g"))
    assert len(find_servers_below(cluster.state, from_text(name, ZONE))) == count


@pytest.mark.parametrize(
    "command", [change("www A 192.0.2.9"), change(f"ns1 A {OTHER}"), put_zone(SHOP, "ns1")]
)
def test_ordinary_write_takes_no_more_steps_with_many_zones(cluster: MemoryCluster, command: Command) -> None:
    steps = try_entry(cluster, command).steps
    accept(cluster, *(put_zone(from_text(f"{n}.example"), "ns1", f"ns.{n}.example.") for n in range(100)))
    assert try_entry(cluster, command).steps == steps


@pytest.mark.parametrize(("format_", "ttl"), [(4, 60), (5, SETTINGS.default_ttl)])
def test_new_default_ttl_leaves_the_name_servers_alone(cluster: MemoryCluster, format_: int, ttl: int) -> None:
    cluster.state = replace(cluster.state, format=format_)
    accept(cluster, PutZone(ZONE, replace(SETTINGS, default_ttl=60)))
    ttls = {rrset.type: rrset.ttl for rrset in cluster.state.zones[ZONE].nodes[ZONE].rrsets}
    assert ttls == {SOA: 60, NS: ttl}


# --- name servers inside their own zone ---------------------------------------------------------------

SHOP_NS = "ns1.shop.example."


@pytest.fixture(name="imported")
def _imported(cluster: MemoryCluster) -> MemoryCluster:
    """Add a zone whose only name server has an address that the State does not know as a node's."""
    accept(cluster, put_zone(SHOP, SHOP_NS), change(f"{SHOP_NS} A {OTHER}", zone=SHOP))
    return cluster


def test_only_name_server_inside_its_zone_keeps_its_address(imported: MemoryCluster) -> None:
    assert "a name server of shop.example" in refusal(imported, change(f"{SHOP_NS} A", zone=SHOP))


def test_name_server_without_an_address_pins_no_wildcard(cluster: MemoryCluster) -> None:
    accept(cluster, put_zone(SHOP, SHOP_NS), change(f"*.shop.example. A {OTHER}", zone=SHOP))
    accept(cluster, change("*.shop.example. A", zone=SHOP))


def test_format_5_does_not_know_that_name_server(imported: MemoryCluster) -> None:
    imported.state = replace(imported.state, format=5)
    accept(imported, change(f"{SHOP_NS} A", zone=SHOP))


def test_zone_that_moves_to_our_servers_may_drop_its_former_one(imported: MemoryCluster) -> None:
    accept(imported, BatchCommand((put_zone(SHOP, "ns1"), change(f"{SHOP_NS} A", zone=SHOP))))


def test_one_of_two_name_servers_inside_the_zone_may_go(imported: MemoryCluster) -> None:
    accept(
        imported,
        change(f"ns2.shop.example. A {OTHER}", zone=SHOP),
        put_zone(SHOP, SHOP_NS, "ns2.shop.example."),
    )
    accept(imported, change(f"{SHOP_NS} A", zone=SHOP))


def test_outside_server_inside_the_zone_does_not_replace_ours(cluster: MemoryCluster) -> None:
    addresses = change(f"{SHOP_NS} A {NODE}", f"ns2.shop.example. A {OTHER}", zone=SHOP)
    accept(cluster, put_zone(SHOP, SHOP_NS, "ns2.shop.example."), addresses)
    assert "ns1.shop.example" in refusal(cluster, change(f"{SHOP_NS} A", zone=SHOP))


# --- the name servers of limited clients --------------------------------------------------------------

FIRM = from_text("firm.example")
FIRM_WWW = "www.firm.example."


def write_as_customer(cluster: MemoryCluster, command: Command, *zones: Name) -> None:
    applied = try_entry(cluster, command, writable_zones=zones, has_small_budget=True)
    assert isinstance(applied.result, Accepted)
    cluster.state = applied.state


@pytest.fixture(name="hoster")
def _hoster(cluster: MemoryCluster) -> MemoryCluster:
    """Add a zone whose web server has the address of the name server."""
    accept(cluster, put_zone(FIRM, "ns1"), change(f"{FIRM_WWW} A {NODE}", zone=FIRM))
    return cluster


@pytest.mark.parametrize("command", [change(f"{FIRM_WWW} A", zone=FIRM), DeleteZone(FIRM)])
def test_customer_pins_no_name_of_a_neighbour(hoster: MemoryCluster, command: Command) -> None:
    write_as_customer(hoster, put_zone(SHOP, FIRM_WWW), SHOP)
    hoster.state = restored(hoster.state)
    accept(hoster, command)


def test_dynamic_update_pins_no_name_of_a_neighbour(hoster: MemoryCluster) -> None:
    accept(hoster, put_zone(SHOP, "ns1"))
    update = change(f"shop.example. NS {FIRM_WWW}", zone=SHOP)
    hoster.state = try_entry(hoster, update, actor="tsig:shop", has_small_budget=True).state
    accept(hoster, DeleteZone(FIRM))


def test_client_that_writes_the_records_of_all_zones_pins_a_name(hoster: MemoryCluster) -> None:
    hoster.state = try_entry(hoster, put_zone(SHOP, FIRM_WWW), actor="octodns", has_small_budget=True).state
    assert "shop.example" in refusal(hoster, change(f"{FIRM_WWW} A", zone=FIRM))


def test_customer_pins_a_name_in_another_of_her_zones(hoster: MemoryCluster) -> None:
    write_as_customer(hoster, put_zone(SHOP, FIRM_WWW), FIRM, SHOP)
    assert "shop.example" in refusal(hoster, change(f"{FIRM_WWW} A", zone=FIRM))


def test_name_server_of_the_operator_stays_pinned_beside_a_customers(hoster: MemoryCluster) -> None:
    accept(hoster, put_zone(SHOP, FIRM_WWW))
    write_as_customer(hoster, put_zone(SHOP, FIRM_WWW, "ns.provider.net."), SHOP)
    assert "shop.example" in refusal(hoster, change(f"{FIRM_WWW} A", zone=FIRM))


def test_default_name_server_is_pinned_by_a_customers_zone(hoster: MemoryCluster) -> None:
    write_as_customer(hoster, put_zone(SHOP, "ns1"), SHOP)
    assert not hoster.state.borrowed_servers


@pytest.mark.parametrize("command", [put_zone(SHOP, "ns1"), DeleteZone(SHOP)])
def test_borrowed_name_server_is_forgotten(hoster: MemoryCluster, command: Command) -> None:
    write_as_customer(hoster, put_zone(SHOP, FIRM_WWW), SHOP)
    accept(hoster, command)
    assert not hoster.state.borrowed_servers
