"""A configuration file, and requests for its plan."""

from typing import Any

import msgspec

from node.state.changes.plan import DesiredState, encode
from tests.support.api.fake_cluster import SEED, Api
from tests.support.state.records import record

FILE = DesiredState(SEED.zones, SEED.services, SEED.objects)
WIDER = msgspec.structs.replace(FILE, zones=(msgspec.structs.replace(SEED.zones[0], rrsets=(record("a"),)),))


def post(api: Api, path: str, desired: DesiredState = WIDER, headers: Any = None, **more: Any) -> Any:
    """POST the desired state of a configuration file."""
    return api.call("POST", path, content=encode(desired, **more), headers=headers)
