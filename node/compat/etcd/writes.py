"""Writes of the etcd API: PUT, POST and DELETE.

A key with one value is a whole RRset, so etcd's conditions become prerequisites, which the log checks. A member is
only a part of an RRset, and the log knows nothing of members. So its conditions are checked here, and the whole
RRset is written on condition that its name has not changed since. If it has, the dispatcher runs the handler again.

In DNS a name exists while there are records at it or below it. A directory that a client created exists without
them, and is deleted with everything in it when its lease expires.
"""

from collections.abc import Callable

import msgspec
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request
from node.api.http.names import closest_zone, default_settings, named_zone
from node.api.http.problem_details import Problem, refusal_problem
from node.compat.etcd import keys, reads
from node.compat.etcd.keys import EtcdProblem, Form
from node.compat.etcd.reads import Change, KeyTree, Node
from node.state.apply.signing import own_rrsets
from node.state.model.command import ChangeZone, ZoneSettings
from node.state.model.command_types import DeleteRRset, LeaseRequest, Prerequisite, PutRRset
from node.state.state import Accepted, Refused, State
from node.zone.files.helix import EtcdKey, key_text, srv_order_problem, write_records
from node.zone.lease import SUBTREE, LeaseKey
from node.zone.name import ROOT, Name, from_labels, is_within, iter_labels, to_text
from node.zone.rrset import ALIAS, NS, SOA, comparable_rdatas, make_rrset, with_comments_of, with_records

HELIXDNS_TTL = 5
"""The DNS TTL of new RRsets, in seconds.

HelixDNS gives this TTL to all responses. The ``ttl`` of etcd is the duration of a lease, not a DNS TTL.
"""


class KeyWrite:
    """A write of a key with a record type, and what this node knows of its RRset."""

    def __init__(self, context: ApiContext, key: EtcdKey, form: Form) -> None:
        """Look up the zone and the RRset of the key. Raises ``Problem`` if there is no zone."""
        assert key.type is not None
        self.context = context
        self.key = key
        self.type = key.type
        self.form = form
        state = self.state = context.state()
        self.zone, self.create = _zone_for_write(context, key.name)
        self.present, self.index = KeyTree(context, state).rrset(key)
        self.ttl = HELIXDNS_TTL
        if self.present is not None and LeaseKey(self.zone, key.name, self.type) not in state.leases:
            self.ttl = self.present.ttl  # the ttl of a leased RRset fits its lease only

    def leases(self, rdata: bytes = b"") -> tuple[LeaseRequest, ...]:
        """Return the lease that the request asks for; an empty ttl asks for none."""
        return (LeaseRequest(LeaseKey(self.zone, self.key.name, self.type, rdata), self.form.ttl_s or 0),)

    def action(self, plain: str = "set", compared: str = "compareAndSwap") -> str:
        """Return etcd's word for the request."""
        if self.form.prev_value is not None or self.form.prev_index is not None:
            return compared
        if self.form.prev_exist is None or plain != "set":
            return plain
        return "update" if self.form.prev_exist else "create"

    # --- one of several records: conditions are checked here, and the RRset must not change until it is written ---

    def put_member(self, verb: str = "set") -> Proposal:
        """Write one record."""
        rdatas = keys.read_value(self.type, self.form.value or "")
        if len(rdatas) != 1:
            raise EtcdProblem(keys.INVALID_FIELD, f"{self.key}: a key can hold only one record")
        by_key, before = self._members()
        others = [rdata for member, rdata in by_key.items() if member != self.key.member]
        if comparable_rdatas(self.type, rdatas) <= comparable_rdatas(self.type, others):
            raise EtcdProblem(keys.INVALID_FIELD, f"{self.key}: this record already exists")
        base = self.present or make_rrset(self.key.name, self.type, self.ttl, rdatas)
        zone = self.state.zones.get(self.zone)
        if zone is not None and (stored := zone.get(self.key.name, self.type)) and stored.disabled:
            # Clients do not see disabled records, which must neither keep them out nor get lost.
            base = with_records(stored, rdatas, stored.rdatas)
            self.index = zone.nodes[self.key.name].index
        change = PutRRset(keys.with_members(base, by_key | {self.key.member or "": rdatas[0]}))
        leases = self.leases(rdatas[0])
        # The whole RRset is replaced, but its other records must keep their leases.
        command = ChangeZone(self.zone, (change,), create=self.create, leases=leases, keep_leases=True)
        return self._propose_member(command, self.action(verb), before, rdatas[0])

    def refresh_member(self) -> Proposal:
        """Renew the lease of one record."""
        _, before = self._members()
        if before is None:
            raise EtcdProblem(keys.NOT_FOUND, str(self.key))
        command = ChangeZone(self.zone, (), leases=self.leases(before))
        return self._propose_member(command, self.action(), before, before)

    def delete_member(self) -> Proposal:
        """Delete one record; the RRset is deleted with its last one."""
        by_key, before = self._members()
        by_key.pop(self.key.member or "", None)
        if before is None or self.present is None:
            raise EtcdProblem(keys.NOT_FOUND, str(self.key))
        change = (
            PutRRset(keys.with_members(self.present, by_key))
            if by_key or self.present.disabled_rdatas
            else DeleteRRset(self.key.name, self.type)
        )
        command = ChangeZone(self.zone, (change,), keep_leases=True)
        return self._propose_member(command, self.action("delete", "compareAndDelete"), before, None)

    def _members(self) -> tuple[dict[str, bytes], bytes | None]:
        """Return the records by key, and the one of this key. Raises ``EtcdProblem`` if a condition fails."""
        key = self.key
        form = self.form
        if self.present is not None and not reads.is_directory(self.present):
            raise EtcdProblem(keys.NOT_DIR, key_text(key.name, key.type))
        by_key = {} if self.present is None else keys.members(self.present)
        before = by_key.get(key.member or "")
        if before is None:
            if form.prev_exist or form.prev_value is not None or form.prev_index is not None:
                raise EtcdProblem(keys.NOT_FOUND, str(key))
            return by_key, None
        if form.prev_exist is False:
            raise EtcdProblem(keys.EXISTS, str(key))
        text = write_records(self.type, (before,))
        if form.prev_value is not None and form.prev_value != text:
            raise EtcdProblem(keys.COMPARE_FAILED, f"[{form.prev_value} != {text}]")
        if form.prev_index is not None and form.prev_index != self.index:
            raise EtcdProblem(keys.COMPARE_FAILED, f"[{form.prev_index} != {self.index}]")
        return by_key, before

    def _propose_member(
        self, command: ChangeZone, action: str, before: bytes | None, after: bytes | None
    ) -> Proposal:
        def answer(state: State, accepted: Accepted) -> Response:
            node: Node = {"key": str(self.key)} | reads.indexes(accepted.index)
            if after is not None:
                value = write_records(self.type, (after,))
                node = reads.written_node(self.context, state, self.key, value, accepted.index, self.form.ttl_s)
            body: Change = {"action": action, "node": node}
            if before is not None:
                value = write_records(self.type, (before,))
                body["prevNode"] = {"key": str(self.key), "value": value} | reads.indexes(self.index)
            return reads.etcd_response(self.context, body, accepted.index, 201 if before is None else 200)

        return Proposal(msgspec.structs.replace(command, if_index=self.index), answer, can_replan=True)

    # --- a key with one value: conditions are checked when the command is applied -------------------------------

    def put(self) -> Proposal:
        """Write the value of a key."""
        rdatas = keys.read_value(self.type, self.form.value or "")
        if self.present is not None and reads.is_directory(self.present):
            detail = f"{self.key}: it holds several records; write {self.key}/1, or delete it first"
            raise EtcdProblem(keys.NOT_FILE, detail)
        rrset = with_comments_of(make_rrset(self.key.name, self.type, self.ttl, rdatas), self.present)
        # Another client may add a record before this is applied; a value must not overwrite a directory.
        is_single = Prerequisite("rrset-single", self.key.name, self.type)
        command = ChangeZone(self.zone, (PutRRset(rrset),), (is_single,), self.create, leases=self.leases())

        def answer(state: State, accepted: Accepted) -> Response:
            value = keys.write_value(rrset)
            node = reads.written_node(self.context, state, self.key, value, accepted.index, self.form.ttl_s)
            return self._response(state, self.action(), accepted.index, node)

        return self._propose(command, answer)

    def refresh(self) -> Proposal:
        """Renew the lease of a key."""
        exists = Prerequisite("rrset-exists", self.key.name, self.type)

        def answer(state: State, accepted: Accepted) -> Response:
            rrset, index = reads.rrset_at(state, self.key, accepted.index)
            body: Change = {
                "action": self.action(),
                "node": {"key": str(self.key)} | reads.indexes(accepted.index),
            }
            if rrset is not None:
                lease = reads.expiration(self.form.ttl_s or 0, self.context.cluster.now_ms())
                body["node"] = reads.rrset_node(rrset, index, with_children=True) | lease
                body["prevNode"] = reads.rrset_node(rrset, index, with_children=False)
            return reads.etcd_response(self.context, body, accepted.index)

        return self._propose(ChangeZone(self.zone, (), (exists,), leases=self.leases()), answer)

    def delete(self) -> Proposal:
        """Delete a key with one value."""
        name = self.key.name
        conditions = (
            Prerequisite("rrset-exists", name, self.type),
            Prerequisite("rrset-single", name, self.type),
        )

        def answer(state: State, accepted: Accepted) -> Response:
            node = {"key": str(self.key)} | reads.indexes(accepted.index)
            return self._response(state, self.action("delete", "compareAndDelete"), accepted.index, node)

        return self._propose(ChangeZone(self.zone, (DeleteRRset(name, self.type),), conditions), answer)

    def _propose(self, command: ChangeZone, answer: Callable[[State, Accepted], Response]) -> Proposal:
        """Propose a command with the conditions of the request."""
        form = self.form
        name = self.key.name
        conditions = list(command.prerequisites)
        if form.prev_exist is not None:
            conditions.append(
                Prerequisite("rrset-exists" if form.prev_exist else "rrset-absent", name, self.type)
            )
        if form.prev_value is not None:
            try:
                rdatas = tuple(keys.read_value(self.type, form.prev_value))
            except EtcdProblem:
                # A text that is no valid record cannot equal the present one.
                raise EtcdProblem(keys.COMPARE_FAILED, f"[{form.prev_value} != the current value]") from None
            conditions.append(Prerequisite("rrset-equals", name, self.type, rdatas))
        command = msgspec.structs.replace(command, prerequisites=tuple(conditions), if_index=form.prev_index)
        return Proposal(command, answer, self._refusal)

    def _response(self, state: State, action: str, index: int, node: Node) -> Response:
        """Answer with the key after the write at this log index, and before it."""
        before, before_index = reads.rrset_at(state, self.key, index - 1)
        body: Change = {"action": action, "node": node}
        if before is not None:
            body["prevNode"] = reads.rrset_node(before, before_index, with_children=False)
        return reads.etcd_response(self.context, body, index, 201 if before is None else 200)

    def _refusal(self, refused: Refused, state: State) -> Problem:
        """Return etcd's error for a condition that failed when the command was applied."""
        if refused.code != "precondition":
            return refusal_problem(refused)
        # The log does not say which condition failed. The RRset as it was at that index tells.
        rrset, index = reads.rrset_at(state, self.key, refused.index)
        if rrset is None:
            return EtcdProblem(keys.NOT_FOUND, str(self.key))
        if reads.is_directory(rrset) and not self.form.refresh:
            return EtcdProblem(keys.NOT_FILE, f"{self.key}: it holds several records")
        if self.form.prev_exist is False:
            return EtcdProblem(keys.EXISTS, str(self.key))
        if self.form.prev_value is not None:
            present = write_records(rrset.type, rrset.rdatas)
            return EtcdProblem(keys.COMPARE_FAILED, f"[{self.form.prev_value} != {present}]")
        return EtcdProblem(keys.COMPARE_FAILED, f"[{self.form.prev_index} != {index}]")


def _refuse_comparison(key: EtcdKey, form: Form) -> None:
    """Raise ``EtcdProblem`` if a write to a directory has ``prevValue`` or ``prevIndex``."""
    if form.prev_value is not None or form.prev_index is not None:
        raise EtcdProblem(keys.NOT_FILE, f"{key}: a directory has no value to compare")


def _put_directory(context: ApiContext, key: EtcdKey, form: Form) -> Proposal:
    """Create a directory, or renew its lease."""
    if key.name == ROOT and key.type is None:
        raise EtcdProblem(keys.ROOT_READ_ONLY, str(key))
    _refuse_comparison(key, form)
    if key.type is not None:
        return _refresh_records(context, key, form)
    zone, create = _zone_for_write(context, key.name)
    is_update = form.refresh or form.prev_exist is True
    condition = Prerequisite("directory-exists" if is_update else "directory-absent", key.name)
    # The directory of an apex exists as long as its zone, so it needs no lease unless it is to expire.
    is_apex = key.name == zone and not form.ttl_s
    leases = () if is_apex else (LeaseRequest(LeaseKey(zone, key.name), form.ttl_s or 0),)
    prerequisites = () if is_apex and create is not None else (condition,)
    if is_update:
        action = "update"
    elif form.prev_exist is False:
        action = "create"
    else:
        action = "set"
    command = ChangeZone(zone, (), prerequisites, create=create, leases=leases)
    return _directory_proposal(context, key, form, command, action)


def _refresh_records(context: ApiContext, key: EtcdKey, form: Form) -> Proposal:
    """Renew the lease of an RRset with several records."""
    write = KeyWrite(context, key, form)
    if key.member is not None or write.present is None:
        text = f"{key}: a directory of records is created by its first record; write {key}/1"
        raise EtcdProblem(keys.NOT_FOUND if form.prev_exist or form.refresh else keys.INVALID_FIELD, text)
    if not reads.is_directory(write.present) or not (form.prev_exist or form.refresh):
        raise EtcdProblem(keys.NOT_FILE, str(key))
    exists = Prerequisite("rrset-exists", key.name, write.type)
    command = ChangeZone(write.zone, (), (exists,), leases=write.leases())
    return _directory_proposal(context, key, form, command, "update", write.index)


def _directory_proposal(
    context: ApiContext, key: EtcdKey, form: Form, command: ChangeZone, action: str, index: int = 0
) -> Proposal:
    """Answer with the directory, without its children; ``index`` is that of its last change, if known."""

    def answer(_state: State, accepted: Accepted) -> Response:
        node: Node = {"key": str(key), "dir": True}
        lease = reads.expiration(form.ttl_s, context.cluster.now_ms()) if form.ttl_s else {}
        body: Change = {"action": action, "node": node | reads.indexes(accepted.index) | lease}
        if action == "update":
            body["prevNode"] = node | reads.indexes(index or accepted.index)
        return reads.etcd_response(context, body, accepted.index, 200 if action == "update" else 201)

    def refuse(refused: Refused, _state: State) -> Problem:
        if refused.code != "precondition":
            return refusal_problem(refused)
        return EtcdProblem(keys.NOT_FOUND if action == "update" else keys.NOT_FILE, str(key))

    return Proposal(command, answer, refuse)


def _delete_directory(context: ApiContext, key: EtcdKey, form: Form, *, is_empty: bool) -> Proposal:
    """Delete an empty directory, or with ``recursive=true`` one with everything below it, in one entry.

    A zone's own SOA and NS records stay.
    """
    _refuse_comparison(key, form)
    if not form.recursive and not (form.dir and is_empty):
        code = keys.DIR_NOT_EMPTY if form.dir else keys.NOT_FILE
        raise EtcdProblem(code, f"{key}: it holds other keys; recursive=true deletes them all")
    state = context.state()
    zone = closest_zone(state, key.name)
    if zone is None or key.name == ROOT:
        text = f"{key}: it holds whole zones; delete those with DELETE /v1/zones/NAME"
        raise EtcdProblem(keys.ROOT_READ_ONLY, text)
    changes: list[DeleteRRset] = []
    leases: tuple[LeaseRequest, ...] = ()
    if key.type is not None:
        changes.append(DeleteRRset(key.name, key.type))
    else:
        for name in context.order.below(zone, key.name):
            if zone.get(name, ALIAS) is not None:
                text = f"{key}: it holds the ALIAS {to_text(name)}; delete that with qdns record remove"
                raise EtcdProblem(keys.ROOT_READ_ONLY, text)
            kept_types = (SOA, NS) if name == zone.name else ()
            rrsets = own_rrsets(state, zone, name)
            changes += [DeleteRRset(name, rrset.type) for rrset in rrsets if rrset.type not in kept_types]
        # Directories that clients created would outlive their records, so their leases are removed, too.
        created = sorted(lease for lease in state.leases if lease.type == SUBTREE and lease.zone == zone.name)
        leases = tuple(LeaseRequest(lease, None) for lease in created if is_within(lease.name, key.name))
    if not changes and not leases:
        raise EtcdProblem(keys.ROOT_READ_ONLY, f"{key}: the zone {to_text(zone.name)} has only its own records")

    def answer(_state: State, accepted: Accepted) -> Response:
        before = {"key": str(key), "dir": True}
        body: Change = {"action": "delete", "node": before | reads.indexes(accepted.index), "prevNode": before}
        return reads.etcd_response(context, body, accepted.index)

    return Proposal(ChangeZone(zone.name, tuple(changes), leases=leases), answer)


def _require_record(key: EtcdKey) -> None:
    """Refuse a key that cannot hold a record. Raises ``EtcdProblem``."""
    if key.type is None:
        detail = f"{key}: the last path segment must be a record type in upper case, such as {key}/A"
        raise EtcdProblem(keys.INVALID_FIELD, detail)
    if key.member is not None and not keys.is_key(key.member):
        raise EtcdProblem(
            keys.INVALID_FIELD, f"{key}: {key.member!r} cannot be a key; use only letters, digits and _ . : -"
        )
    order_problem = srv_order_problem(key)
    if order_problem:
        raise EtcdProblem(keys.INVALID_FIELD, order_problem)


@keys.etcd_route("PUT", "/v2/keys/{key...}", "records:write", accepts_zone_scopes=True)
def put_key(context: ApiContext, request: Request) -> Proposal:
    """Set a key (etcd v2)."""
    key = keys.read_key(request.values["key"])
    form = keys.read_form(request)
    if form.dir or (form.refresh and key.type is None):
        return _put_directory(context, key, form)
    _require_record(key)
    write = KeyWrite(context, key, form)
    if key.member is None:
        return write.refresh() if form.refresh else write.put()
    return write.refresh_member() if form.refresh else write.put_member()


@keys.etcd_route("POST", "/v2/keys/{key...}", "records:write", accepts_zone_scopes=True)
def post_key(context: ApiContext, request: Request) -> Proposal:
    """Add a record (etcd v2).

    Its key is made from the log index, so that keys are in order.
    """
    key = keys.read_key(request.values["key"])
    form = keys.read_form(request)
    _require_record(key)
    if key.member is not None:
        raise EtcdProblem(keys.NOT_FILE, f"{key}: post to the key of the type")
    # Like etcd's, the key has 20 digits, so that it also sorts correctly as text.
    member = f"{context.state().index + 1:020d}"
    return KeyWrite(context, EtcdKey(key.name, key.type, member), form).put_member("create")


@keys.etcd_route("DELETE", "/v2/keys/{key...}", "records:write", accepts_zone_scopes=True)
def delete_key(context: ApiContext, request: Request) -> Proposal:
    """Delete (etcd v2)."""
    key = keys.read_key(request.values["key"])
    form = keys.read_form(request)
    node = KeyTree(context, context.state()).find(key)
    if node.get("dir"):
        return _delete_directory(context, key, form, is_empty=not node.get("nodes"))
    write = KeyWrite(context, key, form)
    return write.delete() if key.member is None else write.delete_member()


def _zone_for_write(context: ApiContext, name: Name) -> tuple[Name, ZoneSettings | None]:
    """Return the zone of a key. In development mode also the settings to create it with: HelixDNS knows no zones."""
    state = context.state()
    if not context.dev or closest_zone(state, name) is not None:
        return named_zone(state, "-", name).name, None
    apex = _default_apex(name)
    return apex, default_settings(apex, context.default_name_servers(apex))


def _default_apex(name: Name) -> Name:
    """Return the last two labels of the name, or only the last label if the two cannot be a zone name."""
    labels = list(iter_labels(name))[-2:]
    if len(labels) == 2 and labels[0][:1] in (b"*", b"_"):
        labels = labels[1:]
    return from_labels(labels) if labels else ROOT
