"""Move a domain that is in use to a new cluster, with the commands of the guides.

The domain must resolve after every step, and no false alert may be sent. Each move ends with a failover, which shows
that visitors get the answers of the cluster, and that alerts would have arrived.
"""

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import ANY

import pytest

from tests.live.docs.small_internet import (
    NS1,
    NS2,
    NS3,
    OLD_SERVER,
    PROGRAMS,
    RESOLVER,
    BindPrimary,
    BindResolver,
    NodeFindings,
    SmallInternet,
)
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(os.geteuid() != 0, reason="namespaces need root"),
    pytest.mark.skipif(
        not all(shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin") for program in PROGRAMS),
        reason=f"it needs {', '.join(PROGRAMS)}",
    ),
]

WEB1 = "203.0.113.10"
WEB2 = "203.0.113.11"
MAIL = "203.0.113.25"
BLOG = "203.0.113.30"
RECORDS = (f"www A {WEB1}", f"www A {WEB2}", f"mail A {MAIL}")

TO_PROVIDER = "shop NS ns.provider"
TO_ONE_NODE = ("shop NS ns1.shop", f"ns1.shop A {NS1}")
TO_THREE_NODES = (
    *TO_ONE_NODE,
    "shop NS ns2.shop",
    f"ns2.shop A {NS2}",
    "shop NS ns3.shop",
    f"ns3.shop A {NS3}",
)

CREATE_SERVICE = f"qdns service create www.shop.zz {WEB1} {WEB2} --check 'http://{{}}:80/'"
TRANSFER_ZONE = f"dig +noall +answer +onesoa shop.zz AXFR @{OLD_SERVER} > copy.zone"


@pytest.fixture(name="internet")
def _internet(tmp_path: Path) -> Iterator[SmallInternet]:
    with ExitStack() as stack:
        yield SmallInternet(tmp_path, stack)


def test_provider_keeps_its_key(internet: SmallInternet) -> None:
    """The wildcard would give the address of a web server to a name server that has lost its own."""
    old_records = ("@ NS ns.provider.zz.", f"* A {WEB1}", *RECORDS)
    import_zone = "qdns import shop.zz.zone --yes --ns ns1.shop.zz --ns ns2.shop.zz --ns ns3.shop.zz"
    old_ds = internet.provider.create_key()
    internet.provider.publish(*old_records)
    internet.tell_registrar(TO_PROVIDER, old_ds)

    follow_tutorial(internet, nodes=3)
    check_step(internet, "secure", delegation="elsewhere", ds="wrong")

    # Delete the old DS record, and import the zone.
    internet.tell_registrar(TO_PROVIDER)
    check_step(internet, "insecure", delegation="elsewhere", ds="missing")
    internet.ns1.prepare(import_zone)
    check_step(internet, "insecure", delegation="elsewhere", ds="missing")

    # Import it again after a change at the provider.
    internet.provider.publish(*old_records, f"blog A {BLOG}")
    internet.ns1.prepare(import_zone)
    check_step(internet, "insecure", delegation="elsewhere", ds="missing")

    # Switch the name servers.
    internet.tell_registrar(*TO_THREE_NODES)
    check_name_servers(internet, "insecure")
    check_step(internet, "insecure", delegation="delegated", ds="missing")

    # Enter the new DS record.
    internet.provider.stop()
    new_ds = internet.ns1.prepare("qdns dnssec ds shop.zz 2>/dev/null")
    internet.tell_registrar(*TO_THREE_NODES, new_ds)
    check_name_servers(internet, "secure")
    check_step(internet, "secure", delegation="delegated", ds="matches")
    assert internet.resolver.look_up("blog.shop.zz") == ("secure", {BLOG})
    assert internet.resolver.look_up("anything.shop.zz") == ("secure", {WEB1})

    check_failover(internet, "secure")


def test_domain_moves_with_its_key(internet: SmallInternet) -> None:
    old_records = ("@ NS ns.provider.zz.", *RECORDS)
    old_ds = internet.provider.create_key()
    internet.provider.publish(*old_records)
    internet.tell_registrar(TO_PROVIDER, old_ds)

    follow_tutorial(internet, nodes=1)
    check_step(internet, "secure", delegation="elsewhere", ds="wrong")

    # Replace the zone of the tutorial with the signed one. While it has the provider's name servers, the node
    # cannot tell whether the delegation leads to the cluster.
    internet.ns1.prepare("qdns service delete www.shop.zz --yes")
    internet.ns1.prepare("qdns zone delete shop.zz --yes")
    internet.ns1.prepare(TRANSFER_ZONE)
    internet.ns1.prepare("qdns zone import shop.zz copy.zone --yes")
    check_step(internet, "secure", delegation=ANY, ds="matches")

    # Import the key, and create the service again.
    internet.provider.hand_out_key()
    internet.ns1.prepare("qdns dnssec import shop.zz Kshop.zz.*.private")
    internet.ns1.prepare(CREATE_SERVICE)
    check_step(internet, "secure", delegation=ANY, ds="matches")

    # Set the name servers.
    internet.ns1.prepare(f"qdns record set ns1.shop.zz A {NS1}")
    internet.ns1.prepare("qdns zone set shop.zz --ns ns1.shop.zz")
    internet.ns1.prepare("qdns settings set --nameservers-from shop.zz")
    check_step(internet, "secure", delegation="elsewhere", ds="matches")

    # Import the zone again after a change at the provider.
    internet.provider.publish(*old_records, f"blog A {BLOG}")
    internet.ns1.prepare(f"qdns import {OLD_SERVER} --zone shop.zz --yes --ns ns1.shop.zz")
    check_step(internet, "secure", delegation="elsewhere", ds="matches")

    # Switch the name servers, and leave the DS record as it is.
    internet.tell_registrar(*TO_ONE_NODE, old_ds)
    check_name_servers(internet, "secure")
    check_step(internet, "secure", delegation="delegated", ds="matches")
    internet.provider.stop()
    assert internet.resolver.look_up("blog.shop.zz") == ("secure", {BLOG})

    check_failover(internet, "secure")


def test_old_server_is_called_ns1_too(internet: SmallInternet) -> None:
    """With the old address of ns1 in the cluster, resolvers would return to the old server after the switch."""
    import_zone = f"qdns import {OLD_SERVER} --zone shop.zz --yes --ns ns1.shop.zz"
    internet.provider.publish("@ NS ns1", f"ns1 A {OLD_SERVER}", *RECORDS)
    internet.tell_registrar("shop NS ns1.shop", f"ns1.shop A {OLD_SERVER}")

    follow_tutorial(internet, nodes=1)
    check_step(internet, "insecure", delegation="differs", ds="missing")

    # The import is refused.
    for command in (import_zone, f"{import_zone} --accept-loss"):
        exit_code, output = internet.ns1.run(command, [])
        assert exit_code != 0, output
        assert "ns1.shop.zz" in output
        assert internet.ask_node(NS1, "ns1.shop.zz") == {NS1}
    check_step(internet, "insecure", delegation="differs", ds="missing")

    # Import a copy without the old address.
    internet.ns1.prepare(TRANSFER_ZONE)
    internet.ns1.prepare("sed -i '/^ns1/d' copy.zone")
    internet.ns1.prepare("qdns import copy.zone --yes --ns ns1.shop.zz")
    check_step(internet, "insecure", delegation="differs", ds="missing")

    # Change the glue, and then the same address on the old server.
    internet.tell_registrar(*TO_ONE_NODE)
    check_name_servers(internet, "insecure")
    check_step(internet, "insecure", delegation="delegated", ds="missing")
    internet.provider.publish("@ NS ns1", f"ns1 A {NS1}", *RECORDS)

    check_failover(internet, "insecure")


def test_second_domain_waits_for_the_first(internet: SmallInternet) -> None:
    """club.co.zz has another registry, which has no glue for ns1.shop.zz. A minute stands for the two days."""
    second_registry = BindPrimary(internet.network["ns2"], "co.zz")
    second_provider = BindPrimary(internet.network["ns3"], "club.co.zz")
    visitors = BindResolver(internet.network["ns6"])
    to_second_registry = ("co NS nic2", f"nic2 A {NS2}", f"ns2.provider A {NS3}")
    second_registry.publish("@ NS nic2.zz.", "club 1 NS ns2.provider.zz.")
    second_provider.publish("@ 1 NS ns2.provider.zz.", f"* 1 A {WEB1}")
    internet.provider.publish("@ 60 NS ns.provider.zz.", *RECORDS)
    internet.tell_registrar("shop 60 NS ns.provider", *to_second_registry)

    internet.start_cluster(1)
    internet.ns1.prepare("qdns zone create shop.zz")
    internet.ns1.prepare("qdns import shop.zz.zone --yes --ns ns1.shop.zz")
    internet.ns1.prepare("qdns import club.co.zz.zone --yes --ns ns1.shop.zz")
    internet.ns1.prepare(f"qdns record set new.club.co.zz A {BLOG} --ttl 1")
    assert visitors.look_up("mail.shop.zz") == {MAIL}

    # Switch the first domain. The resolver still asks its provider, so the second one must wait.
    internet.tell_registrar(*TO_ONE_NODE, *to_second_registry)
    assert visitors.look_up("ns1.shop.zz") == set()
    check_node(internet, NS1, "delegated", "none")
    _, report = internet.ns1.run("qdns doctor", [])
    assert "wait until shop.zz has been delegated to this cluster for two days" in report
    assert visitors.look_up("new.club.co.zz") == {WEB1}
    wait_until(
        lambda: visitors.look_up("ns1.shop.zz") == {NS1}, "the old delegation has expired", timeout_s=180
    )

    # Switch the second domain. Every visit must get the answer of the provider or that of the cluster.
    def has_moved() -> bool:
        addresses = visitors.look_up("new.club.co.zz")
        assert addresses in ({WEB1}, {BLOG})
        return addresses == {BLOG}

    second_registry.publish("@ NS nic2.zz.", "club NS ns1.shop.zz.")
    wait_until(has_moved, "visitors get the answers of the cluster")
    check_node(internet, NS1, "delegated", "none")
    _, report = internet.ns1.run("qdns doctor", [])
    assert "two days" not in report
    assert internet.read_alerts() == set()


def test_firewall_alerts_once_although_its_witness_restarts(internet: SmallInternet) -> None:
    """Only ns2 is made to check the domain. The others would do so after ten minutes."""
    rule = f"add rule ip wall input ip saddr {RESOLVER} th dport 53 drop"
    wall = f"nft 'add table ip wall; add chain ip wall input {{ type filter hook input priority 0; }}; {rule}'"
    machines = [internet.network[name] for name in ("ns1", "ns2", "ns3")]

    def list_alerts() -> list[str]:
        return [alert for alert in internet.list_alerts() if "not_resolving" in alert]

    internet.tell_registrar(*TO_THREE_NODES)
    internet.start_cluster(3)
    internet.ns1.prepare("qdns zone create shop.zz")
    for node in internet.nodes:
        check_node(internet, node, "delegated", "none")

    for machine in machines:
        machine.prepare(wall)
    wait_until(lambda: internet.check_delegation(NS2).delegation == "lame", "ns2 finds it", timeout_s=180)
    wait_until(list_alerts, "the webhook has the alert", timeout_s=120)
    _, shown = machines[2].run("qdns node show ns2", [])
    assert "cannot resolve shop.zz" in shown

    machines[1].prepare("qdns cluster down")
    wait_until(lambda: "node.down ns2" in internet.list_alerts(), "the others miss ns2", timeout_s=120)
    machines[1].run("qdns cluster up --detach", [])
    wait_until(lambda: "node.up ns2" in internet.list_alerts(), "ns2 is back", timeout_s=120)
    assert list_alerts() == ["problem.started not_resolving shop.zz"]

    for machine in machines:
        machine.prepare("nft delete table ip wall")
    internet.resolver.expire_cache()
    for node in internet.nodes:
        internet.check_delegation(node)
    wait_until(lambda: len(list_alerts()) > 1, "the webhook has the end", timeout_s=180)
    assert list_alerts() == ["problem.started not_resolving shop.zz", "problem.ended not_resolving shop.zz"]


def follow_tutorial(internet: SmallInternet, nodes: int) -> None:
    """Do the first two steps of the tutorial."""
    internet.start_cluster(nodes)
    internet.ns1.prepare("qdns zone create shop.zz --sign")
    internet.ns1.prepare(CREATE_SERVICE)
    wait_for_web_servers(internet, {WEB1, WEB2})


def wait_for_web_servers(internet: SmallInternet, addresses: set[str]) -> None:
    wait_until(
        lambda: all(internet.ask_node(node, "www.shop.zz") == addresses for node in internet.nodes),
        f"all nodes answer with {addresses}",
    )


def check_name_servers(internet: SmallInternet, state: str) -> None:
    """Check their addresses too, because a resolver may hide a wrong one by falling back to the glue."""
    internet.resolver.expire_cache()
    for number, node in enumerate(internet.nodes, start=1):
        assert internet.resolver.look_up(f"ns{number}.shop.zz") == (state, {node})


def check_step(internet: SmallInternet, state: str, *, delegation: str, ds: str) -> None:
    """Check that visitors reach the domain, and that the nodes see the step, but report no problem.

    ``state`` is what the resolver makes of the domain. ``delegation`` and ``ds`` are the columns of ``qdns zone list``.
    """
    check_visit(internet, state, {WEB1, WEB2})
    for node in internet.nodes:
        check_node(internet, node, delegation, ds)
    assert internet.read_alerts() == set()


def check_visit(internet: SmallInternet, state: str, web_servers: set[str]) -> None:
    internet.resolver.expire_cache()
    # After this lookup, the resolver prefers the zone's answer to the glue (RFC 2181, 5.4.1).
    internet.resolver.look_up("ns1.shop.zz")
    assert internet.resolver.look_up("www.shop.zz") == (state, web_servers)
    assert internet.resolver.look_up("mail.shop.zz") == (state, {MAIL})


def check_node(internet: SmallInternet, node: str, delegation: str, ds: str) -> None:
    """A busy machine can fail one check, or cause a brief warning, so this waits. A false alarm lasts."""
    expected = NodeFindings(delegation, ds, problems=[])
    seen: list[NodeFindings] = []

    def is_as_expected() -> bool:
        seen.append(internet.check_delegation(node))
        return seen[-1] == expected

    try:
        wait_until(is_as_expected, f"{node} reports {expected}")
    except AssertionError as error:
        pytest.fail(f"{error}; its last report: {seen[-1:]}")


def check_failover(internet: SmallInternet, state: str) -> None:
    """Break a web server. Visitors must get the other one, and this must be the only alert of the whole move."""
    alert = f"endpoint.down www.shop.zz. {WEB1}"
    internet.break_web_server(WEB1)
    wait_for_web_servers(internet, {WEB2})
    check_visit(internet, state, {WEB2})
    wait_until(lambda: alert in internet.read_alerts(), "the webhook has the alert of the failover")
    assert internet.read_alerts() == {alert}
