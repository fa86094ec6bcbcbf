"""The configurations of docs/reference/secondaries.md. tests/live/cluster/test_catalogs.py runs its commands."""

from pathlib import Path

from node.zone.name import format_name
from tests.node.config.helpers import accepted
from tests.support.documents import ROOT, blocks
from tests.support.state.machine import MemoryCluster


def test_the_configurations_seed_a_cluster(tmp_path: Path) -> None:
    config = accepted("".join(blocks(ROOT / "docs" / "reference" / "secondaries.md", "toml")), base=tmp_path)
    state = MemoryCluster().do(config.seed()).state
    assert [format_name(name) for name in (*state.catalogs, *state.secondary_zones)] == [
        "catalog.invalid",
        "example.net",
    ]
    assert tmp_path / "transfer-ca.pem" == config.dns.tls.transfer_ca
