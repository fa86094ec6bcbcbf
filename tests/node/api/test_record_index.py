"""The index behind the record editor: order, search, and following changes."""

import random

import pytest
from msgspec.structs import replace

from node.api import record_index
from node.api.record_index import RecordIndexes, data_text, record_text
from node.state.model.command import ChangeZone, DeleteZone, PutService, PutZone
from node.state.model.command_types import DeleteRRset, PutRRset
from node.state.state import Accepted
from node.zone.name import from_text, relative_text
from node.zone.rdata_text import rdata_from_input, rdata_from_text
from node.zone.rrset import MX, TXT, A, make_rrset, type_from_text
from tests.support.api.fake_cluster import SETTINGS, ZONE, FakeCluster, service
from tests.support.wait import wait_until


def put(name: str, type_text: str, *texts: str, comment: str = "") -> PutRRset:
    type_ = type_from_text(type_text)
    rdatas = [rdata_from_input(type_, text, ZONE) for text in texts]
    return PutRRset(replace(make_rrset(from_text(name, ZONE), type_, 60, rdatas), comments=comment))


def search(
    indexes: RecordIndexes, cluster: FakeCluster, text: str = "", type_: int | None = None
) -> list[tuple[str, str]]:
    listing = indexes.list_records(ZONE, lambda: cluster.state)
    assert listing is not None
    matches = listing.search(text, type_)
    records = [record for start in range(0, matches.count, 7) for record in matches.records(start, 7)]
    assert len(records) == matches.count
    if not text and type_ is None:
        assert listing.type_counts.total() == matches.count
    return [(relative_text(record.rrset.name, ZONE), record_text(record)) for record in records]


def test_numbers_are_sorted_by_value_and_subdomains_stay_together(cluster: FakeCluster) -> None:
    names = ["app", "app2", "app02", "x.app2", "app10", "app10a", "b"]
    cluster.do(ChangeZone(ZONE, tuple(put(name, "MX", "1 .") for name in reversed(names))))
    assert [name for name, _ in search(RecordIndexes(), cluster, type_=MX)] == names


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("MAIL", ["@", "mail", "webmail2"]),
        ("mail.exam", ["@", "mail"]),
        ("webmail2.example.org.", ["webmail2"]),
        ("0.2.25", ["mail"]),
        ("rack", ["webmail2"]),
        ("7 mail", ["webmail2"]),
        ("mail nothing", []),
    ],
)
def test_filter(cluster: FakeCluster, text: str, names: list[str]) -> None:
    changes = (
        put("@", "MX", "10 mail"),
        put("mail", "A", "192.0.2.25"),
        put("webmail2", "A", "192.0.2.9", comment="Rack\n7"),
    )
    cluster.do(ChangeZone(ZONE, changes))
    assert [name for name, _ in search(RecordIndexes(), cluster, text)] == names


@pytest.mark.parametrize(
    ("type_text", "written", "shown"),
    [
        ("TXT", '"v=spf1 -all"', "v=spf1 -all"),
        ("TXT", f'"{"k" * 255}" "ey"', "k" * 255 + "ey"),
        ("TXT", '"a" "b"', '"a" "b"'),
        ("TXT", '""', '""'),
        ("TXT", '" a"', '" a"'),
        ("TXT", '"\\"a"', '"\\"a"'),
        ("TXT", '"a\\010b"', '"a\\010b"'),
        ("TXT", '"gr\\195\\188n"', "grün"),
        ("MX", "10 mail.example.net.", "10 mail.example.net"),
        ("MX", "0 .", "0 ."),
        ("CNAME", "localhost.", "localhost."),
        ("CNAME", "a\\.b.", "a\\.b."),
    ],
)
def test_shown_data_can_be_typed_again(type_text: str, written: str, shown: str) -> None:
    type_ = type_from_text(type_text)
    rdata = rdata_from_text(type_, written, ZONE)
    assert data_text(type_, rdata) == shown
    assert rdata_from_input(type_, shown, ZONE) == rdata


def test_changes_give_the_same_as_a_new_index(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(record_index, "BLOCK_LINES", 2)
    chance = random.Random(1)
    indexes = RecordIndexes()
    search(indexes, cluster)
    for step in range(150):
        name = f"{chance.choice(('', 'x.'))}h{chance.randrange(15)}"
        texts = [f"t{chance.randrange(9)}" for _ in range(chance.randint(1, 4))]
        change = put(name, "TXT", *texts, comment=f"c{step % 3}")
        deletion = DeleteRRset(change.rrset.name, TXT)
        assert isinstance(cluster.do(ChangeZone(ZONE, (chance.choice((change, deletion)),))), Accepted)
        if step == 70:
            assert isinstance(
                cluster.do(PutService(service("192.0.2.7", fqdn=from_text("h3", ZONE)))), Accepted
            )
        if step % 3:
            expected = [search(RecordIndexes(), cluster, text) for text in ("", "c1")]
            with monkeypatch.context() as patch:
                patch.delattr(record_index, "_build")  # a change must not make it read the whole zone
                assert [search(indexes, cluster, text) for text in ("", "c1")] == expected


def test_a_zone_that_was_created_again_is_read_again(cluster: FakeCluster) -> None:
    indexes = RecordIndexes()
    apex = from_text("example.net")
    for count in (1, 2):
        rrsets = tuple(make_rrset(from_text(f"h{number}", apex), A, 60, [bytes(4)]) for number in range(count))
        cluster.do(PutZone(apex, SETTINGS, rrsets))
        listing = indexes.list_records(apex, lambda: cluster.state)
        assert listing is not None
        assert listing.search("", A).count == count
        cluster.do(DeleteZone(apex))
    assert indexes.list_records(apex, lambda: cluster.state) is None


def test_large_zones_are_prepared_within_a_limit(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(record_index, "PREPARED_RECORDS_MIN", 50)
    monkeypatch.setattr(record_index, "PREPARED_RECORDS_MAX", 150)
    indexes = RecordIndexes()
    larger = from_text("example.net")
    smaller = from_text("example.com")
    for apex, count in ((larger, 100), (smaller, 60)):
        cluster.do(
            PutZone(apex, SETTINGS, (make_rrset(apex, A, 60, [number.to_bytes(4) for number in range(count)]),))
        )
    indexes.prepare(lambda: cluster.state)
    wait_until(lambda: indexes.has_index(larger), "the index is built")
    assert list(indexes._prepared) == [larger]


def test_memory_is_limited(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(record_index, "CHARACTERS_MAX", 10)
    indexes = RecordIndexes()
    apex = from_text("example.net")
    cluster.do(PutZone(apex, SETTINGS))
    for name in (ZONE, apex):
        indexes.list_records(name, lambda: cluster.state)
    assert list(indexes._slots) == [apex]
