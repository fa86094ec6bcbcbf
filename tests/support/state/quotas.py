"""Commands that set quotas."""

from node.state.apply.quotas import QUOTA
from node.state.model.command_types import Put
from node.state.model.quota_types import Quota
from node.zone.name import format_name
from tests.support.state.machine import ZONE


def quota(name: str = format_name(ZONE), **limits: int) -> Put:
    return QUOTA.put(Quota("zone", name, tuple(sorted(limits.items()))))
