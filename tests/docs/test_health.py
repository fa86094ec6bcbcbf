"""The configuration in docs/reference/health.md is valid."""

from node.health.selection import EndpointFacts, select
from tests.node.config.helpers import accepted
from tests.support.documents import ROOT, blocks


def test_configuration() -> None:
    example, _ = blocks(ROOT / "docs" / "reference" / "health.md", "toml")
    config = accepted(example)
    assert [service.check.kind for service in config.services] == ["https", "composite"]
    assert set(config.checks.exec) == {"queue"}
    web, database = config.services
    all_down = [EndpointFacts(endpoint.key, verdict="down") for endpoint in web.endpoints]
    undecided = [EndpointFacts(endpoint.key, endpoint.priority) for endpoint in database.endpoints]
    assert select(web, all_down).published == ("198.51.100.1",)
    assert select(database, undecided).published == ("192.0.2.20",)


def test_credentials() -> None:
    _, example = blocks(ROOT / "docs" / "reference" / "health.md", "toml")
    config = accepted(example)
    assert [service.check.credentials for service in config.services] == list(config.checks.credentials)
