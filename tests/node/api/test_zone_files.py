"""Zones as master files by HTTP: what is written is read back, what is wrong is told with its lines."""

import asyncio

import httpx
import pytest

from node.api.http.holding import hold
from node.api.v1.zone_files import SMALL_FILE_BYTES
from node.imports import zone_file
from node.state.changes import staging
from node.state.model.command import ChangeZone, DeleteZone, PutZone, StageImport
from node.state.model.command_types import LeaseRequest, PutRRset
from node.util.capacity import Holder
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.api.fake_cluster import SETTINGS, ZONE, Api, FakeCluster
from tests.support.api.zone_files import TEXT
from tests.support.state.machine import rrset

FILE = "/v1/zones/example.org/file"


def put(api: Api, text: str, query: str = "", path: str = FILE) -> httpx.Response:
    return api.put(f"{path}?{query}", content=text.encode(), headers={"Content-Type": "text/dns"})


def staged(api: Api) -> list[StageImport]:
    return [entry.command for entry in api.cluster.entries if isinstance(entry.command, StageImport)]


def test_import(api: Api) -> None:
    """One entry, one serial; a service's addresses stay, and what the file does not name goes."""
    api.cluster.do(ChangeZone(ZONE, (PutRRset(rrset("gone", "A", "192.0.2.1")),)))
    serial = api.cluster.state.zones[ZONE].serial
    answer = put(api, TEXT)
    assert answer.status_code == 200, answer.text
    body = answer.json()
    counts = [body[f"rrsets_{what}"] for what in ("added", "changed", "removed")]
    assert body["serial"] == serial + 1
    assert body["changed"] is True
    assert counts == [4, 2, 1]
    assert "+ mail 300 IN A 192.0.2.25 ; rack 4" in body["diff"]
    assert "- gone 60 IN A 192.0.2.1" in body["diff"]
    zone = api.cluster.state.zones[ZONE]
    old = zone.get(from_text("old.example.org"), A)
    assert old is not None
    assert old.disabled is True
    assert api.get("/v1/services/www.example.org").json()["published"][0] == "192.0.2.10"
    assert zone.get(from_text("www.example.org"), A) is not None


def test_repeated_import(api: Api) -> None:
    """An import without a difference leaves the serial alone; so does one of what was exported."""
    put(api, TEXT)
    zone = api.cluster.state.zones[ZONE]
    again = put(api, TEXT).json()
    assert again["diff"] == []
    assert again["changed"] is False
    exported = api.get(FILE)
    assert exported.headers["content-type"].partition(";")[0] == "text/dns"
    assert "mail 300 IN A 192.0.2.25 ; rack 4\n" in exported.text
    assert "; qdns-disabled: old 300 IN A 192.0.2.9\n" in exported.text
    put(api, exported.text)
    put(api, TEXT.replace("NS ns1", "NS NS1").replace("10 mail", "10 MAIL").replace("host", "Host"))
    assert zone is api.cluster.state.zones[ZONE]


def test_dry_run(api: Api) -> None:
    """What would change is told with findings, and nothing is proposed."""
    count = len(api.cluster.entries)
    body = put(api, f"{TEXT}x CNAME gone\n", "dry_run=true").json()
    assert body["is_new"] is False
    assert body["base_serial"] == api.cluster.state.zones[ZONE].serial
    assert body["findings"][:1] == [
        "warning: example.org. NS: there is only one name server (RFC 1034 section 4.1) (line 3)"
    ]
    assert "warning: x.example.org. CNAME: gone.example.org. does not exist (line 8)" in body["findings"]
    assert len(api.cluster.entries) == count


def test_new_zone(api: Api) -> None:
    """A zone that does not exist is made with the file's serial, servers and times."""
    answer = put(api, TEXT.replace(" 1 3600", " 2026 3600"), path="/v1/zones/example.net/file")
    assert answer.status_code == 200
    assert answer.json()["serial"] == 2026
    assert answer.json()["is_new"] is True
    row = api.get("/v1/zones/example.net").json()
    assert row["nameservers"] == ["ns1.example.net."]
    assert row["contact"] == "host.example.net."
    assert row["default_ttl"] == 300
    refused = put(api, "a A 192.0.2.1\n", path="/v1/zones/example.com/file")
    assert refused.status_code == 422
    assert "has no NS records" in refused.json()["detail"]


def test_file_without_ns_records_keeps_the_name_servers(api: Api) -> None:
    before = api.get("/v1/zones/example.org").json()["nameservers"]
    answer = put(api, "a A 192.0.2.1\n")
    assert answer.json()["rrsets_added"] == 1
    assert [text for text in answer.json()["findings"] if text.startswith("error")] == []
    assert api.get("/v1/zones/example.org").json()["nameservers"] == before


def test_errors_have_lines(api: Api) -> None:
    """All bad lines at once, each with its number; a file cannot name other files of this node."""
    before = api.cluster.state.zones
    refused = put(api, "a A 192.0.2.300\nb MX x\n$INCLUDE /etc/passwd\n")
    assert refused.status_code == 422
    assert refused.json()["errors"] == [
        {"pointer": "line 1", "message": "192.0.2.300 is not an IPv4 address"},
        {"pointer": "line 2", "message": "'x' is not a record of type MX: expecting an integer"},
        {"pointer": "line 3", "message": "$INCLUDE is not allowed here"},
    ]
    assert before is api.cluster.state.zones
    assert "the file contains no records" in put(api, "; nothing\n").json()["detail"]
    assert put(api, TEXT, "dry_run=maybe").status_code == 400


def test_if_serial(api: Api) -> None:
    """An import bound to a serial is refused when the zone has moved on."""
    serial = api.cluster.state.zones[ZONE].serial
    refused = put(api, TEXT, f"if_serial={serial + 7}")
    assert refused.status_code == 412
    assert f"not {serial + 7}" in refused.json()["detail"]
    assert put(api, TEXT, f"if_serial={serial}").status_code == 200


@pytest.mark.parametrize(
    ("given", "is_signed", "serial", "warnings"),
    [
        (7, False, 51, ["the zone gets the serial 51 instead of 7"]),
        (50, False, 51, ["the zone gets the serial 51 instead of 50"]),
        (51, False, 51, []),
        (7, True, 7, ["the serial 7 may not be newer than that of a former zone of this name"]),
        (51, True, 51, []),
    ],
)
def test_import_after_a_deletion_warns_of_an_old_serial(
    api: Api, given: int, is_signed: bool, serial: int, warnings: list[str]
) -> None:
    path = "/v1/zones/example.net/file"
    put(api, TEXT.replace(" 1 3600", " 50 3600"), path=path)
    api.cluster.do(DeleteZone(from_text("example.net")))
    signature = "@ RRSIG SOA 13 2 300 20300101000000 20200101000000 1 @ AAAA\n" if is_signed else ""
    report = put(api, TEXT.replace(" 1 3600", f" {given} 3600") + signature, path=path).json()
    about_serial = [finding for finding in report["findings"] if "former zone" in finding]
    assert report["serial"] == serial
    assert [finding.removeprefix("warning: ").partition(",")[0] for finding in about_serial] == warnings


def test_signed_zone(api: Api) -> None:
    """The signer's serial is taken and must be newer; a zone that is no longer signed is worth a warning."""
    path = "/v1/zones/example.net/file"
    sign = "@ RRSIG SOA 13 2 300 20300101000000 20200101000000 1 @ {}\nx HTTPS 1 {}\n"
    put(api, TEXT.replace(" 1 3600", " 50 3600") + sign.format("AAAA", "Svc"), path=path)
    old = put(api, TEXT + sign.format("BBBB", "Svc"), path=path)
    assert old.status_code == 422
    assert "serial 1 is not newer than 50, and its signature" in old.text
    new = put(api, TEXT.replace(" 1 3600", " 70 3600") + sign.format("BBBB", "svc"), path=path).json()
    assert new["serial"] == 70
    assert new["rrsets_changed"] == 2
    refused = api.put("/v1/zones/example.net/rrsets/a.example.net/A", json={"rdatas": ["192.0.2.1"]})
    assert refused.status_code == 409
    assert "is signed elsewhere" in refused.json()["detail"]
    tenant = put(api, TEXT.replace(" 1 3600", " 90 3600") + sign.format("BBBB", "svc"))
    assert tenant.status_code == 409
    assert "the service www.example.org. changes its records" in tenant.text
    plain = put(api, TEXT, "dry_run=true", path=path).json()
    assert "warning: the zone is signed now and the file is not" in plain["findings"][0]
    assert "wait two days" in plain["findings"][0]


def test_leased_records_stay(api: Api) -> None:
    """What registered itself with a lease is not taken away by a file that does not know it."""
    host = from_text("host.example.org")
    key = LeaseKey(ZONE, host, A)
    change = PutRRset(rrset("host", "A", "192.0.2.7"))
    api.cluster.do(ChangeZone(ZONE, (change,), leases=(LeaseRequest(key, 90),)))
    put(api, TEXT)
    assert api.cluster.state.zones[ZONE].get(host, A) is not None
    assert key in api.cluster.state.leases


@pytest.mark.parametrize("is_new", [False, True])
def test_large_import(api: Api, is_new: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """An import that is no single entry is staged, and all of it shows at one index."""
    monkeypatch.setattr(zone_file, "SINGLE_ENTRY_CHANGES_MAX", 20)
    monkeypatch.setattr(staging, "PART_CHANGES", 10)
    path = "/v1/zones/example.net/file" if is_new else FILE
    text = TEXT + "".join(f"h{number} A 192.0.2.{number}\n" for number in range(40))
    answer = put(api, text, path=path)
    assert answer.status_code == 200, answer.text
    assert len(staged(api)) == 5
    assert len(api.cluster.state.imports) == 0
    assert put(api, text, path=path).status_code == 200
    assert len(staged(api)) == 5


def test_concurrent_change(api: Api) -> None:
    """Somebody else's change between reading and writing is not lost: the file is held against it anew."""
    api.cluster.before = lambda: (
        api.cluster.do(ChangeZone(ZONE, (PutRRset(rrset("x", "A", "192.0.2.1")),))) and None
    )
    body = put(api, TEXT).json()
    assert "- x 60 IN A 192.0.2.1" in body["diff"]
    assert from_text("x.example.org") not in api.cluster.state.zones[ZONE].nodes


def test_serial_policy_keep(api: Api) -> None:
    """With the policy keep another content needs a newer serial, which becomes the zone's."""
    api.cluster.do(PutZone(ZONE, SETTINGS, serial_policy="keep"))
    refused = put(api, TEXT)
    assert refused.status_code == 422
    assert "is not newer than" in refused.json()["detail"]
    assert put(api, TEXT.replace(" 1 3600", " 2026112501 3600")).json()["serial"] == 2026112501
    body = {"nameservers": ["ns1.example.org"], "contact": "host.example.org", "serial_policy": "date"}
    assert api.put("/v1/zones/example.org", json=body).is_success
    assert api.get("/v1/zones/example.org").json()["serial_policy"] == "date"


def test_check(api: Api) -> None:
    """What is wrong with a zone is listed for programs."""
    put(api, f"{TEXT}x CNAME gone\n")
    items = api.get("/v1/zones/example.org/check").json()["items"]
    assert {
        "level": "warning",
        "name": "x.example.org",
        "type": "CNAME",
        "text": "gone.example.org. does not exist",
    } in items
    assert api.get("/v1/zones/example.com/check").status_code == 404


@pytest.mark.parametrize(
    ("text", "hold_s", "status"),
    [(TEXT, 0.2, 200), (TEXT + ";" * SMALL_FILE_BYTES, None, 429)],
    ids=("small", "large"),
)
def test_one_import_per_token(cluster: FakeCluster, text: str, hold_s: float | None, status: int) -> None:
    """A second import by the same token waits if its file is small, and is refused if it is large."""
    api = Api(cluster)

    async def second(client: httpx.AsyncClient) -> httpx.Response:
        with hold(api.context.imports, Holder("local", is_admin=True)):
            put = asyncio.create_task(client.put(f"{FILE}?dry_run=true", content=text.encode()))
            await asyncio.wait([put], timeout=hold_s)
        return await put

    assert api.run(second).status_code == status


def test_line_appended_to_an_export_gets_the_default_ttl(api: Api) -> None:
    """The last record of the export is the service's, with a few seconds."""
    put(api, api.get(FILE).text + "new A 192.0.2.9\n").raise_for_status()
    added = api.get("/v1/zones/example.org/rrsets/new.example.org/A").json()
    assert added["ttl"] == SETTINGS.default_ttl
