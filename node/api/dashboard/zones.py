"""Zones and records."""

import json
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from shlex import quote
from typing import Any, TypeVar

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.dashboard.layout import form, page, redirect_after, render_page, url_part
from node.api.dashboard.preview import call_api, condition_headers, propose_or_preview, read_numbers
from node.api.http.http_types import Compute, Handler, Proposal, Reply, Request, compute_if_large
from node.api.http.json_encoding import as_dict
from node.api.http.names import named_zone, read_name, read_type
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.query_params import page_of_names, read_limit
from node.api.monitoring.cluster_status import node_rows
from node.api.monitoring.node_status import NodeStatus
from node.api.v1 import dnssec, rrsets
from node.api.v1.bulk import try_commands
from node.api.v1.classes import rrset_rows
from node.api.v1.event_rows import newest_event_rows
from node.api.v1.rows import Row
from node.api.v1.rrsets import rrset_row
from node.api.v1.signed_zones import signing_row
from node.api.v1.zone_rows import zone_row
from node.state.apply.classes import iter_class_rrsets
from node.state.apply.quotas import zone_limits, zone_usage
from node.state.apply.signing import find_own_rrset
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from node.state.model.token_scopes import Need, allows, includes_in_zone
from node.state.state import State, is_automatic
from node.zone.name import Name, is_within, plain, to_text
from node.zone.rrset import RRset, iter_record_texts, rdata_to_text, type_to_text
from node.zone.zone import Zone

EVENTS_SHOWN = 20
CLASS_RRSETS_SHOWN = 100
T = TypeVar("T")


@page("/zones")
async def list_zones(context: ApiContext, request: Request) -> Reply:
    """Show the zones, and which nodes have the present serial of each."""
    members, state = node_rows(context, await context.peers.ask()), context.state()
    nodes = [node for node in members if node.member_role != "replica"]
    replicas = [node for node in members if node.member_role == "replica"]

    def show() -> Response:
        word = request.query.get("q", "").strip().lower()
        matching = (name for name in state.zones if not word or word in to_text(name))
        names, after = page_of_names(matching, request, read_limit(request, 200))
        rows = [_zone_row(state, name, nodes, replicas) for name in names]
        return render_page(
            "zones.html.j2", context, request, part="zones", command="qdns zone list",
            zones=rows, nodes=nodes, replicas=len(replicas), after=after, word=word,
        )  # fmt: skip

    return compute_if_large(len(state.zones), show)


def _zone_row(state: State, name: Name, nodes: list[NodeStatus], replicas: list[NodeStatus]) -> Row:
    """Show a zone; a node that has applied its last change has its serial."""
    zone = state.zones[name]
    row = zone_row(state, zone)
    changed_index = zone.history[-1].index if zone.history else row.index
    applied = {node.name: node.applied_index for node in nodes}
    # Of a replica that was not asked, the leader knows only which entries it has received.
    indexes = [node.applied_index or node.commit_index or 0 for node in replicas]
    return {
        **as_dict(row),
        # None stays None: the index of a node that does not answer is unknown.
        "nodes": {node: index and index >= changed_index for node, index in applied.items()},
        "current_replicas": sum(index >= changed_index for index in indexes),
    }


@page("/zones/{zone}")
def get_zone(context: ApiContext, request: Request) -> Reply:
    """Show the records of a zone, and the form to add or change one."""
    state = context.state()
    zone = named_zone(state, request.values["zone"])
    return compute_if_large(zone.rrset_count, lambda: _zone_page(context, state, zone, request))


def _zone_page(context: ApiContext, state: State, zone: Zone, request: Request) -> Response:
    matching, after = rrsets.matching_rows(context, state, zone, request)
    scopes = () if is_automatic(state, zone.name) else request.identity.scopes
    rows = []
    for row in matching:
        name, type_ = read_name(row.name), read_type(row.type)
        may_edit = allows(scopes, Need("records:write", zone.name, name, type_))
        rows.append({**as_dict(row), "may_edit": may_edit})
    apex = to_text(zone.name)
    class_rrsets = sorted(
        (stored for stored in iter_class_rrsets(state) if stored.zone == zone.name),
        key=lambda stored: stored.key,
    )
    events = newest_event_rows(
        state, EVENTS_SHOWN, lambda event: event.kind.startswith(("zone.", "dnssec.")) and event.subject == apex
    )
    return render_page(
        "zone.html.j2", context, request, part="zones", command=f"qdns record list {quote(plain(zone.name))}",
        zone=zone_row(state, zone), rows=rows, after=after, events=events,
        query=dict(request.query), may_add=includes_in_zone(scopes, "records:write", zone.name),
        edited=_edited(context, state, zone, request), is_signed=zone.is_signed,
        class_rows=rrset_rows(state, class_rrsets[:CLASS_RRSETS_SHOWN]), class_count=len(class_rrsets),
        usage=zone_usage(state, zone.name), quota=zone_limits(state, zone.name),
        may_sign=allows(scopes, Need("records:write", zone.name)),
        dnssec=signing_row(state, zone.name) if zone.name in state.signing else None,
    )  # fmt: skip


def _edited(context: ApiContext, state: State, zone: Zone, request: Request) -> Row | None:
    """Return the content of the form: what was sent, the RRset to edit, or None for an empty form."""
    sent = request.form
    if request.form_problem is not None and "dnssec" not in sent:
        texts = {key: sent.get(key, "") for key in ("name", "type", "ttl", "comment", "step", "index")}
        rdatas = sent.get("rdatas", "").splitlines()
        return texts | {"rdatas": rdatas, "disabled": "disabled" in sent, "adds": "adds" in sent}
    name, slash, type_ = request.query.get("edit", "").rpartition("/")
    if not slash:
        return None
    row = rrsets.present_row(context, state, zone.name, read_name(name, zone.name), read_type(type_))
    return None if row is None else {**as_dict(row), "adds": False}


@form("/zones/{zone}", "records:write", is_heavy=True)
def post_record(context: ApiContext, request: Request) -> Reply:
    """Preview a change of a record or of the signing, or make it: ``step`` is preview or commit."""
    sent = request.form
    zone = named_zone(context.state(), request.values["zone"])
    if "dnssec" in sent:
        signing = context.state().signing.get(zone.name)
        change = partial(_change_signing, context, request, plain(zone.name))
        return Compute(change) if signing is not None and dnssec.has_slow_roll(signing) else change()
    name = read_field("name", lambda: _name_in(zone, sent.get("name") or "@"))
    type_ = read_field("type", lambda: read_type(sent.get("type", "")))
    api_request = _as_request(request, zone, name, type_)
    is_deletion = "delete" in sent or not sent.get("rdatas", "").strip()
    proposal = (rrsets.delete_rrset if is_deletion else rrsets.put_rrset)(context, api_request)
    if sent.get("step") == "commit":
        return redirect_after(proposal, f"/zones/{url_part(plain(zone.name))}")
    return _preview(context, request, zone, name, type_, proposal)


def _change_signing(context: ApiContext, request: Request, zone: str) -> Proposal | Response:
    actions: dict[str, tuple[str, Handler, Mapping[str, Any], str]] = {
        "sign": ("Sign", dnssec.put_dnssec, {"nsec3": "nsec3" in request.form}, "You can stop signing later."),
        "roll": ("Replace the key of", dnssec.propose_roll, {}, "You will have to replace the DS at the registrar."),
        "roll-algorithm": ("Change to P-256 in", dnssec.propose_roll, {"algorithm": "p256"}, "You will have to replace the DS at the registrar."),
        "ds-seen": ("Confirm the DS of", dnssec.post_ds_seen, read_numbers(request.form, "tag"), "If the DS is missing, resolvers may refuse the zone."),
        "unsign": ("Stop signing", dnssec.delete_dnssec, {}, "The key is deleted when the DS is gone."),
    }  # fmt: skip
    action = request.form["dnssec"]
    if action not in actions:
        raise Problem("bad_request", f"{action!r} is none of {', '.join(actions)}")
    verb, handler, body, no_undo = actions[action]
    arguments = f"roll {quote(zone)} --algorithm" if action == "roll-algorithm" else f"{action} {quote(zone)}"
    return propose_or_preview(
        context, request, call_api(handler, context, request, {"zone": zone}, body), part="zones", title=f"{verb} {zone}",
        command=f"qdns dnssec {arguments}", next_path=f"/zones/{url_part(zone)}", no_undo=no_undo,
    )  # fmt: skip


def read_field(field: str, read: Callable[[], T]) -> T:
    """Read a field of the form. Raises ``Problem`` with its name."""
    try:
        return read()
    except Problem as problem:
        raise invalid_body([(f"/{field}", problem.detail)]) from None


def _name_in(zone: Zone, text: str) -> Name:
    """Read a name with or without the zone's. Raises ``Problem``."""
    name = read_name(text, zone.name)
    if not is_within(name, zone.name) and not text.endswith("."):
        name = read_name(f"{text}.{to_text(zone.name).lstrip('.')}")
    if not is_within(name, zone.name):
        raise Problem("invalid", f"{plain(name)} is not in {plain(zone.name)}")
    return name


def _as_request(request: Request, zone: Zone, name: Name, type_: int) -> Request:
    """Return the form as a request of ``/v1``, with the condition that nothing has changed since it was shown."""
    sent, present = request.form, zone.get(name, type_)
    ttl = read_seconds(sent, "ttl")
    rdatas = [line.strip() for line in sent.get("rdatas", "").splitlines() if line.strip()]
    body: dict[str, Any] = {"comment": sent.get("comment", ""), "disabled": "disabled" in sent}
    if "adds" in sent:
        if not rdatas:
            raise invalid_body([("/rdatas", "enter at least one record")])
        if present is not None:  # its other records, and what is not given, stay
            rdatas = [rdata_to_text(type_, rdata) for rdata in present.rdatas] + rdatas
            ttl = present.ttl if ttl is None else ttl
            body = {"comment": body["comment"] or present.comment, "disabled": present.disabled}
    body["rdatas"] = rdatas
    if ttl is not None:
        body["ttl"] = ttl
    index = sent.get("index") or str(zone.nodes[name].index if present is not None else 0)
    return replace(
        request,
        values={"zone": plain(zone.name), "name": to_text(name), "type": type_to_text(type_)},
        body=json.dumps(body).encode(),
        headers={**request.headers, **condition_headers(index)},
    )


def read_seconds(sent: Mapping[str, str], field: str) -> int | None:
    """Read a field with seconds, None if it is empty. Raises ``Problem``."""
    text = sent.get(field, "")
    if text and not (text.isascii() and text.isdigit() and len(text) <= 10):
        raise invalid_body([(f"/{field}", f"{text} is not a number of seconds")])
    return int(text) if text else None


def _preview(
    context: ApiContext, request: Request, zone: Zone, name: Name, type_: int, proposal: Proposal
) -> Response:
    """Show the records before and after the change, as they will be stored."""
    assert isinstance(proposal.command, ChangeZone)
    try_commands([proposal.command], request, context)
    (change,) = proposal.command.changes
    after = change.rrset if isinstance(change, PutRRset) else None
    before = find_own_rrset(context.state(), zone, name, type_)
    return render_page(
        "record.html.j2", context, request, part="zones",
        command=f"qdns record show {quote(plain(name))} {type_to_text(type_)}",
        zone=plain(zone.name), name=to_text(name), type=type_to_text(type_),
        present=0 if before is None else zone.nodes[name].index, before=_lines(before), after=_lines(after),
        change=rrset_row(context.state(), after, 0) if after is not None else None,
    )  # fmt: skip


def _lines(rrset: RRset | None) -> list[str]:
    """Return the records of an RRset, one on each line."""
    if rrset is None:
        return []
    note = f"  ; {rrset.comment}" if rrset.comment else ""
    return [f"{rrset.ttl} {text}{note}" for text in iter_record_texts(rrset)]
