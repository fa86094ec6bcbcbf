"""The PTR records of a reverse zone need no lookup, and their answers equal those of ``respond``."""

from itertools import product

import pytest

from node.dns.table.render import Renderer
from node.zone.name import from_text
from node.zone.rrset import ANY, PTR, TXT, A
from tests.node.dns.signed_zones import Elsewhere
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.zones import zone

APEX = from_text("2.0.192.in-addr.arpa.")
RECORDS = """
1 PTR Host.Example.
2 PTR a.example.
2 PTR b.example.
3 PTR router.home.ARPA.
4 PTR .
5 PTR host.example.
5 TXT "note"
6 PTR 6.2.0.192.in-addr.arpa.example.
"""


@pytest.mark.usefixtures("reader")
@pytest.mark.parametrize("style", [None, Elsewhere(), Elsewhere(iterations=0)])
def test_answers_of_reverse_zone(style: Elsewhere | None) -> None:
    reverse = zone("2.0.192.in-addr.arpa.", RECORDS)
    reverse = reverse if style is None else style.sign(reverse)
    table = AnswerTable({APEX: reverse})
    names = [from_text(str(number), APEX) for number in range(1, 7)]
    renderer = Renderer(1232, lambda _: 0)
    is_plain = [renderer.plain_node(1, reverse, name) is not None for name in names]
    assert is_plain == [True, False, False, True, True, True]
    for name, type_, dnssec in product(names, (PTR, TXT, A, ANY), (False, True)):
        for spelled in (name, name.upper()):
            asked = packet(spelled, type_, edns=1232, dnssec=dnssec)
            assert table.is_expected(asked, table.answer(asked) or b"")
