"""Reads a service as an operator or an import writes it, before its command is proposed."""

from collections.abc import Mapping
from typing import Any

from node.health import combinations
from node.health.service import Service, service_problem
from node.state.state import State
from node.util.decoded_data import InvalidData, read_decoded


def read_service_table(state: State, table: Mapping[str, Any]) -> Service:
    """Return the service of a table, with the cluster's defaults for missing keys. Raises ``InvalidData``."""
    written: dict[str, Any] = {"endpoints": []} | state.whole.service_defaults.fill(table)
    return combinations.with_default_priorities(read_decoded(Service, written), written)


def require_effective_settings(state: State, service: Service, before: Service | None) -> None:
    """Raise ``InvalidData`` for new settings without effect. Those of ``before`` do not block other changes."""
    if service_problem(service):
        return  # the command is refused with this more basic error
    voters = len(state.members)
    defaults = state.whole.service_defaults
    old = set() if before is None else set(combinations.find_conflicts(before, voters, defaults))
    conflicts = combinations.find_conflicts(service, voters, defaults)
    errors = [("", conflict.message) for conflict in conflicts if conflict not in old]
    # The number is checked when somebody chooses it, but not when it is inherited or the endpoints become fewer.
    if service.fail_open != (defaults if before is None else before).fail_open:
        errors += [("", conflict.message) for conflict in combinations.fail_open_conflicts(service)]
    if errors:
        raise InvalidData(errors)
