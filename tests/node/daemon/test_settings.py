"""The token between nodes."""

from node.daemon.settings import _node_token
from tests.support.secrets import CLUSTER_SECRET

SECRET = CLUSTER_SECRET.encode()


def test_node_token_is_shared_and_hides_the_secret() -> None:
    """Nodes may send it over plain HTTP."""
    assert _node_token("c1", SECRET) == _node_token("c1", SECRET)
    assert _node_token("c1", SECRET) != _node_token("c1", SECRET[::-1])
    assert CLUSTER_SECRET not in _node_token("c1", SECRET)


def test_node_token_depends_on_cluster_name() -> None:
    assert _node_token("c1", SECRET) != _node_token("c2", SECRET)
