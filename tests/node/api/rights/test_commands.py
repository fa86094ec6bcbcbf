"""Tries each cell of ``commands.txt`` through the dispatcher and the state machine, alone and in batches."""

import asyncio
from functools import cache
from ipaddress import ip_network

import pytest
from msgspec.structs import replace

from node.api.dispatch import Dispatcher
from node.api.http.http_types import Operation, Proposal
from node.api.v1.responses import write_response
from node.health.check import Check, Part
from node.health.flap_damping import Failback
from node.health.service import Endpoint, ServiceDefaults
from node.probe.permissions import CheckPermissions
from node.state.all_kinds import KINDS
from node.state.apply.schedule import SCHEDULE
from node.state.model.class_types import ChangeClassRRset, DeleteClassMap, PutClassMap
from node.state.model.command import (
    BatchCommand,
    CastVotes,
    ChangeZone,
    Command,
    CommitImport,
    DeleteEndpoint,
    DeleteService,
    DeleteZone,
    HealthVote,
    PutEndpoint,
    PutService,
    PutZone,
    SetServiceDefaults,
    SetZoneMetadata,
    StageImport,
)
from node.state.model.command_base import command_classes
from node.state.model.command_types import (
    AddRdatas,
    AddUserToken,
    ApiToken,
    ClearOverrides,
    ControlPush,
    DeleteRRset,
    EndHolds,
    EndpointKey,
    LeaseRequest,
    NoteDs,
    PutRRset,
    PutUser,
    RemoveRdatas,
    RevokeUserTokens,
    RollKey,
    SetMaintenance,
    SetOverrides,
    SignZone,
    UnsignZone,
)
from node.state.model.secondary_types import FinishRefresh, PromoteZone, RequestRefresh
from node.state.state import State
from node.zone.lease import SUBTREE, LeaseKey
from node.zone.name import from_text
from node.zone.rrset import ANY, type_from_text
from tests.support.api.fake_cluster import NOW_MS, SETTINGS, FakeCluster
from tests.support.api.rights import (
    changed_tables,
    first_state,
    put_service,
    read_table,
    rrset,
    secret_of,
    send,
    state_after,
    zone_key,
    zone_of,
)
from tests.support.api.users import PASSWORD
from tests.support.kind_examples import EXAMPLES, put
from tests.support.state.examples import COMMANDS

TABLE = read_table("commands.txt")
ORG, NET, SIGNED, SECONDARY = map(from_text, ("example.org", "example.net", "signed.test", "secondary.test"))
NOW_S = NOW_MS // 1000
CONFIRMATIONS = {"alice": PASSWORD, "login": secret_of("admin")}
PERMISSIONS = CheckPermissions(credentials={"monitor": (), "shared": (ip_network("192.0.2.0/24"),)})
FOREIGN_PLAN = replace(EXAMPLES["schedule"].spec, fqdn=from_text("www.example.net"))
ANY_EXAMPLE = {type(command).__name__: command for command in COMMANDS}


# --- the commands of the rows -----------------------------------------------------------------------


def change_record(title: str) -> ChangeZone:
    """Return the command of a row such as ``put a.example.org A``."""
    verb, name, type_ = title.split()
    zone = zone_of(name)
    owner = from_text(name)
    code = {"SUBTREE": SUBTREE, "ANY": ANY}[type_] if type_ in ("SUBTREE", "ANY") else type_from_text(type_)
    match verb:
        case "put":
            return ChangeZone(zone, (PutRRset(rrset(name, type_)),))
        case "add":
            return ChangeZone(zone, (AddRdatas(rrset(name, type_)),))
        case "remove":
            return ChangeZone(zone, (RemoveRdatas(rrset(name, type_, 1)),))
        case "delete":
            return ChangeZone(zone, (DeleteRRset(owner, code),))
    assert verb == "lease"
    return ChangeZone(zone, (), leases=(LeaseRequest(LeaseKey(zone, owner, code), 60),))


def put_for_class(name: str, type_: str) -> ChangeClassRRset:
    records = rrset(name, type_)
    return ChangeClassRRset((zone_of(name), records.name, records.type, "staff"), (PutRRset(records),))


def endpoint(service: str) -> EndpointKey:
    return EndpointKey(from_text(service), "192.0.2.10")


def hold_endpoint(name: str) -> list[Command]:
    """Return the commands for a service with an endpoint that has recovered, but is still held back."""
    service = replace(put_service(name).service, failback=Failback("manual"))
    votes = [HealthVote(service.fqdn, "192.0.2.11", up=True)]
    votes += [HealthVote(service.fqdn, "192.0.2.10", up=is_up) for is_up in (True, False, True)]
    return [
        PutService(service),
        *(CastVotes(node, (vote,)) for vote in votes for node in ("ns1", "ns2", "ns3")),
    ]


def examples_in_zones() -> dict[str, list[Command]]:
    """Return the examples that exist for the customer's zone and for the rival's."""
    examples: dict[str, list[Command]] = {}
    for zone in ("example.org", "example.net"):
        apex = from_text(zone)
        www = endpoint(f"www.{zone}")
        held = endpoint(f"held.{zone}")
        stage = StageImport("file", apex, 0, change_record(f"put a.{zone} A").changes)
        drain = SetOverrides((www,), "drain")
        examples |= {
            f"SignZone: {zone}": [SignZone(apex, zone_key(apex, "B"), NOW_S)],
            f"SetZoneMetadata: {zone}": [SetZoneMetadata(apex, (("account", ("a",)),))],
            f"StageImport: {zone}": [stage],
            f"CommitImport: {zone}": [stage, CommitImport(apex, "file", 1)],
            f"PutService: new.{zone}": [put_service(f"new.{zone}")],
            f"DeleteService: www.{zone}": [DeleteService(www.fqdn)],
            f"PutEndpoint: www.{zone}": [PutEndpoint(www.fqdn, Endpoint("192.0.2.77"))],
            f"DeleteEndpoint: www.{zone}": [DeleteEndpoint(www.fqdn, www.address)],
            f"SetOverrides: www.{zone}": [drain],
            f"ClearOverrides: www.{zone}": [drain, ClearOverrides((www,))],
            f"EndHolds: held.{zone}": [*hold_endpoint(f"held.{zone}"), EndHolds((held,))],
            f"SetMaintenance: www.{zone}": [SetMaintenance(www.fqdn, on=True)],
        }
    return examples


@cache
def special_examples() -> dict[str, list[Command]]:
    """Return the commands of the rows that ``commands_of`` cannot make from their titles."""
    in_lab = change_record("put a.lab.example.org A")
    outside = change_record("put a.example.org A")
    signed_key = change_record("put signed.test DNSKEY")
    unsigned_key = change_record("put example.org DNSKEY")
    own = endpoint("www.example.org")
    foreign = endpoint("www.example.net")
    new_zone = ChangeZone(from_text("new.test"), (PutRRset(rrset("new.test", "TXT")),), create=SETTINGS)
    # This service is only pushed: neither of its zones is in the cluster.
    pushed = replace(put_service("www.example.org").service, fqdn=from_text("www.shop.new.test"))
    with_credentials = Check("https", 443, credentials="monitor")
    parts = Part(Check("tcp", 80)), Part(Check("https", 443, credentials="shared"))
    with_part = Check("composite", 0, parts=parts, min_passing=1)
    transfer = FinishRefresh(
        SECONDARY,
        10**6,
        first_state().zones[SECONDARY].serial,
        9,
        (PutRRset(rrset("secondary.test", "SOA")), PutRRset(rrset("secondary.test", "NS"))),
    )
    token = ApiToken("more", bytes(32), ("read zone=example.org",))
    return examples_in_zones() | {
        "ChangeZone: in lab, then outside": [ChangeZone(ORG, in_lab.changes + outside.changes)],
        "ChangeZone: outside, then in lab": [ChangeZone(ORG, outside.changes + in_lab.changes)],
        "ChangeZone: in lab, with a serial": [replace(in_lab, serial=99)],
        "ChangeZone: TXT that creates new.test": [new_zone],
        "ChangeZone: import of a key, signed zone": [replace(signed_key, serial=99)],
        "ChangeZone: import of a key, unsigned zone": [replace(unsigned_key, serial=99)],
        "StageImport: a key, signed zone": [StageImport("file", SIGNED, 0, signed_key.changes)],
        "StageImport: a key, unsigned zone": [StageImport("file", ORG, 0, unsigned_key.changes)],
        "RollKey: signed.test": [RollKey(SIGNED, zone_key(SIGNED, "B"), NOW_S, emergency=True)],
        "UnsignZone: signed.test": [UnsignZone(SIGNED, NOW_S, force=True)],
        "NoteDs: signed.test": [NoteDs(SIGNED, NOW_S, (), 60)],
        "DeleteZone: empty.test": [DeleteZone(from_text("empty.test"))],
        "DeleteZone: secondary.test": [DeleteZone(SECONDARY)],
        "SetZoneMetadata: secondary.test": [SetZoneMetadata(SECONDARY, (("account", ("a",)),))],
        "PromoteZone: secondary.test": [transfer, PromoteZone(SECONDARY)],
        "RequestRefresh: secondary.test": [RequestRefresh((SECONDARY,))],
        "PutService: from a zone of others": [
            PutService(replace(pushed, zone=from_text(zone))) for zone in ("shop.new.test", "new.test")
        ],
        "PutService: into a zone of others": [
            PutService(replace(pushed, zone=from_text(zone))) for zone in ("new.test", "shop.new.test")
        ],
        "PutService: a private address": [put_service("new.example.org", address="10.0.0.1")],
        "PutService: unrestricted credentials": [put_service("new.example.org", with_credentials)],
        "PutService: credentials for its network": [put_service("new.example.org", with_part)],
        "DeleteService: www.child.example.org": [DeleteService(from_text("www.child.example.org"))],
        "DeleteService: it is only pushed": [
            PutService(replace(pushed, zone=from_text("new.test"))),
            DeleteService(pushed.fqdn),
        ],
        "BatchCommand: create a service and drain": [
            BatchCommand(
                (put_service("new.example.org"), SetOverrides((endpoint("new.example.org"),), "drain"))
            )
        ],
        "PutEndpoint: a private address": [PutEndpoint(own.fqdn, Endpoint("10.0.0.1"))],
        "SetServiceDefaults": [SetServiceDefaults(ServiceDefaults(ttl=30))],
        "ControlPush": [ControlPush("knot", "pause")],
        "SetOverrides: in both zones": [SetOverrides((own, foreign), "drain")],
        "SetOverrides: clears in example.net": [
            SetOverrides((foreign,), "drain"),
            SetOverrides((own,), "drain", cleared=(foreign,)),
        ],
        "PutUser: a new user": [PutUser("bob", ("read",))],
        "PutUser: the scopes of alice": [PutUser("alice", ("admin",))],
        "PutUser: the password of alice": [PutUser("alice", password="")],
        "PutUser: the password of root": [PutUser("root", password="")],
        "AddUserToken: for alice": [AddUserToken("alice", token)],
        "AddUserToken: for root": [AddUserToken("root", token)],
        "RevokeUserTokens: of alice": [RevokeUserTokens("alice", ("ci",))],
        "RevokeUserTokens: of root": [RevokeUserTokens("root")],
        "Put: a plan for www.example.net": [SCHEDULE.put(FOREIGN_PLAN)],
        "Delete: a plan for www.example.net": [SCHEDULE.put(FOREIGN_PLAN), SCHEDULE.delete(FOREIGN_PLAN.key)],
        "DeleteClassMap": [ANY_EXAMPLE[PutClassMap.__name__], DeleteClassMap("regions")],
    }


def commands_of(title: str) -> list[Command]:
    """Return the command of a row, after those that prepare the cluster for it."""
    if title in special_examples():
        return special_examples()[title]
    match title.split():
        case ["Put:" | "Delete:" as verb, kind_name]:
            kind = KINDS[kind_name]
            spec = EXAMPLES[kind_name].spec
            if kind_name == "secondary-zone":
                spec = replace(spec, name=from_text("example.com"))  # the example's zone is a primary one here
            elif kind_name == "user":
                spec = replace(spec, name="bob")
            return (
                [kind.put(spec)]
                if verb == "Put:"
                else [put(kind, spec), kind.delete(kind.key(spec), force=True)]
            )
        case ["PutZone:", zone]:
            return [PutZone(from_text(zone), replace(SETTINGS, negative_ttl=77))]
        case ["ChangeClassRRset:", name, type_]:
            return [put_for_class(name, type_)]
        case [class_name]:
            return [ANY_EXAMPLE[class_name]]
    return [change_record(title)]


@cache
def allowed_step(client: str) -> Command | None:
    """Return a step that the client may send, and that does not disturb the command of any row."""
    if client in ("oper", "serv", "oper@", "serv@"):
        return SetMaintenance(from_text("api.example.org"), on=True)
    if client in ("acme", "acme@", "type"):
        return put_for_class("_acme-challenge.step.example.org", "TXT")
    if client == "rival":
        return put_for_class("step.example.net", "A")
    return None if client in ("read", "read@", "beat") else put_for_class("step.lab.example.org", "A")


FORBIDDEN_STEP = KINDS["quota"].put(replace(EXAMPLES["quota"].spec, name="step"))
"""Only an administrator may send it, and a session must confirm it."""


# --- the tests --------------------------------------------------------------------------------------


class Trial:
    """Sends commands through a route that proposes whatever it is given, each to the same State."""

    def __init__(self, state: State) -> None:
        self.state = state
        self.cluster = FakeCluster(state)
        context = self.cluster.context(prober__permissions__refusal=PERMISSIONS.refusal)
        self.dispatcher = Dispatcher(context)
        self.usual_changes: set[str] = set()
        """The tables that the command has changed alone. A batch must change them, too."""

    async def mark(self, client: str, command: Command, confirmation: str = "") -> str:
        """Return the mark for what happens, or the response if no mark fits."""
        route = Operation("POST", "/v1/command", "heartbeat" if client == "beat" else "read")
        route.accepts_zone_scopes = True
        route.parameters = ()
        route.handler = lambda _context, _request: Proposal(command, write_response)
        self.cluster.state = self.state
        headers = {"Qdns-Confirmation": confirmation}
        url = "/v1/command?accept_loss=true"
        response = await send(self.dispatcher, client, "POST", url, route=route, headers=headers)

        text = response.body.decode()
        after = self.cluster.state
        changed = changed_tables(self.state, after)
        match response.status_code, bool(changed):
            case 200, True if not isinstance(command, BatchCommand):
                self.usual_changes = changed
                return "x"
            case 200, True if changed >= self.usual_changes:
                return "x"
            case 403, False if "needs confirmation" in text and not confirmation:
                confirmed = await self.mark(client, command, CONFIRMATIONS[client])
                return "c" if confirmed == "x" else f"after the confirmation: {confirmed}"
            case 403, False:
                return "."
            case 409, False if after is not self.state and '"why"' in text:
                return "r"
        return f"{response.status_code}, changed: {sorted(changed)}, {text}"


def cases_of(client: str, command: Command, mark: str) -> dict[str, tuple[Command, str]]:
    """Return the ways to send a command, each with the expected mark."""
    cases = {"alone": (command, mark)}
    if not command.is_step:
        return cases
    step = allowed_step(client)
    if step is None:
        return cases | {"in a batch": (BatchCommand((command,)), mark)}
    cases["after an allowed step"] = BatchCommand((step, command)), mark
    if mark != "x":
        cases["before an allowed step"] = BatchCommand((command, step)), mark
    elif client != "admin":
        cases["before a forbidden step"] = (
            BatchCommand((command, FORBIDDEN_STEP)),
            "c" if client == "login" else ".",
        )
    return cases


@pytest.mark.parametrize("title", TABLE)
def test_row(title: str) -> None:
    *preparation, command = commands_of(title)
    trial = Trial(state_after(first_state(), *preparation))

    async def find_differences() -> list[str]:
        differences = []
        for client, mark in TABLE[title].items():
            cases = {} if mark == "-" else cases_of(client, command, mark)
            for way, (sent, expected) in cases.items():
                found = await trial.mark(client, sent)
                if found != expected:
                    differences.append(f"{client}, {way}: expected {expected}, found {found}")
        trial.dispatcher.close()
        return differences

    differences = asyncio.run(find_differences())
    assert not differences, "\n".join(differences)


def test_each_command_and_kind_has_a_row() -> None:
    tried = {type(commands_of(title)[-1]) for title in TABLE}
    # Tests define further commands, for later formats.
    defined = {command for command in command_classes() if command.__module__.startswith("node.")}
    assert defined == tried
    assert {f"{verb}: {kind}" for verb in ("Put", "Delete") for kind in KINDS} <= TABLE.keys()


@pytest.mark.parametrize(
    "title", ["PutService: new.example.org", "PutEndpoint: www.example.org", "put a.example.org ALIAS"]
)
@pytest.mark.parametrize(("client", "is_limited"), [("write", True), ("alice", True), ("admin", False)])
def test_log_records_that_the_author_is_limited(title: str, client: str, is_limited: bool) -> None:
    """The nodes need this to keep probes and lookups away from internal addresses."""
    (command,) = commands_of(title)
    trial = Trial(first_state())

    async def send_both() -> list[str]:
        marks = [await trial.mark(client, sent) for sent in (command, BatchCommand((command,)))]
        trial.dispatcher.close()
        return marks

    assert asyncio.run(send_both()) == ["x", "x"]
    alone, batch = (entry.command for entry in trial.cluster.entries)
    assert [alone.is_limited, batch.steps[0].is_limited] == [is_limited, is_limited]
