"""The review of a write: which harms are refused, and how a client accepts them."""

from hashlib import sha256
from typing import Any
from unittest.mock import Mock

import httpx
import pytest
from msgspec.structs import replace

from node.api import dispatch
from node.api.review import rules
from node.api.review.rules import RULES
from node.compat.etcd.keys import INVALID_FIELD
from node.imports import zone_file
from node.monitoring.context import Token
from node.state.changes import audit
from node.state.changes.plan import DesiredState
from node.state.model.command import ChangeZone, PutService, PutZone
from node.state.model.command_types import DeleteRRset
from node.zone.name import from_text
from node.zone.rrset import TXT
from raft.proposal import Committed, NotCommitted, Outcome
from tests.support.api import plans
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import SETTINGS, WWW, ZONE, Api, FakeCluster, service
from tests.support.api.findings import ACCEPT, harms_of, warnings_of
from tests.support.api.forms import hidden, send
from tests.support.api.pages import text
from tests.support.documents import ROOT

APEX_TXT = "/v1/zones/example.org/rrsets/example.org/TXT"
SPF = '"v=spf1 mx -all"'
OTHER_SPF = '"v=spf1 a -all"'
NEW_ZONE = {"nameservers": ["ns.example.net"]}
SHOP = from_text("shop.test")
STORE = from_text("store.example.org")


def add_text(api: Api, rdata: str, query: str = "", **options: Any) -> httpx.Response:
    return api.call("PATCH", APEX_TXT + query, json={"add": [rdata]}, **options)


def count_texts(cluster: FakeCluster) -> int:
    rrset = cluster.state.zones[ZONE].get(ZONE, TXT)
    return len(rrset.rdatas) if rrset else 0


@pytest.fixture(name="with_spf")
def _with_spf(api: Api) -> Api:
    add_text(api, SPF).raise_for_status()
    return api


# --- the mechanism ----------------------------------------------------------------------------------


def test_refusal_names_the_harm_and_writes_nothing(with_spf: Api) -> None:
    entry_count = len(with_spf.cluster.entries)
    response = add_text(with_spf, OTHER_SPF, headers={"Idempotency-Key": "one"})
    assert response.status_code == 409
    assert harms_of(response) == ["mail_policy_doubled"]
    assert "accept_loss=true" in response.json()["hint"]
    assert len(with_spf.cluster.entries) == entry_count


def test_accepted_harm_is_the_first_warning(with_spf: Api) -> None:
    assert "gets a second SPF record" in warnings_of(add_text(with_spf, OTHER_SPF, ACCEPT))[0]
    assert count_texts(with_spf.cluster) == 2


def test_second_policy_gets_one_warning(with_spf: Api) -> None:
    assert len(warnings_of(add_text(with_spf, OTHER_SPF, ACCEPT))) == 1


def test_retry_of_a_committed_write_is_no_harm(api: Api) -> None:
    """The first attempt added the only policy. This node learns of it, and of a later change, when it catches up."""
    cluster = api.cluster
    key = {"Idempotency-Key": "one"}
    add_text(api, OTHER_SPF).raise_for_status()
    outdated = cluster.state
    api.call("DELETE", APEX_TXT).raise_for_status()
    add_text(api, SPF, headers=key).raise_for_status()
    api.put(APEX_TXT, json={"rdatas": [OTHER_SPF]}).raise_for_status()
    current = cluster.state
    cluster.state = outdated

    async def catch_up(_timeout_s: float) -> Outcome:
        cluster.state = current
        return Committed(current.index, None)

    api.context.cluster.read_index = catch_up
    assert add_text(api, SPF, headers=key).is_success
    assert count_texts(cluster) == 1


def test_dry_run_reports_the_harm(with_spf: Api) -> None:
    response = add_text(with_spf, OTHER_SPF, "?dry_run=true")
    assert response.status_code == 200
    assert harms_of(response) == ["mail_policy_doubled"]


def test_node_catches_up_before_it_refuses(with_spf: Api) -> None:
    cluster = with_spf.cluster

    async def catch_up(_timeout_s: float) -> Outcome:
        cluster.do(ChangeZone(ZONE, (DeleteRRset(ZONE, TXT),)))
        return Committed(cluster.state.index, None)

    with_spf.context.cluster.read_index = catch_up
    assert add_text(with_spf, OTHER_SPF).is_success


def test_node_without_a_quorum_does_not_blame_the_write(with_spf: Api) -> None:
    with_spf.cluster.refusal = NotCommitted("no-quorum", "")
    assert add_text(with_spf, OTHER_SPF).json()["code"] == "no_quorum"


def test_harm_of_a_simultaneous_write_is_a_warning(api: Api) -> None:
    wiki = "/v1/zones/example.org/rrsets/wiki.team.example.org/A"
    api.put(wiki, json={"rdatas": ["192.0.2.1"]}).raise_for_status()
    addition = api.cluster.entries[-1].command
    api.call("DELETE", wiki).raise_for_status()

    def add_after_the_gates(*_arguments: object) -> bool:
        api.cluster.do(addition)
        return False

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(dispatch, "may_harm", add_after_the_gates)
        response = api.put("/v1/zones/team.example.org", json=NEW_ZONE)
    assert "wiki.team.example.org" in warnings_of(response)[0]


def test_ordinary_writes_are_not_tried_first(with_spf: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    trial = Mock()
    monkeypatch.setattr(dispatch, "try_for_harms", trial)
    add_text(with_spf, '"verification=abc"', "?dry_run=true").raise_for_status()
    with_spf.put(
        "/v1/zones/example.org/rrsets/a.example.org/A", json={"rdatas": ["192.0.2.1"]}
    ).raise_for_status()
    with_spf.put("/v1/zones/lab.example.org", json=NEW_ZONE).raise_for_status()
    drain(with_spf)
    trial.assert_not_called()


def test_write_of_an_address_skips_the_rules_that_cannot_apply(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    rule = Mock(return_value=())
    for_addresses = (
        "wildcard_ended",
        "other_cluster",
    )  # the file of another cluster may change only an address
    others = [gated for gated in RULES if gated.gate and gated.code not in for_addresses]
    monkeypatch.setattr(rules, "RULES", [gated._replace(find=rule, gate=rule) for gated in others])
    api.put("/v1/zones/example.org/rrsets/a.example.org/A", json={"rdatas": ["192.0.2.1"]}).raise_for_status()
    rule.assert_not_called()


def test_plan_and_dry_run_have_the_warnings_of_the_write(api: Api) -> None:
    preferring = replace(api.cluster.state.services[WWW].service, prefer="site")
    planned = warnings_of(plans.post(api, "/v1/plan", DesiredState(services=(preferring,))))
    tried = warnings_of(plans.post(api, "/v1/apply?dry_run=true", DesiredState(services=(preferring,))))
    written = warnings_of(plans.post(api, "/v1/apply", DesiredState(services=(preferring,))))
    assert written
    assert planned == written
    assert tried == written


def test_manual_lists_every_harm() -> None:
    page = (ROOT / "docs/reference/harmful-writes.md").read_text()
    assert [rule.code for rule in RULES if rule.gate and f"| `{rule.code}` |" not in page] == []


# --- mail_policy_doubled ----------------------------------------------------------------------------


def test_second_dmarc_record_is_refused(api: Api) -> None:
    path = "/v1/zones/example.org/rrsets/_dmarc.example.org/TXT"
    api.put(path, json={"rdatas": ['"v=DMARC1; p=none"']}).raise_for_status()
    response = api.put(path, json={"rdatas": ['"v=DMARC1; p=none"', '"v=DMARC1; p=reject"']})
    assert "gets a second DMARC record" in response.json()["detail"]


@pytest.mark.parametrize(
    "body", [{"add": [SPF]}, {"add": ['"verification=abc"']}, {"remove": [SPF], "add": [OTHER_SPF]}]
)
def test_changes_that_leave_one_policy_pass(with_spf: Api, body: dict[str, list[str]]) -> None:
    assert with_spf.call("PATCH", APEX_TXT, json=body).is_success


def test_invalid_policy_is_not_asked_about_again(api: Api) -> None:
    invalid = '"v=spf1 typo other -all"'
    add_text(api, invalid).raise_for_status()
    assert api.call("PATCH", APEX_TXT, json={"remove": [invalid], "add": ['"v=spf1 typo -all"']}).is_success


def test_two_policies_are_not_asked_about_again(with_spf: Api) -> None:
    add_text(with_spf, OTHER_SPF, ACCEPT).raise_for_status()
    assert add_text(with_spf, '"v=spf1 -all"').is_success


@pytest.mark.parametrize("changes_max", [0, 1000])
def test_import_with_a_second_policy(with_spf: Api, monkeypatch: pytest.MonkeyPatch, changes_max: int) -> None:
    monkeypatch.setattr(zone_file, "SINGLE_ENTRY_CHANGES_MAX", changes_max)
    file = f"@ NS ns1\n@ TXT {SPF}\n@ TXT {OTHER_SPF}\n"
    assert (
        "second SPF" in with_spf.put("/v1/zones/example.org/file?dry_run=true", content=file).json()["harms"][0]
    )
    assert harms_of(with_spf.put("/v1/zones/example.org/file", content=file)) == ["mail_policy_doubled"]


def test_undo_brings_two_policies_back_only_on_purpose(with_spf: Api) -> None:
    add_text(with_spf, OTHER_SPF, ACCEPT).raise_for_status()
    index = with_spf.put(APEX_TXT, json={"rdatas": [SPF]}).json()["index"]
    path = f"/v1/audit/{index}/undo"
    assert harms_of(with_spf.call("POST", path, json={})) == ["mail_policy_doubled"]
    with_spf.call("POST", path + ACCEPT, json={}).raise_for_status()
    assert count_texts(with_spf.cluster) == 2


# --- secret_in_check --------------------------------------------------------------------------------


def put_check(api: Api, headers: dict[str, str], query: str = "") -> httpx.Response:
    body = {"healthcheck": {"url": "http://{}:80/", "headers": headers}, "endpoints": ["192.0.2.10"]}
    return api.put(f"/v1/services/web.example.org{query}", json=body)


@pytest.mark.parametrize("header", ["authorization", "X-Api-Key", "Cookie"])
def test_new_secret_header_is_refused(api: Api, header: str) -> None:
    put_check(api, {"Accept": "text/plain"}).raise_for_status()
    response = put_check(api, {header: "Bearer hunter2"})
    assert harms_of(response) == ["secret_in_check"]
    assert "hunter2" not in response.text


def test_an_accepted_secret_does_not_cover_another_header(api: Api) -> None:
    put_check(api, {"Cookie": "lang=en"}, ACCEPT).raise_for_status()
    assert harms_of(put_check(api, {"Cookie": "lang=en", "X-Api-Key": "hunter2"})) == ["secret_in_check"]


def test_renewed_secret_is_no_new_risk(api: Api) -> None:
    put_check(api, {"Authorization": "Bearer march"}, ACCEPT).raise_for_status()
    assert put_check(api, {"Authorization": "Bearer april"}).is_success


def test_secret_of_a_renamed_service_is_no_new_risk(api: Api) -> None:
    put_check(api, {"Authorization": "Bearer march"}, ACCEPT).raise_for_status()
    assert rename(api, "web.example.org").is_success


# --- internal_zone_public ---------------------------------------------------------------------------


def test_only_the_first_internal_zone_is_refused(cluster: FakeCluster) -> None:
    api = Api(cluster, dns__server__addresses=("11.0.0.1:53",))
    assert api.put("/v1/zones/demo.test", json=NEW_ZONE).is_success
    assert harms_of(api.put("/v1/zones/office.internal", json=NEW_ZONE)) == ["internal_zone_public"]
    assert api.put(f"/v1/zones/office.internal{ACCEPT}", json=NEW_ZONE).is_success
    assert "public addresses" in warnings_of(api.put("/v1/zones/10.in-addr.arpa", json=NEW_ZONE))[0]


def test_internal_secondary_zone_is_refused(cluster: FakeCluster) -> None:
    api = Api(cluster, dns__server__addresses=("11.0.0.1:53",))
    response = api.put("/v1/zones/office.internal/source", json={"primary": ["11.0.0.9"]})
    assert harms_of(response) == ["internal_zone_public"]


# --- endpoint_returns -------------------------------------------------------------------------------


def drain(api: Api) -> None:
    api.put("/v1/services/www.example.org/endpoints/192.0.2.10/drain", json={}).raise_for_status()


def rename(api: Api, old: str = "www.example.org", query: str = "") -> httpx.Response:
    definition = api.get(f"/v1/services/{old}").json()["definition"]
    operations = [
        {"method": "DELETE", "path": f"/v1/services/{old}"},
        {
            "method": "PUT",
            "path": "/v1/services/store.example.org",
            "body": definition | {"fqdn": "store.example.org"},
        },
    ]
    return api.call("POST", f"/v1/batch{query}", json={"operations": operations})


def test_rename_with_a_drained_endpoint_is_refused(api: Api) -> None:
    drain(api)
    response = rename(api)
    assert harms_of(response) == ["endpoint_returns"]
    assert "192.0.2.10 is drained in www.example.org" in response.json()["detail"]


def test_refusal_of_a_rename_names_both_overrides(api: Api) -> None:
    drain(api)
    api.put("/v1/services/www.example.org/endpoints/192.0.2.10/force", json={"verdict": "down"})
    assert "192.0.2.10 is drained and forced down in" in rename(api).json()["detail"]


def test_rename_with_an_endpoint_that_waits_for_its_failback_is_refused(api: Api) -> None:
    body = {"healthcheck": "tcp://{}:80", "endpoints": ["192.0.2.1", "192.0.2.2"]}
    api.put("/v1/services/db.example.org", json=body | {"mode": "active-standby", "failback": "manual"})
    for address, is_up in (("192.0.2.1", True), ("192.0.2.2", True), ("192.0.2.1", False), ("192.0.2.1", True)):
        api.cluster.vote(address, is_up, "ns1", "ns2", "ns3", fqdn=from_text("db.example.org"))
    assert "192.0.2.1 is waiting for its failback" in rename(api, "db.example.org").json()["detail"]


def test_rename_without_overrides_passes(api: Api) -> None:
    assert rename(api).is_success


def test_endpoint_that_the_other_service_had_already_does_not_return(api: Api) -> None:
    api.cluster.do(PutService(service("192.0.2.10", fqdn=STORE)))
    drain(api)
    assert rename(api).is_success


def test_undo_of_a_rename_is_refused_too(api: Api) -> None:
    for target in api.cluster.state.targets:  # otherwise the undo would leave the new service alone
        api.call("DELETE", f"/v1/push/{target}").raise_for_status()
    index = rename(api).json()["index"]
    api.put("/v1/services/store.example.org/endpoints/192.0.2.10/drain", json={}).raise_for_status()
    assert harms_of(api.get(f"/v1/audit/{index}/undo")) == ["endpoint_returns"]
    assert harms_of(api.call("POST", f"/v1/audit/{index}/undo", json={})) == ["endpoint_returns"]

    page = api.get(f"/undo/{index}")
    assert "is drained in store.example.org" in text(page.text)
    assert api.call("POST", f"/undo/{index}", data=hidden(page)).is_redirect
    assert WWW in api.cluster.state.services


# --- keys_deleted, name_server_pruned ---------------------------------------------------------------


def test_prune_of_a_signed_zone_is_refused(api: Api) -> None:
    api.cluster.do(PutZone(SHOP, SETTINGS))
    sign(api.cluster, SHOP)
    assert harms_of(plans.post(api, "/v1/plan", plans.FILE, prune=True)) == ["keys_deleted"]
    assert harms_of(plans.post(api, "/v1/apply", plans.FILE, prune=True)) == ["keys_deleted"]


def test_signed_zone_that_is_deleted_by_name_only_has_no_undo(api: Api) -> None:
    api.cluster.do(PutZone(SHOP, SETTINGS))
    sign(api.cluster, SHOP)
    findings = api.call("DELETE", "/v1/zones/shop.test?dry_run=true").json()["findings"]
    assert [finding["code"] for finding in findings] == ["no_undo"]
    assert api.call("DELETE", "/v1/zones/shop.test").is_success


@pytest.mark.parametrize(("stays", "harms"), [(True, ["name_server_pruned"]), (False, [])])
def test_prune_of_a_service_that_is_a_name_server(api: Api, stays: bool, harms: list[str]) -> None:
    server = from_text("ns2.shop.test")
    other = from_text("ns1.shop.test")  # without it, the log itself would refuse
    with_server = PutZone(SHOP, replace(SETTINGS, nameservers=(other, server)))
    api.cluster.do(with_server)
    api.put("/v1/zones/shop.test/rrsets/ns1.shop.test/A", json={"rdatas": ["192.0.2.54"]}).raise_for_status()
    api.cluster.do(PutService(replace(service("192.0.2.53", fqdn=server), zone=SHOP)))
    without = PutZone(SHOP, replace(SETTINGS, nameservers=(other,)))
    desired = replace(plans.FILE, zones=(*plans.FILE.zones, with_server if stays else without))
    assert harms_of(plans.post(api, "/v1/apply", desired, prune=True)) == harms


# --- no_undo ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(("bytes_max", "is_final"), [(10, True), (100_000, False)])
def test_preview_of_an_import_says_if_it_is_final(
    with_spf: Api, monkeypatch: pytest.MonkeyPatch, bytes_max: int, is_final: bool
) -> None:
    monkeypatch.setattr(audit, "ENTRY_BYTES_MAX", bytes_max)
    response = with_spf.put("/v1/zones/example.org/file?dry_run=true", content="@ NS ns1\n")
    assert ("cannot be undone" in " ".join(warnings_of(response))) is is_final


# --- other protocols --------------------------------------------------------------------------------


def test_etcd_refuses_a_harmful_new_zone_as_invalid(cluster: FakeCluster) -> None:
    api = Api(cluster, dev=True, dns__server__addresses=("11.0.0.1:53",))
    error = api.put(f"/v2/keys/helix/internal/office/db/A{ACCEPT}", data={"value": "10.0.0.1"}).json()
    assert error["errorCode"] == INVALID_FIELD
    assert "the nodes answer at public addresses" in error["cause"]
    assert from_text("office.internal") not in cluster.state.zones


def test_dyndns_creates_no_zone(cluster: FakeCluster) -> None:
    admin = Token("admin", sha256(b"qdns_admin").hexdigest(), ("admin",))
    api = Api(cluster, dev=True, tokens=(admin,), dns__server__addresses=("11.0.0.1:53",))
    response = api.call(
        "GET", "/nic/update?hostname=db.office.internal&myip=11.0.0.7", auth=("any", "qdns_admin")
    )
    assert response.text == "nohost\n"
    assert from_text("office.internal") not in cluster.state.zones


def test_external_dns_creates_no_zone(cluster: FakeCluster) -> None:
    api = Api(cluster, dev=True, dns__server__addresses=("11.0.0.1:53",))
    created = {"dnsName": "db.office.internal", "recordType": "A", "targets": ["10.0.0.1"]}
    api.call("POST", "/external-dns/records", json={"create": [created]})
    assert from_text("office.internal") not in cluster.state.zones


def test_external_dns_takes_a_delegation_as_written(api: Api) -> None:
    api.put("/v1/zones/example.org/rrsets/wiki.team.example.org/A", json={"rdatas": ["192.0.2.1"]})
    created = {"dnsName": "team.example.org", "recordType": "NS", "targets": ["ns.example.net"]}
    response = api.call("POST", "/external-dns/records", json={"create": [created]})
    assert "wiki.team.example.org" in warnings_of(response)[0]


# --- the dashboard ----------------------------------------------------------------------------------


def test_form_without_a_preview_asks_on_a_page_of_its_own(cluster: FakeCluster) -> None:
    api = Api(cluster, dns__server__addresses=("11.0.0.1:53",))
    question = send(api, "/new-zone", name="office.internal", nameservers="ns.example.net")
    assert "Apply this change?" in question.text
    assert "the nodes answer at public addresses" in question.text
    assert "allow_empty" not in hidden(question)
    assert api.call("POST", "/new-zone", data=hidden(question)).is_redirect


def test_preview_without_a_harm_accepts_none(api: Api) -> None:
    preview = send(api, "/new-zone", name="team.example.org", file="@ NS ns.example.net.")
    api.put("/v1/zones/example.org/rrsets/wiki.team.example.org/A", json={"rdatas": ["192.0.2.1"]})
    question = api.call("POST", "/new-zone", data=hidden(preview))
    assert "wiki.team.example.org" in question.text
    assert api.call("POST", "/new-zone", data=hidden(question)).is_redirect


def test_button_accepts_only_the_harms_that_it_showed(api: Api) -> None:
    api.put("/v1/zones/example.org/rrsets/wiki.team.example.org/A", json={"rdatas": ["192.0.2.1"]})
    preview = send(api, "/new-zone", name="team.example.org", file="@ NS ns.example.net.", accept_loss="on")
    assert "wiki.team.example.org" in preview.text
    api.put("/v1/zones/example.org/rrsets/shop.team.example.org/A", json={"rdatas": ["192.0.2.1"]})
    question = api.call("POST", "/new-zone", data=hidden(preview))
    assert "shop.team.example.org" in question.text
    assert api.call("POST", "/new-zone", data=hidden(question)).is_redirect
