"""The readable pages of the OpenAPI description."""

import re

from tests.support.api.fake_cluster import Api
from tests.support.api.pages import text
from tests.support.api.tokens import ADMIN, body


def test_every_route_is_listed(api: Api) -> None:
    links = set(re.findall(r'href="(/api-reference\?route=\w+)"', api.get("/api-reference").text))
    assert sum(map(len, api.get("/openapi.json").json()["paths"].values())) == len(links)


def test_route_describes_all_types_that_it_links_to(api: Api) -> None:
    page = api.get("/api-reference?route=put_v1_services_fqdn").text
    linked_types = set(re.findall(r'href="#type-([^"]+)"', page))
    assert {"ServiceSpec", "EndpointSpec", "Problem"} <= linked_types
    assert set(re.findall(r'id="type-([^"]+)"', page)) == linked_types


def test_route_shows_scope_parameters_and_fields(api: Api) -> None:
    shown = text(api.get("/api-reference?route=put_v1_services_fqdn").text)
    for expected in (
        "PUT /v1/services/{fqdn} Minimum scope: ",
        "fqdn path string",
        "rise integer from 1 to 100",
    ):
        assert expected in shown
    assert "](" not in shown


def test_unknown_route_is_not_found(api: Api) -> None:
    assert api.get("/api-reference?route=nothing").status_code == 404


def test_needs_a_login(api: Api) -> None:
    """Each request parses the whole description, which is too much work to do for strangers."""
    api.put("/v1/tokens/admin", json=body("admin", secret=ADMIN)).raise_for_status()
    assert api.get("/api-reference").status_code == 401
