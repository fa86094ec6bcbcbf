"""The record editor, the list of zones, and the history of a zone."""

import html
import re
from typing import Any

import httpx
import pytest

from node.dashboard.record_fields import field_values, read_data
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_text
from node.zone.rrset import A, make_rrset, type_from_text
from tests.support.api.fake_cluster import ZONE, Api
from tests.support.api.forms import fields, hidden, send
from tests.support.api.pages import text

PATH = "/zones/example.org"


def put(api: Api, name: str, type_: str, *rdatas: str, **more: Any) -> None:
    body = {"rdatas": rdatas, "ttl": 60, **more}
    api.put(f"/v1/zones/example.org/rrsets/{name}.example.org/{type_}", json=body).raise_for_status()


def stored(api: Api, name: str, type_: str = "A") -> dict[str, Any] | None:
    response = api.get(f"/v1/zones/example.org/rrsets/{name}.example.org/{type_}")
    return response.json() if response.is_success else None


def rdatas(api: Api, name: str, type_: str = "A") -> list[str]:
    return list((stored(api, name, type_) or {}).get("rdatas", []))


def keys(api: Api, query: str) -> list[str]:
    return re.findall(r'name="selected" value="([^"]+)"', api.get(PATH, params={"q": query}).text)


def post(api: Api, **sent: Any) -> httpx.Response:
    return api.call("POST", PATH, data=fields(api.get(PATH), form_id="record", action="save") | sent)


def key_in_form(page: httpx.Response) -> str:
    return str(re.findall(r'name="record" value="([^"]*)"', page.text)[0])


def names(page: httpx.Response) -> list[str]:
    return [text(name) for name in re.findall(r'<th scope="row"[^>]*>(.*?)</th>', page.text)]


@pytest.mark.parametrize(
    ("sent", "rdata"),
    [
        ({"type": "AAAA", "ipv6": "2001:DB8::1"}, "2001:db8::1"),
        ({"type": "MX", "mx_priority": "20", "mx_server": "mx2"}, "20 mx2.example.org."),
        ({"type": "TXT", "text": 'say "a"; b'}, '"say \\"a\\"; b"'),
        ({"type": "TXT", "text": "k" * 300}, f'"{"k" * 255}" "{"k" * 45}"'),
        (
            {"type": "CAA", "caa_flags": "0", "caa_tag": "issue", "caa_value": "ca.test; a=1"},
            '0 issue "ca.test; a=1"',
        ),
        (
            {"type": "SRV", "srv_priority": "1", "srv_weight": "2", "srv_port": "3", "srv_target": "a.test"},
            "1 2 3 a.test.",
        ),
        ({"type": "SSHFP", "data": f"4 2 {'ab' * 32}"}, f"4 2 {'ab' * 32}"),
        ({"type": "Other", "other_type": "hinfo", "data": "a b"}, '"a" "b"'),
    ],
)
def test_add_with_the_fields_of_the_type(api: Api, sent: dict[str, str], rdata: str) -> None:
    saved = post(api, name="new", ttl="1h30m", **sent)
    type_ = sent.get("other_type", sent["type"]).upper()
    assert {"rdatas": [rdata], "ttl": 5400}.items() <= (stored(api, "new", type_) or {}).items()
    assert re.search(
        rf"Added the {type_} record for \S*example.org. Undo", text(api.get(saved.headers["location"]).text)
    )


@pytest.mark.parametrize(
    ("type_text", "written"),
    [
        ("CAA", '128 issue ";"'),
        ("CAA", '0 issue ""'),
        ("CAA", '0 issue " a"'),
        ("CAA", '0 iodef "a\\"b\\200"'),
        ("TXT", '"a" "b"'),
        ("MX", "0 ."),
        ("SRV", "0 0 1 localhost."),
        ("CNAME", "1.2.3.4."),
        ("CNAME", "a\\032b.test."),
        ("PTR", "Printer\\ 2:a._ipp._tcp.test."),
        ("HTTPS", "1 . alpn=h2"),
        ("TYPE999", "\\# 1 00"),
    ],
)
def test_an_untouched_form_keeps_the_data(type_text: str, written: str) -> None:
    type_ = type_from_text(type_text)
    rdata = rdata_from_text(type_, written, ZONE)
    sent = {name: value.strip() for name, value in field_values(type_, rdata).items()}
    assert read_data(sent, ZONE) == (type_, rdata)


@pytest.mark.parametrize(
    ("sent", "field", "reason"),
    [
        ({"name": "www.example.net."}, "name", "is not in example.org"),
        ({"name": "a b"}, "name", "cannot contain spaces"),
        ({"ipv4": "300.1.1.1"}, "ipv4", "300.1.1.1 is not an IPv4 address"),
        ({"ttl": "long"}, "ttl", "a time such as"),
        ({"type": "MX", "mx_priority": "70000", "mx_server": "mx"}, "mx_priority", "from 0 to 65535"),
        ({"type": "MX", "mx_priority": "1", "mx_server": "192.0.2.9"}, "mx_server", "a host name"),
        ({"type": "Other", "other_type": "NOPE", "data": "x"}, "other_type", "not a record type"),
    ],
)
def test_an_error_stands_at_its_field(api: Api, sent: dict[str, str], field: str, reason: str) -> None:
    before = api.cluster.state
    page = post(api, **{"name": "a", "type": "A", "ipv4": "192.0.2.1"} | sent)
    assert page.status_code == 422
    assert api.cluster.state == before
    (control,) = re.findall(r"<input[^>]*aria-invalid[^>]*>\s*<p[^>]*>[^<]*", page.text)
    assert f'name="{field}"' in control
    assert f'"{sent[field]}"' in control
    assert reason in control


def test_adding_keeps_the_other_records_with_their_ttl_and_comment(api: Api) -> None:
    put(api, "a", "A", "192.0.2.1", comment="rack 7")
    post(api, name="a.example.org", type="A", ipv4="192.0.2.2")
    expected = {"rdatas": ["192.0.2.1", "192.0.2.2"], "ttl": 60}
    expected["comments"] = {"192.0.2.1": "rack 7", "192.0.2.2": ""}
    assert expected.items() <= (stored(api, "a") or {}).items()
    assert "already exists" in post(api, name="a", type="A", ipv4="192.0.2.2").text
    saved = post(api, name="a", type="A", ipv4="192.0.2.3", ttl="5m")
    assert "All A records with this name now have the same TTL." in api.get(saved.headers["location"]).text


def test_a_new_comment_leaves_that_of_another_record(api: Api) -> None:
    put(api, "a", "A", "192.0.2.1", comment="rack 7")
    saved = post(api, name="a", type="A", ipv4="192.0.2.2", comment="rack 8", disabled="on")
    assert (stored(api, "a") or {})["comments"] == {"192.0.2.1": "rack 7", "192.0.2.2": "rack 8"}
    page = api.get(saved.headers["location"]).text
    assert page.index("rack 7") < page.index("192.0.2.2") < page.index("rack 8")


def test_a_new_name_moves_the_record_in_one_entry_and_undo_moves_it_back(api: Api) -> None:
    put(api, "a", "A", "192.0.2.1", "192.0.2.2")
    index = api.cluster.state.index
    saved = post(
        api, record=keys(api, "192.0.2.2")[0], name="b", type="A", ipv4="192.0.2.2", view="q=192&page=1"
    )
    assert rdatas(api, "a") == ["192.0.2.1"]
    assert rdatas(api, "b") == ["192.0.2.2"]
    assert api.cluster.state.index == index + 1
    assert saved.headers["location"].startswith(f"{PATH}?q=192&page=1&")
    api.call("POST", f"/undo/{index + 1}", data=fields(api.get(PATH)))
    assert rdatas(api, "a") == ["192.0.2.1", "192.0.2.2"]
    assert rdatas(api, "b") == []


@pytest.mark.parametrize(("sent", "ttl"), [("1m", 900), ("", 900), ("2m", 120)])
def test_a_renamed_record_gets_the_ttl_of_the_records_that_it_joins(api: Api, sent: str, ttl: int) -> None:
    put(api, "a", "A", "192.0.2.1", ttl=60)
    put(api, "b", "A", "192.0.2.2", ttl=900)
    post(api, record=keys(api, "192.0.2.1")[0], name="b", type="A", ipv4="192.0.2.1", ttl=sent)
    assert rdatas(api, "b") == ["192.0.2.1", "192.0.2.2"]
    assert (stored(api, "b") or {})["ttl"] == ttl


def test_an_address_becomes_a_cname(api: Api) -> None:
    put(api, "a", "A", "192.0.2.1")
    post(api, record=keys(api, "a.example.org")[0], name="a", type="CNAME", cname="example.net")
    assert rdatas(api, "a") == []
    assert rdatas(api, "a", "CNAME") == ["example.net."]


def test_disable_and_delete_one_record(api: Api) -> None:
    put(api, "a", "A", "192.0.2.1", "192.0.2.2")
    post(api, record=keys(api, "192.0.2.2")[0], name="a", type="A", ipv4="192.0.2.2", disabled="on")
    assert {"rdatas": ["192.0.2.1"], "disabled_rdatas": ["192.0.2.2"]}.items() <= (
        stored(api, "a") or {}
    ).items()
    assert "192.0.2.2 Disabled" in text(api.get(PATH).text)
    post(api, action="delete", record=keys(api, "a.example.org")[0])
    assert {"rdatas": ["192.0.2.2"], "disabled": True}.items() <= (stored(api, "a") or {}).items()


def test_editing_keeps_the_lease(api: Api) -> None:
    put(api, "a", "A", "192.0.2.1", lease_s=600)
    post(api, record=keys(api, "a.example.org")[0], name="a", type="A", ipv4="192.0.2.2", ttl="60")
    assert {"rdatas": ["192.0.2.2"], "lease_s": 600}.items() <= (stored(api, "a") or {}).items()


@pytest.mark.parametrize("is_race", [False, True])
def test_two_editors_of_one_record(api: Api, is_race: bool) -> None:
    put(api, "a", "A", "192.0.2.1")
    mine = {"record": keys(api, "a.example.org")[0], "name": "a", "type": "A", "ipv4": "192.0.2.3"}
    theirs = ChangeZone(ZONE, (PutRRset(make_rrset(from_text("a", ZONE), A, 60, [bytes((192, 0, 2, 2))])),))
    if is_race:
        api.cluster.before = lambda: api.cluster.do(theirs)
    else:
        api.cluster.do(theirs)
    page = post(api, **mine)
    assert page.status_code == 412
    assert rdatas(api, "a") == ["192.0.2.2"]
    assert "It is now 192.0.2.2" in page.text
    assert 'value="192.0.2.3"' in page.text
    post(api, **mine | {"record": key_in_form(page)})
    assert rdatas(api, "a") == ["192.0.2.3"]


def test_a_record_that_was_deleted_meanwhile_can_be_added_again(api: Api) -> None:
    put(api, "a", "A", "192.0.2.1")
    mine = {"record": keys(api, "a.example.org")[0], "name": "a", "type": "A", "ipv4": "192.0.2.3"}
    api.call("DELETE", "/v1/zones/example.org/rrsets/a.example.org/A")
    page = post(api, **mine)
    assert "Someone else deleted" in page.text
    assert key_in_form(page) == ""
    assert rdatas(api, "a") == []


def test_editors_of_different_records_of_one_name_do_not_conflict(api: Api) -> None:
    put(api, "a", "A", "192.0.2.1", "192.0.2.2")
    for key, address in zip(keys(api, "a.example.org"), ("192.0.2.3", "192.0.2.4"), strict=True):
        post(api, record=key, name="a", type="A", ipv4=address, ttl="60")
    assert rdatas(api, "a") == ["192.0.2.3", "192.0.2.4"]


def test_selected_records_get_a_preview(api: Api) -> None:
    for number in range(100):
        put(api, f"app{number}", "A", f"10.0.0.{number}")
    for action, ttl in (("set-ttl", 300), ("delete-selected", None)):
        before = api.cluster.state
        selected = keys(api, "app")[1:]
        preview = post(api, form_id="bulk", action=action, selected=selected, new_ttl="5m")
        assert preview.status_code == 200
        assert api.cluster.state == before
        assert "99 records" in preview.text
        assert all(key in html.unescape(preview.text) for key in selected)
        api.call("POST", PATH, data=hidden(preview) | {"selected": selected})
        ttls = [(stored(api, name) or {}).get("ttl") for name in ("app0", "app1", "app99")]
        assert ttls == [60, ttl, ttl]
        assert api.cluster.state.index == before.index + 1


def test_pages_and_types(api: Api) -> None:
    rrsets = [make_rrset(from_text(f"app{number}", ZONE), A, 60, [bytes(4)]) for number in range(150)]
    api.cluster.do(ChangeZone(ZONE, tuple(map(PutRRset, rrsets))))
    for page in ("2", "9"):
        assert [f"app{number}" for number in range(100, 150)] == names(api.get(f"{PATH}?q=app&page={page}"))
    assert names(api.get(f"{PATH}?type=NS")) == ["@"]
    assert "No records match" in api.get(f"{PATH}?q=nothing").text


def test_rows_of_services_and_addresses(api: Api) -> None:
    put(api, "a", "A", "192.0.2.1")
    api.cluster.vote("192.0.2.10", up=True)
    page = api.get(PATH).text
    assert "1 of 3 up" in page
    assert 'href="/services/www.example.org"' in page
    assert keys(api, "www") == []
    assert "/new-service?from=a.example.org&amp;type=A" in page


def test_history_shows_the_records_that_changed(api: Api) -> None:
    put(api, "a", "A", "192.0.2.1", "192.0.2.2")
    post(api, record=keys(api, "192.0.2.2")[0], name="a", type="A", ipv4="192.0.2.3", ttl="60", reason="CHG-7")
    index = api.cluster.state.index
    api.put("/v1/zones/sub.example.net", json={"nameservers": ["ns1"]})
    page = api.get(f"{PATH}/history").text
    assert "local − removed: a 1m A 192.0.2.2 + added: a 1m A 192.0.2.3 Reason: CHG-7" in text(page)  # noqa: RUF001
    assert f"/undo/{index}" in page
    assert "example.net" not in page


def test_history_continues_on_older_pages(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.dashboard.zone_history.ENTRIES_SHOWN", 1)
    for address in ("192.0.2.1", "192.0.2.2"):
        put(api, f"a{address[-1]}", "A", address)
    first = api.get(f"{PATH}/history").text
    second = api.get(re.findall(r'href="([^"]*before=\d+)"', first)[0]).text
    assert [re.findall(r"192\.0\.2\.\d\b", page) for page in (first, second)] == [["192.0.2.2"], ["192.0.2.1"]]


def test_list_of_zones(api: Api) -> None:
    for name in ("b10.test", "b2.test", "a.zone"):
        api.put(f"/v1/zones/{name}", json={"nameservers": ["ns1"]})
    assert names(api.get("/zones")) == ["a.zone", "b2.test", "b10.test", "example.org"]
    assert "b2.test Internal Not signed 1 1 0s ago by local" in text(api.get("/zones?q=B2").text)


def test_the_delegation_is_compared_with_a_parent_in_the_cluster(api: Api) -> None:
    api.put("/v1/zones/sub.example.org", json={"nameservers": ["ns.example.net"]})
    shown = text(api.get("/zones/sub.example.org/delegation").text)
    assert "Not delegated. Its parent example.org has no NS records for it" in shown
    assert "add these servers as NS records to its parent zone" in shown
    put(api, "sub", "NS", "ns.example.net")
    assert "Delegated" in api.get("/zones/sub.example.org").text
    put(api, "sub", "NS", "old.example.net")
    assert "Delegation differs" in api.get("/zones/sub.example.org").text


@pytest.mark.parametrize("name", ["shop.example.org", "example.org"])
def test_an_untouched_form_keeps_a_name_that_repeats_the_zone(api: Api, name: str) -> None:
    put(api, name, "A", "192.0.2.77")
    [key] = keys(api, "192.0.2.77")
    [shown] = re.findall(r'name="name"[^>]* value="([^"]*)"', api.get(PATH, params={"edit": key}).text)
    assert post(api, record=key, name=shown, type="A", ipv4="192.0.2.78").status_code == 303
    assert rdatas(api, name) == ["192.0.2.78"]


def test_a_selection_has_at_most_one_page(api: Api) -> None:
    """Each key costs a pass over its RRset, which can have thousands of records."""
    put(api, "a", "A", "192.0.2.77")
    version = keys(api, "192.0.2.77")[0].rpartition("/")[2]
    selected = [f"a.example.org./A/{number}/{version}" for number in range(101)]
    refused = post(api, action="delete-selected", step="commit", selected=selected)
    assert "at most 100 records" in refused.text
    assert rdatas(api, "a") == ["192.0.2.77"]


def test_a_link_offers_no_undo_of_the_change_of_another_client(api: Api) -> None:
    rrset = make_rrset(from_text("a", ZONE), A, 60, [bytes(4)])
    index = api.cluster.do(ChangeZone(ZONE, (PutRRset(rrset),)), actor="colleague").index
    assert f"/undo/{index}" not in api.get(PATH, params={"done": index}).text


def test_list_of_zones_counts_the_rows_of_the_editor(api: Api) -> None:
    put(api, "two", "A", "192.0.2.1", "192.0.2.2")
    put(api, "off", "A", "192.0.2.3", disabled=True)
    rows = len(names(api.get(PATH)))
    assert rows < api.cluster.state.zones[ZONE].record_count
    assert f'data-label="Records">{rows}<' in api.get("/zones?q=example.org").text


def test_history_leaves_out_the_records_of_other_zones(api: Api) -> None:
    api.put("/v1/zones/other.test", json={"nameservers": ["ns1.example.org."]}).raise_for_status()
    put(api, "here", "A", "192.0.2.77")
    api.put(
        "/v1/zones/other.test/rrsets/there.other.test/A", json={"rdatas": ["192.0.2.77"]}
    ).raise_for_status()
    preview = send(api, "/records", data="192.0.2.77", new_data="192.0.2.78", step="preview")
    assert api.call("POST", "/records", data=hidden(preview)).status_code == 303
    history = text(api.get(f"{PATH}/history").text)
    assert "here 1m A 192.0.2.78 This also changed 1 other zone." in history
    assert "there" not in history


def test_page_after_a_write_shows_its_warnings(api: Api) -> None:
    saved = post(api, name="mail", type="TXT", text="v=spf1 ip4:192.0.2.256 -all", ttl="60")
    put(api, "mail", "TXT", '"v=spf1 -all"')  # else the page would find the mistake by itself
    assert "not a valid SPF term" in text(api.get(saved.headers["Location"]).text)


def test_form_keeps_the_input_if_the_log_refuses_it(api: Api) -> None:
    page = post(api, name="www", type="CNAME", cname="typed.example.net", ttl="60")
    assert page.status_code == 409
    assert 'value="typed.example.net"' in page.text


def test_disabling_one_of_two_records_keeps_its_lease(api: Api) -> None:
    put(api, "a", "A", "192.0.2.1")
    api.call(
        "PATCH", "/v1/zones/example.org/rrsets/a.example.org/A", json={"add": ["192.0.2.2"], "lease_s": 600}
    )
    post(api, record=keys(api, "192.0.2.2")[0], name="a", type="A", ipv4="192.0.2.2", disabled="on")
    assert stored(api, "a")["disabled_rdatas"] == ["192.0.2.2"]
    assert len(api.cluster.state.leases) == 1


@pytest.mark.parametrize(
    "theirs",
    [["192.0.2.2", "192.0.2.3"], ["192.0.2.2"]],
    ids=["changed", "deleted"],
)
def test_second_save_replaces_only_the_edited_record(api: Api, theirs: list[str]) -> None:
    put(api, "pair", "A", "192.0.2.1", "192.0.2.2")
    key = key_in_form(api.get(PATH, params={"edit": keys(api, "pair")[0]}))
    put(api, "pair", "A", *theirs)
    mine = {"name": "pair", "type": "A", "ipv4": "192.0.2.4"}
    refused = post(api, record=key, **mine)
    assert refused.status_code == 412
    post(api, record=key_in_form(refused), **mine)
    assert rdatas(api, "pair") == ["192.0.2.2", "192.0.2.4"]


@pytest.mark.parametrize(
    ("name", "status"),
    [
        ("www.other.com", 409),
        ("shop.other.de", 409),
        ("api.eu", 303),
        ("a.b.example.org", 303),
        ("db.fra.de", 303),
    ],
)
def test_only_a_new_name_in_another_domain_gets_a_question(api: Api, name: str, status: int) -> None:
    put(api, "web.fra.de", "A", "192.0.2.1")
    assert post(api, name=name, type="A", ipv4="192.0.2.2").status_code == status
