"""A cluster in a given format whose servers fail and recover, for tests of pools, failbacks and fallbacks."""

from msgspec.structs import replace

from node.state.model.command import CastVotes, HealthVote, PutService
from node.state.model.command_types import ClearOverrides, EndHolds, EndpointKey, SetOverrides
from node.state.state import ServiceState
from node.zone.name import from_text
from raft.formats import FORMAT
from tests.support.state.hosts import NODES, HostCluster


def endpoint_keys(name: str, *keys: str) -> tuple[EndpointKey, ...]:
    return tuple(EndpointKey(from_text(name), key) for key in keys)


class FailureCluster(HostCluster):
    """Three voters that always agree."""

    def __init__(self, format_: int = FORMAT) -> None:
        super().__init__()
        self.state = replace(self.state, format=format_)
        self._next_event = 0

    def create(self, command: PutService) -> None:
        """Create a service, and vote its endpoints and their addresses up."""
        self.do(command)
        name = command.service.fqdn
        self._cast([HealthVote(name, key, True) for key, _ in self.state.services[name].endpoints])

    def up(self, name: str, *keys: str) -> None:
        self._cast([HealthVote(from_text(name), key, True) for key in keys])

    def down(self, name: str, *keys: str, **facts: bool) -> None:
        self._cast([replace(HealthVote(from_text(name), key, False), **facts) for key in keys])

    def _cast(self, votes: list[HealthVote]) -> None:
        for node in NODES:
            self.do(CastVotes(node, tuple(votes)))

    def drain(self, name: str, *keys: str, allow_empty: bool = False) -> None:
        self.do(SetOverrides(endpoint_keys(name, *keys), "drain"), allow_empty=allow_empty)

    def undrain(self, name: str, *keys: str) -> None:
        self.do(ClearOverrides(endpoint_keys(name, *keys)))

    def fail_back(self, name: str, *keys: str) -> None:
        self.do(EndHolds(endpoint_keys(name, *keys)))

    def service(self, name: str) -> ServiceState:
        return self.state.services[from_text(name)]

    def alerts(self, name: str) -> list[str]:
        """Return the beginnings and ends of outages of a service since the last call."""
        events = [self.state.events[number] for number in range(self._next_event, self.state.events_next)]
        self._next_event = self.state.events_next
        kinds = ("service.down", "service.up")
        return [event.kind for event in events if event.kind in kinds and event.subject == f"{name}."]
