"""Query statistics and the public status page."""

from node.api.context import Token
from node.api.monitoring.status_page import StatusPage
from node.state.model.command import DeleteService, PutService
from node.zone.name import from_text
from tests.node.api.conftest import WWW, Api, FakeCluster
from tests.support.api.pages import text


def test_status_page_is_public_and_shows_no_names(cluster: FakeCluster) -> None:
    tokens = (Token("ops", "0" * 64, ("read",)),)
    assert 404 == Api(cluster, tokens=tokens, trusted_loopback=False).get("/status").status_code
    services = {"Web shop": WWW, "Mail": from_text("mail.example.org")}
    for address in ("192.0.2.10", "192.0.2.11", "2001:db8::12"):
        cluster.vote(address, True)
    cluster.now_ms += 3_600_000
    page = Api(cluster, tokens=tokens, trusted_loopback=False, status_page=StatusPage(services)).get("/status")
    shown = text(page.text)
    assert (200, True, True) == (
        page.status_code,
        "Web shop ● Operational 100 %" in shown,
        "Mail ◌ Unknown" in shown,
    )
    assert not [each for each in ("example.org", "192.0.2", "ns1") if each in page.text]
    for address in ("192.0.2.10", "192.0.2.11", "2001:db8::12"):
        cluster.vote(address, False)
    cluster.now_ms += 3_600_000
    page = Api(cluster, status_page=StatusPage(services)).get("/status")
    assert "Web shop ✕ Down 50.00 %" in text(page.text)


def test_status_page_counts_only_the_life_of_a_service(cluster: FakeCluster) -> None:
    def shown() -> str:
        return text(Api(cluster, status_page=StatusPage({"Shop": WWW})).get("/status").text)

    service = cluster.state.services[WWW].service
    cluster.vote("192.0.2.10", True)
    cluster.now_ms += 1_320_000
    cluster.do(DeleteService(WWW))
    cluster.do(PutService(service))
    cluster.now_ms += 5_000
    assert "Shop ◌ Unknown –" in shown()  # noqa: RUF001
    for endpoint in service.endpoints:
        cluster.now_ms += 2_000
        cluster.vote(endpoint.address, False)
    cluster.now_ms += 180_000
    assert "Shop ✕ Down 0.00 % in the last 3 min" in shown()
    cluster.vote("192.0.2.10", True)
    cluster.now_ms += 60_000
    assert "25.00 % in the last 4 min" in shown()
