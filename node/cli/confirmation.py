"""Asks a node whether all servers have the changes so far, for ``--wait`` and ``qdns wait``."""

from collections.abc import Collection

from node.api_types.confirmations import Confirmation
from node.cli.client import WAIT_ALL_S
from node.cli.session import Session

ZONES_CHARACTERS_MAX = 2_000
"""Maximum length of the list of zones in a URL. If the list is longer, all zones are confirmed."""


def confirm_changes(session: Session, index: int, zones: Collection[str] = ()) -> Confirmation:
    """Wait up to 10 s until all nodes, secondaries and push targets have the changes up to a log index.

    The wait covers these zones and the zones that depend on names in them. Without zones, it covers all that
    the client may read. Servers that have not confirmed are added to ``session.unconfirmed``, so the command
    names them and exits with 13. Raises ``Failure``.
    """
    names = ",".join(sorted(zones))
    client = session.new_client(timeout_s=session.timeout_s + WAIT_ALL_S)
    confirmation = client.read(
        Confirmation,
        "/v1/confirmation",
        min_index=index,
        zones=names if 0 < len(names) <= ZONES_CHARACTERS_MAX else None,
    )
    session.unconfirmed.update(confirmation.unconfirmed)
    return confirmation
