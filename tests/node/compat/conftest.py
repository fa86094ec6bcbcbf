"""These tests reach their code through the API, so they use the fixtures of its tests."""

from tests.support.api.fixtures import _api, _cluster

__all__ = ["_api", "_cluster"]
