"""The DNSSEC tab of a zone whose parent does not answer, or that has no registrar."""

import pytest

from node.state.model.command_types import NoteDs
from tests.support.api.dnssec import sign
from tests.support.api.fake_cluster import ZONE, Api
from tests.support.api.forms import send
from tests.support.api.pages import text
from tests.support.api.previews import commit

DNSSEC = "/zones/example.org/dnssec"
SILENT = "The nodes get no usable answer from the parent zone."


def stop_signing(api: Api) -> None:
    sign(api.cluster)
    commit(api, DNSSEC, dnssec="unsign")


def test_silent_parent_is_named_with_the_way_out(api: Api) -> None:
    stop_signing(api)
    assert SILENT not in api.get(DNSSEC).text
    api.cluster.now_ms += 120_000
    page = api.get(DNSSEC).text
    assert SILENT in page
    assert 'value="unsign-now"' in page
    commit(api, DNSSEC, "resolvers will reject all its answers", "This cannot be undone", dnssec="unsign-now")
    assert ZONE not in api.cluster.state.signing


@pytest.mark.parametrize(
    ("has_ds", "hours", "is_silent"), [(True, 23, False), (True, 25, True), (False, 25, False)]
)
def test_parent_that_has_answered(api: Api, has_ds: bool, hours: int, is_silent: bool) -> None:
    stop_signing(api)
    tags = (api.cluster.state.signing[ZONE].ds_key.tag,) if has_ds else ()
    api.cluster.do(NoteDs(ZONE, api.cluster.now_ms // 1000, tags, 3600))
    api.cluster.now_ms += hours * 3_600_000
    assert (SILENT in api.get(DNSSEC).text) is is_silent


def test_internal_zone_gets_no_steps_for_a_registrar(api: Api) -> None:
    path = "/zones/corp.internal/dnssec"
    api.put("/v1/zones/corp.internal?accept_loss=true", json={"nameservers": ["ns1.example.net"]})
    pages = [api.get(path)]
    commit(api, path, dnssec="sign")
    pages += [api.get(path), send(api, path, dnssec="roll")]
    commit(api, path, dnssec="unsign")
    for page in (*pages, api.get(path)):
        shown = text(page.text)
        assert "or the trust anchor in your resolvers" in shown
        assert "your registrar" not in shown
        assert "domain is moving" not in shown
