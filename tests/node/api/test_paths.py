"""Paths of old programs, unknown paths, wrong methods."""

from tests.support.api.fake_cluster import Api


def test_paths_of_rrdnsd(api: Api) -> None:
    """The seed's dashboard has moved to the front page; its quorum API is gone, with a sentence."""
    moved = api.get("/dash")
    assert moved.status_code == 308
    assert moved.headers["location"] == "/"
    gone = api.call("POST", "/quorum/v1/vote/append")
    assert gone.status_code == 410
    assert gone.json()["code"] == "gone"


def test_unknown_path_and_method(api: Api) -> None:
    """An unknown path is 404, a method that a path does not know is 405 and names those it knows."""
    assert api.get("/v1/nothing").status_code == 404
    assert api.get("/v1/nothing").json()["code"] == "not_found"
    refused = api.call("POST", "/v1/zones/example.org")
    assert refused.status_code == 405
    assert refused.headers["allow"] == "GET, PUT, DELETE"
    assert api.get("/v1/zones/%FF").status_code == 400


def test_head(api: Api) -> None:
    """HEAD is GET without the body."""
    read = api.get("/v1/zones")
    head = api.call("HEAD", "/v1/zones")
    assert head.status_code == 200
    assert head.content == b""
    assert read.headers["content-length"] == head.headers["content-length"]
