"""Failures and pauses of ACME orders. tests/live/docs/test_public_certificate.py has a real CA."""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import requests

from node.api.waiting.progress import ServerProgress
from node.certificates.acme_store import AcmeError, AcmeStore
from node.certificates.issuing import create_ca, issue_server_certificate
from node.config.schema import AcmeTable
from node.daemon.acme_renewer import ORDER_S_MAX, AcmeRenewer
from node.state.model.command_types import AddRdatas, RemoveRdatas
from node.util.faults import faults
from node.util.http_client import HttpError
from node.zone.name import from_text
from raft.proposal import Committed
from tests.support.acme_server import URL, AcmeServer, make_response

HOST = "dns.example.com"


class Voter:
    def __init__(self, data_dir: Path) -> None:
        self.data_dir = data_dir
        self.now_s = int(time.time())
        self.fetch = Mock(side_effect=HttpError("timeout", "timed out"))
        self.confirm = AsyncMock(return_value=ServerProgress())
        self.cluster = Mock(latest_ms=lambda: 1000 * self.now_s, is_current=AsyncMock(return_value=True))
        self.cluster.propose = AsyncMock(return_value=Committed(1, None))
        zone = from_text("example.com")
        self.cluster.state.zones = {zone: SimpleNamespace(name=zone)}

    def restart(self, after_s: int = 0, name: str = HOST) -> str:
        """Let a new renewer check once, and return its faults."""
        self.now_s += after_s
        faults.end("acme_failed")
        own = Mock(hosts={"ns1.example.com"})
        asyncio.run(AcmeRenewer(AcmeTable([name]), self.data_dir, own, self.cluster, self.confirm).check())
        return "\n".join(f"{fault.severity}: {fault.text}" for fault in faults.present())


@pytest.fixture(name="voter")
def _voter(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Voter:
    voter = Voter(tmp_path)
    monkeypatch.setattr("node.certificates.acme_order.fetch", voter.fetch)
    return voter


@pytest.fixture(name="order")
def _order(monkeypatch: pytest.MonkeyPatch) -> Mock:
    pair = issue_server_certificate(create_ca("public"), "public", [HOST], days=90)
    order = Mock(records=[(HOST, "proof")], finish=Mock(return_value=pair.certificate + pair.key))
    monkeypatch.setattr("node.certificates.acme_order.AcmeOrder", Mock(return_value=order))
    return order


def test_backoff_outlasts_restarts(voter: Voter) -> None:
    for _ in range(30):
        assert "cannot reach the CA: timed out" in voter.restart(after_s=120)
    assert voter.fetch.call_count == 5
    voter.restart(name="other.example.com")
    assert voter.fetch.call_count == 6
    (voter.data_dir / "acme-backoff").unlink()
    voter.restart(name="other.example.com")
    assert voter.fetch.call_count == 7


def test_retry_after_is_obeyed(voter: Voter) -> None:
    body = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many"}
    response = make_response(429, body, {"Retry-After": "200000"})
    voter.fetch.side_effect = [response, response]
    for after_s, requests_sent in ((0, 1), (199_999, 1), (1, 2)):
        assert "the CA refuses: too many" in voter.restart(after_s)
        assert voter.fetch.call_count == requests_sent


def test_local_faults_cost_no_order(voter: Voter) -> None:
    assert "not in any zone" in voter.restart(name="dns.example.org")
    (voter.data_dir / "acme-backoff.new").mkdir()
    assert "Is a directory" in voter.restart()
    voter.fetch.assert_not_called()


def test_name_of_the_own_certificate_is_reported(voter: Voter) -> None:
    assert "use another name" in voter.restart(name="ns1.example.com")


def test_no_validation_while_a_server_lags(voter: Voter, order: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.daemon.acme_renewer.CONFIRM_S_MAX", 0)
    voter.confirm.return_value.unconfirmed = {"ns2": "it is behind"}
    voter.confirm.return_value.outdated = {"ns2"}
    assert "ns2: it is behind" in voter.restart()
    order.finish.assert_not_called()
    changes = [call.args[0].changes[0] for call in voter.cluster.propose.call_args_list]
    assert list(map(type, changes)) == [AddRdatas, RemoveRdatas]


def test_unreachable_server_stops_no_order(voter: Voter, order: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.daemon.acme_renewer.CONFIRM_S_MAX", 0)
    voter.confirm.return_value.unconfirmed = {"ns2": "it does not answer"}
    assert not voter.restart()
    order.finish.assert_called_once()


def serve_ca(voter: Voter, **fields: object) -> None:
    """Let a CA answer all requests with one object, which has the fields of all ACME resources."""
    body = dict.fromkeys(("newNonce", "newAccount", "newOrder", "finalize"), "https://ca.test/") | {
        "status": "valid",
        "identifier": {"type": "dns", "value": HOST},
        "authorizations": ["https://ca.test/"],
        "certificate": "https://ca.test/chain",
    }
    pair = issue_server_certificate(create_ca("public"), "public", [HOST], days=90)

    def respond(_method: str, url: str, *_limits: object, **_options: object) -> requests.Response:
        headers = {"Replay-Nonce": "AAAA", "Location": "https://ca.test/", "Retry-After": "0"}
        contents = {"chain": pair.certificate + pair.key, "nested": b"[" * 200_000}
        return make_response(201, contents.get(url.rpartition("/")[2], body | fields), headers)

    voter.fetch.side_effect = respond


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        pytest.param({}, "do not match", id="key of the CA"),
        pytest.param({"newOrder": "https://ca.test/nested"}, "not valid ACME", id="nesting"),
        pytest.param({"newOrder": "http://127.0.0.1/"}, "without HTTPS", id="plain HTTP"),
        pytest.param({"authorizations": ["https://ca.test/"] * 2}, "more challenges", id="challenges"),
        pytest.param({"status": "processing", "authorizations": []}, "in time", id="endless"),
    ],
)
def test_hostile_ca(
    voter: Voter, monkeypatch: pytest.MonkeyPatch, fields: dict[str, object], cause: str
) -> None:
    monkeypatch.setattr("acme.client.time", Mock())
    monkeypatch.setattr("node.certificates.acme_order._REQUESTS_MAX", 20)
    serve_ca(voter, **fields)
    assert cause in voter.restart()
    assert voter.fetch.call_count <= 20
    assert not list(voter.data_dir.glob("acme-certificate*"))


def test_interrupted_order_leaves_a_lease_and_a_pause(voter: Voter, order: Mock) -> None:
    voter.confirm.side_effect = asyncio.CancelledError
    with pytest.raises(asyncio.CancelledError):
        voter.restart()
    (lease,) = voter.cluster.propose.call_args.args[0].leases
    assert lease.key.rdata == b"\x05proof"
    assert lease.ttl_s == ORDER_S_MAX
    assert "was interrupted" in voter.restart()


def test_wrong_clock_causes_no_flood_of_orders(voter: Voter, order: Mock) -> None:
    assert "already due" in voter.restart(after_s=70 * 86_400)
    assert "a clock may be wrong" in voter.restart()
    order.finish.assert_called_once()


@pytest.mark.parametrize("days", [-10, 100])
def test_certificate_for_another_time_is_refused(voter: Voter, order: Mock, days: int) -> None:
    assert "a clock may be wrong" in voter.restart(after_s=days * 86_400)
    assert not (voter.data_dir / "acme-certificate.pem").exists()


def test_expired_certificate_is_critical(voter: Voter, order: Mock) -> None:
    renewer = AcmeRenewer(AcmeTable([HOST]), voter.data_dir, Mock(hosts=()), voter.cluster, voter.confirm)
    asyncio.run(renewer.check())
    voter.now_s += 100 * 86_400
    asyncio.run(renewer.check())
    assert [fault.severity for fault in faults.present()] == ["critical"]


def test_stored_certificate(tmp_path: Path, order: Mock) -> None:
    store = AcmeStore(tmp_path, "https://staging.example", [HOST])
    store.save_certificate(order.finish(), time.time())
    wrong = issue_server_certificate(create_ca("public"), "public", ["other.example.com"])
    with pytest.raises(AcmeError, match="other names"):
        store.save_certificate(wrong.certificate + wrong.key, time.time())
    assert round((store.load_certificate().renew_at_s - time.time()) / 86_400) == 60
    assert AcmeStore(tmp_path, "https://production.example", [HOST]).load_certificate().renew_at_s == 0


# --- with a CA that follows the protocol ----------------------------------------------------------

LOST = HttpError("timeout", "timed out")


@pytest.fixture(name="pauses")
def _pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Collect the pauses before repeated requests, in place of waiting."""
    pauses: list[float] = []
    monkeypatch.setattr("acme.client.time", Mock())
    monkeypatch.setattr("node.certificates.acme_order.time", Mock(wraps=time, sleep=pauses.append))
    return pauses


@pytest.fixture(name="ca")
def _ca(voter: Voter, pauses: list[float]) -> AcmeServer:
    def has_record(text: str) -> bool:
        (records,) = voter.confirm.call_args.args[0].values()
        return any(text.encode() in rrset.rdatas[0] for rrset in records)

    ca = AcmeServer(lambda: voter.now_s, has_record)
    voter.fetch.side_effect = ca.fetch
    return ca


def start_renewer(voter: Voter) -> Callable[[int], list[str]]:
    """Return a function that lets seconds pass, checks once, and returns the codes of the faults."""
    table = AcmeTable([HOST], directory=f"{URL}/directory")
    renewer = AcmeRenewer(table, voter.data_dir, Mock(hosts=()), voter.cluster, voter.confirm)

    def check(after_s: int) -> list[str]:
        voter.now_s += after_s
        asyncio.run(renewer.check())
        return [fault.code for fault in faults.present()]

    return check


def refusal(status: int, code: str, retry_after_s: int = 0) -> requests.Response:
    body = {"type": f"urn:ietf:params:acme:error:{code}"}
    return make_response(status, body, {"Retry-After": str(retry_after_s)})


@pytest.mark.parametrize(
    "path", ["newAccount", "authorization", "challenge", "finalize", "order", "certificate"]
)
def test_failed_request_is_repeated_within_its_order(voter: Voter, ca: AcmeServer, path: str) -> None:
    bad_nonces = [refusal(400, "badNonce"), refusal(400, "badNonce")]
    ca.failures[path] = [LOST, make_response(502, b"Bad Gateway"), refusal(500, "serverInternal"), *bad_nonces]
    assert start_renewer(voter)(0) == []
    assert [order.status for order in ca.orders] == ["valid"]


def test_repetition_waits_as_long_as_the_ca_asks(voter: Voter, ca: AcmeServer, pauses: list[float]) -> None:
    ca.failures["order"] = [refusal(503, "rateLimited", 20), LOST]
    assert start_renewer(voter)(0) == []
    assert pauses == [20, 2]


@pytest.mark.parametrize(
    ("path", "failures", "request_count"),
    [
        pytest.param("newOrder", [LOST], 1, id="new order"),
        pytest.param("order", [refusal(403, "unauthorized")], 1, id="refusal"),
        pytest.param("order", [refusal(429, "rateLimited", 3600)], 1, id="long pause"),
        pytest.param("order", [LOST] * 10, 7, id="outage"),
    ],
)
def test_repetitions_end(
    voter: Voter, ca: AcmeServer, path: str, failures: list[Any], request_count: int
) -> None:
    ca.failures[path] = [*failures]
    assert start_renewer(voter)(0) == ["acme_failed"]
    assert ca.paths.count(path) == request_count


def test_failed_validations_stay_within_the_limit(voter: Voter, pauses: list[float]) -> None:
    ca = AcmeServer(lambda: voter.now_s, lambda _text: False)
    voter.fetch.side_effect = ca.fetch
    check = start_renewer(voter)
    for _ in range(120):
        check(60)
    assert len(ca.orders) == 6
    assert ca.paths.count("newOrder") == 6


def test_ca_brings_a_renewal_forward(voter: Voter, ca: AcmeServer) -> None:
    check = start_renewer(voter)
    check(0)
    check(5)
    ca.advised_s = voter.now_s - 7200
    check(5 * 3600)
    assert len(ca.orders) == 1, "the CA wants to be asked only after six hours"
    assert check(3600) == []
    assert len(ca.orders) == 2
    check(5)
    assert len(ca.orders) == 2


@pytest.mark.parametrize("offers_advice", [False, True])
def test_ca_cannot_delay_a_renewal(voter: Voter, ca: AcmeServer, offers_advice: bool) -> None:
    ca.offers_advice = offers_advice
    ca.advised_s = voter.now_s + 100 * 86_400
    check = start_renewer(voter)
    check(0)
    assert check(59 * 86_400) == []
    assert len(ca.orders) == 1
    check(2 * 86_400)
    assert len(ca.orders) == 2


def test_missing_advice_is_noted_and_costs_no_order(voter: Voter, ca: AcmeServer) -> None:
    check = start_renewer(voter)
    check(0)
    ca.failures["renewalInfo"] = [LOST]
    check(5)
    (note,) = faults.present()
    assert note.text.endswith("cannot reach the CA: timed out")
    assert check(5) == ["acme_advice_missing"]
    assert check(6 * 3600) == []
    assert len(ca.orders) == 1
