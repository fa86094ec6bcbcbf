"""Read and create join tokens."""

import re
from typing import TYPE_CHECKING

from node.api_types.nodes import JoinInfo
from node.cli.errors import usage
from node.cli.output import Json
from node.util.join_token import JoinTokenText, new_join_token

if TYPE_CHECKING:
    from node.cli.client import Client

_TOKEN = re.compile(r"(qdnsjoin_[0-9a-f]{8}_[0-9a-f]{32})_([0-9a-f]{64})")


def parse_join_token(text: str) -> JoinTokenText:
    """Split a token. Raises ``Failure``."""
    match = _TOKEN.fullmatch(text.strip())
    if match is None:
        raise usage(
            "this is not a complete join token", "copy all of it: it is one word that begins with qdnsjoin_"
        )
    return JoinTokenText(match[1], match[2])


def create_join_token(client: "Client", options: Json) -> tuple[JoinTokenText, Json]:
    """Create a token in the cluster; return it with the API's reply. Raises ``Failure``."""
    token = new_join_token(client.read(JoinInfo, "/v1/join").ca)
    body = {"sha256": token.sha256, **options}
    return token, client.write("PUT", f"/v1/join-tokens/{token.name}", body, is_new=True)
