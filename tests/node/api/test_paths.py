"""Paths of old programs, unknown paths, wrong methods."""

from tests.node.api.conftest import Api


def test_paths_of_rrdnsd(api: Api) -> None:
    """The seed's dashboard has moved to the front page; its quorum API is gone, with a sentence."""
    moved = api.get("/dash")
    assert (moved.status_code, moved.headers["location"]) == (308, "/")
    gone = api.call("POST", "/quorum/v1/vote/append")
    assert (gone.status_code, gone.json()["code"]) == (410, "gone")


def test_unknown_path_and_method(api: Api) -> None:
    """An unknown path is 404, a method that a path does not know is 405 and names those it knows."""
    assert (api.get("/v1/nothing").status_code, api.get("/v1/nothing").json()["code"]) == (404, "not_found")
    refused = api.call("POST", "/v1/zones/example.org")
    assert (refused.status_code, refused.headers["allow"]) == (405, "GET, PUT, DELETE")
    assert api.get("/v1/zones/%FF").status_code == 400


def test_head(api: Api) -> None:
    """HEAD is GET without the body."""
    read = api.get("/v1/zones")
    head = api.call("HEAD", "/v1/zones")
    assert (200, b"", read.headers["content-length"]) == (
        head.status_code,
        head.content,
        head.headers["content-length"],
    )
