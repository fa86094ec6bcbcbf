"""The problems that the status reports for the services of a State."""

from node.api_types.problems import StatusProblem
from node.monitoring.host_problems import find_host_problems
from node.monitoring.service_problems import find_alias_problems, find_service_problems, unsettled_services
from node.state.state import State


def service_and_host_problems(state: State, now_ms: int) -> list[StatusProblem]:
    """Return the problems and notes of all services and their host names."""
    problems = [*find_host_problems(state, now_ms), *find_alias_problems(state)]
    for stored in unsettled_services(state):
        problems += find_service_problems(state, stored, now_ms)
    return problems
