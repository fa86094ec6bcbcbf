"""Confirms the preview of a change in the dashboard."""

import httpx

from tests.support.api.fake_cluster import Api
from tests.support.api.forms import hidden, send
from tests.support.api.pages import text


def commit(api: Api, path: str, *shown: str, **given: str) -> httpx.Response:
    """Send a form, look at its preview, and commit it."""
    before = api.cluster.state
    preview = send(api, path, **given)
    assert preview.status_code == 200
    assert api.cluster.state == before
    for each in shown:
        assert each in text(preview.text)
    done = api.call("POST", path, data=hidden(preview))
    assert done.status_code == 303
    assert api.get(done.headers["location"]).status_code == 200
    return done
