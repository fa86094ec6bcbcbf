"""A maintenance names the services and ALIAS records that it also freezes."""

from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.state.regions import APP, CUSTOMER, EU, TwoRegions


def warn(name: str, **body: str) -> str:
    api = Api(FakeCluster(TwoRegions().state))
    return (
        api.put(f"/v1/services/{name}/maintenance", json=body)
        .raise_for_status()
        .headers.get("Qdns-Warning", "")
    )


def test_the_maintenance_of_a_pool_names_all_above_it_and_suggests_its_drain() -> None:
    warning = warn(EU)

    assert f"also stay in DNS for {APP}, {CUSTOMER}" in warning
    assert f"qdns endpoint drain {APP}/{EU}" in warning


def test_a_service_with_only_aliases_above_it_can_only_drain_its_endpoints() -> None:
    assert f"qdns endpoint drain {APP}/ADDRESS" in warn(APP)


def test_a_planned_maintenance_names_them_too() -> None:
    assert CUSTOMER in warn(EU, from_at="2023-11-20T02:00:00Z")
