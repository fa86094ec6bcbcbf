"""A database whose primary has failed and recovered, and waits for its manual failback."""

from node.zone.name import from_text
from tests.support.api.fake_cluster import Api, FakeCluster

DATABASE = "db.example.org"
PRIMARY = "192.0.2.1"
STANDBY = "192.0.2.2"
EARLY_RETURN = f"{DATABASE} goes back to {PRIMARY} without its manual failback"


def add_waiting_primary(cluster: FakeCluster) -> None:
    """Create the service, and let its standby take over."""
    definition = {
        "healthcheck": "tcp://{}:5432",
        "endpoints": [PRIMARY, STANDBY],
        "mode": "active-standby",
        "failback": "manual",
    }
    assert Api(cluster).put(f"/v1/services/{DATABASE}", json=definition).is_success
    cluster.vote(STANDBY, True, fqdn=from_text(DATABASE))
    for is_up in (True, False, True):
        cluster.vote(PRIMARY, is_up, fqdn=from_text(DATABASE))
    assert database_answer(cluster) == (STANDBY,)


def database_answer(cluster: FakeCluster) -> tuple[str, ...]:
    """Return the published endpoints."""
    return cluster.state.services[from_text(DATABASE)].published
