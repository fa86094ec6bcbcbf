"""What the rules of the review read."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import takewhile

from node.api.context import ApiContext
from node.api.http.http_types import Identity, Request
from node.api.http.routes import WAIT_MODES
from node.state.all_kinds import KINDS, read_command
from node.state.event_queries import newest_events
from node.state.model.command import ChangeZone, Command, DeleteZone, Purpose, PutZone, StageImport, steps_of
from node.state.model.command_types import Delete, DeleteRRset, Put
from node.state.name_servers import node_addresses
from node.state.state import Event, State, ZoneView
from node.state.zone_view import update_view
from node.zone.name import Name


class Advice(str):
    """A text that is no harm, even if the gate of its rule is open."""

    __slots__ = ()


@dataclass
class Intent:
    """What a client is about to write. This is all that a gate may read."""

    request: Request
    before: State
    """The whole State, also for a client that is limited to zones."""
    commands: Sequence[Command]
    """The parts of a large change, and then the command with which all take effect."""
    purpose: Purpose | None = None
    steps: list[Command] = field(init=False)
    """The steps of all commands."""
    new_zones: set[Name] = field(init=False)
    """The zones that the commands create."""
    deleted_zones: set[Name] = field(init=False)
    """The zones that the commands delete."""
    record_types: set[int] | None = field(init=False)
    """The types of the changed records. None if the commands do more than to change records in zones that exist."""

    def __post_init__(self) -> None:
        self.purpose = self.purpose or self.request.returning
        self.steps = [step for command in self.commands for step in steps_of(command)]
        edits = [step for step in self.steps if isinstance(step, ChangeZone) and not step.create]
        if len(edits) == len(self.steps):
            self.record_types = {
                change.type if isinstance(change, DeleteRRset) else change.rrset.type
                for edit in edits
                for change in edit.changes
            }
            self.new_zones = set()
            self.deleted_zones = set()
            return

        self.record_types = None
        names = set()
        deleted = set()
        for step in self.steps:
            if isinstance(step, PutZone) or (isinstance(step, ChangeZone | StageImport) and step.create):
                names.add(step.zone)
            elif isinstance(step, DeleteZone):
                deleted.add(step.zone)
            elif isinstance(step, Put | Delete) and KINDS[step.kind].is_zone:
                (names if isinstance(step, Put) else deleted).add(read_command(step)[1])
        self.deleted_zones = {name for name in deleted if name in self.before.zones}
        self.new_zones = {name for name in names if name not in self.before.zones}

    @property
    def is_planned(self) -> bool:
        """Whether a plan has chosen the steps, as for a file or an undo. Any other client names what it deletes."""
        return self.purpose is not None

    def has_purpose(self, *kinds: str) -> bool:
        """Return whether the write has one of these kinds of ``Purpose``."""
        return self.purpose is not None and self.purpose.kind in kinds


@dataclass
class Outcome:
    """A write that has been applied, to the cluster or to a copy of its State."""

    context: ApiContext
    """The context of the client."""
    intent: Intent
    after: State
    """In a preview, this may be the client's view, whose ``whole`` is still the State before the write."""
    index: int
    """The log index of the write."""
    is_preview: bool
    events: list[Event] = field(init=False)
    """The events of the write."""

    def __post_init__(self) -> None:
        # The write is one of the latest, so this is quicker than a search in all events.
        recent = takewhile(lambda event: event.index >= self.index, newest_events(self.after))
        self.events = [event for event in recent if event.index == self.index][::-1]

    @property
    def before(self) -> State:
        """The whole State before the write."""
        return self.intent.before

    @property
    def command(self) -> Command:
        """The command with which the write takes effect."""
        return self.intent.commands[-1]

    @property
    def identity(self) -> Identity:
        """The client."""
        return self.intent.request.identity

    @cached_property
    def visible(self) -> State:
        """What the client may read after the write."""
        present = self.context.state()
        if not isinstance(present, ZoneView) or isinstance(self.after, ZoneView):
            return self.after
        return update_view(present, self.after) if self.is_preview else present

    @property
    def node_hosts(self) -> Collection[str]:
        """The addresses of the nodes; none for a customer, who must not be able to test guesses at them."""
        return () if isinstance(self.visible, ZoneView) else node_addresses(self.before).values()

    @property
    def is_waiting(self) -> bool:
        """Whether the client waits for all servers, and so learns at the end what is still true."""
        return self.intent.request.query.get("wait") in WAIT_MODES
