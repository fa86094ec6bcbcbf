"""A retry that can no longer be planned gets only the fields of ``Written``."""

from node.api_types.services import ServiceWritten
from node.cli.decoding import decode_result
from tests.support.api.fake_cluster import Api


def test_qdns_reads_the_retry_of_a_service_whose_zone_is_gone(api: Api) -> None:
    path = "/v1/services/new.example.org"
    body = {"endpoints": ["192.0.2.1"], "healthcheck": "none"}
    first = api.put(path, json=body, headers={"Idempotency-Key": "a"}).raise_for_status()
    for deleted in (path, "/v1/services/www.example.org", "/v1/zones/example.org"):
        api.call("DELETE", deleted)
    retry = api.put(path, json=body, headers={"Idempotency-Key": "a"}).raise_for_status()
    assert decode_result(ServiceWritten, retry.json()).index == first.json()["index"]
