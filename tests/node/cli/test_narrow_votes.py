"""The votes in ``qdns service show`` on a narrow terminal."""

from collections.abc import Mapping

import pytest

from node.api_types.node_status import NodeStatus
from node.api_types.services import EndpointRow, ServiceRow, VoteRow
from node.cli.decoding import decode
from node.cli.output import Printer
from node.cli.service_view import show_votes
from node.cli.terminal import Terminal
from tests.node.cli.fake import complete, scene

REFUSED = "connection refused"
SILENT = "no connection within 1000 ms"
OUTAGE = {"ns1": SILENT, "ns2": SILENT, "ns3": SILENT}


def show(
    reasons: Mapping[str, str], width: int | None, addresses: tuple[str, ...] = ("192.0.2.1",)
) -> list[str]:
    """Return the table for endpoints that are down. ``reasons`` has the reason of each node's vote."""
    votes = [complete(VoteRow, node=node, up=False, evidence=reason) for node, reason in reasons.items()]
    endpoints = [
        complete(EndpointRow, address=address, verdict="down", votes=votes, voted_on=True)
        for address in addresses
    ]
    service = scene("degraded")["GET /v1/services/www.example.com"] | {"endpoints": endpoints}
    nodes = [NodeStatus(name, state="ready", site="fra") for name in reasons]
    lines: list[str] = []
    show_votes(decode(ServiceRow, service), nodes, Printer(Terminal(width=width), write=lines.append))
    return lines


@pytest.mark.parametrize(
    ("names", "address"),
    [
        (["ns1", "ns2", "ns3"], "192.0.2.1"),
        (["ns1", "ns2", "ns3"], "2001:db8:1234:5678:9abc:def0:1234:5678"),
        (["ns1", "ns2", "ns3", "ns4", "ns5", "ns6", "ns7"], "192.0.2.1"),
        (["frankfurt-name-server", "amsterdam-name-server", "london-name-server"], "192.0.2.1"),
    ],
)
def test_each_node_keeps_its_vote(names: list[str], address: str) -> None:
    lines = show(dict.fromkeys(names, SILENT), 80, (address,))
    assert lines[1].count("▼") == len(names)
    assert [name for name in names if name[:9] not in lines[0]] == []
    assert max(map(len, lines)) <= 80


def test_reason_that_is_cut_follows_once_for_each_endpoint() -> None:
    assert show(OUTAGE, 80, ("192.0.2.1", "192.0.2.2"))[3:] == [
        "",
        f"192.0.2.1: ▼ {SILENT} (ns1, ns2, ns3)",
        f"192.0.2.2: ▼ {SILENT} (ns1, ns2, ns3)",
    ]


def test_different_reasons_name_their_nodes() -> None:
    assert show(OUTAGE | {"ns2": REFUSED}, 80)[3:] == [
        f"192.0.2.1: ▼ {SILENT} (ns1, ns3)",
        f"192.0.2.1: ▼ {REFUSED} (ns2)",
    ]


@pytest.mark.parametrize(("reason", "width"), [(SILENT, None), ("HTTP 503", 80), ("", 44)])
def test_nothing_follows_unless_a_reason_is_cut(reason: str, width: int | None) -> None:
    assert show(dict.fromkeys(OUTAGE, reason), width)[2:] == []


def test_dropped_nodes_are_named() -> None:
    lines = show(OUTAGE, 34)
    assert lines[1].count("▼") == 1
    assert "no room for ns2, ns3; widen the terminal" in " ".join(" ".join(lines).split())
