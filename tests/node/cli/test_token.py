"""``qdns token create``."""

import hashlib
import json

from tests.node.cli.fake import Serve
from tests.support.cli.results import Qdns


def test_node_gets_only_hash_of_token(qdns: Qdns, serve: Serve) -> None:
    node = serve("degraded")
    result = qdns(
        "token", "create", "ci", "--scope", "acme", "--scope", "read", "--for", "90d", "--reason", "pipeline"
    )
    assert result.code == 0
    secret = result.out.removesuffix("\n")
    assert secret.startswith("qdns_ci_")
    assert len(secret) == len("qdns_ci_") + 64
    sent = node.writes[-1]
    digest = hashlib.sha256(secret.encode()).hexdigest()
    assert sent.body == {"sha256": digest, "scopes": ["acme", "read"], "expires_in_s": 7_776_000}
    assert sent.headers["if-none-match"] == "*"
    assert sent.headers["qdns-reason"] == "pipeline"
    assert secret not in result.err + json.dumps(sent.headers)
    assert qdns("token", "create", "ci", "--scope", "read").out.strip() != secret


def test_short_secret_fits_router(qdns: Qdns, serve: Serve) -> None:
    node = serve("degraded")
    secret = qdns("token", "create", "ci", "--scope", "read", "--short").out.strip()
    assert len(secret) == 31
    assert node.writes[-1].body["sha256"] == hashlib.sha256(secret.encode()).hexdigest()


def test_json(qdns: Qdns, serve: Serve) -> None:
    serve("degraded")
    output = json.loads(qdns("token", "create", "ci", "--scope", "read", "--json").out)
    assert set(output) == {"name", "token", "index", "serial", "changed"}
    assert output["token"].startswith("qdns_ci_")
