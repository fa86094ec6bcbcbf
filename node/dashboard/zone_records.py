"""The record editor: the Records tab of a zone.

The filter, the type and the page are the view. Links keep it in their query and forms in the field ``view``, so that it
survives an edit.
"""

from collections.abc import Mapping
from hashlib import blake2b
from urllib.parse import parse_qsl, urlencode

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Compute, Proposal, Reply, Request
from node.api.http.names import named_zone, read_type
from node.api.http.problem_details import Problem, harm_problem, invalid_body
from node.api.record_index import IndexedRecord, record_text
from node.api.v1.classes import rrset_rows
from node.api.v1.responses import write_response
from node.api.v1.rrsets import alias_addresses
from node.api_types.field_types import Row
from node.api_types.plans import WriteFinding
from node.dashboard import record_fields
from node.dashboard.badges import Badge
from node.dashboard.layout import form, page
from node.dashboard.paging import PAGE_ROWS, read_page
from node.dashboard.preview import propose_or_preview, with_accepted_loss
from node.dashboard.record_edits import RecordLookup, ZoneEdit, editor_key, record_key
from node.dashboard.record_fields import (
    field_values,
    read_data,
    read_owner,
    read_seconds,
    write_owner,
)
from node.dashboard.results import redirect_after
from node.dashboard.zones import recheck_delegation, render_zone_page, zone_path
from node.monitoring.delegations import drop_needless_findings
from node.state.apply.classes import iter_class_rrsets
from node.state.model.token_scopes import Need, allows, includes_in_zone
from node.state.name_health import assess_name
from node.state.publishers import current_ttl
from node.state.state import State
from node.state.zone_defaults import default_ttl
from node.state.zone_queries import is_read_only, is_served, why_read_only
from node.util.cancellation import raise_if_cancelled
from node.util.field_types import write_seconds
from node.util.shell import quote_word
from node.util.text import pluralize
from node.zone.check import SpotCheck, looks_public
from node.zone.dnssec.signatures import Finding
from node.zone.lease import LeaseKey
from node.zone.name import Name, format_name, from_text, iter_ancestors, relative_text
from node.zone.rrset import AAAA, ALIAS, COMMENT_CHARACTERS_MAX, A, RRset, type_to_text
from node.zone.zone import Zone

CHECKED_RECORDS_MAX = 1_000
"""Of a zone with more records, the page checks only the apex and the rows that it shows."""
CLASS_RRSETS_SHOWN = 100
FILTER_CHARACTERS_MAX = 255
_VIEW_PARAMETERS = ("q", "type", "page")


@page("/zones/{zone}", accepts_zone_scopes=True)
def get_zone(context: ApiContext, request: Request) -> Compute:
    """Show the records of a zone. ``add`` (a type) or ``edit`` (the key of a record) opens a form."""
    return Compute(lambda: _records_page(context, request))


def _read_view(request: Request) -> dict[str, str]:
    """Return the view in the form that was sent, or else in the query."""
    given = dict(parse_qsl(request.form["view"])) if "view" in request.form else request.query
    return {name: given[name][:FILTER_CHARACTERS_MAX] for name in _VIEW_PARAMETERS if given.get(name)}


def _address(zone: Zone, parameters: Mapping[str, str]) -> str:
    return zone_path(zone.name) + (f"?{urlencode(parameters)}" if parameters else "")


def _records_page(context: ApiContext, request: Request) -> Response:
    recheck_delegation(context, request)
    apex = named_zone(context.state(), request.values["zone"]).name
    listing = context.record_indexes.list_records(apex, context.state)
    if listing is None:
        raise Problem("not_found", f"there is no zone {format_name(apex)}")

    state = listing.state
    zone = listing.zone
    view = _read_view(request)
    type_ = read_type(view["type"]) if "type" in view else None
    matches = listing.search(view.get("q", ""), type_)
    paging = read_page(view, matches.count)

    scopes = () if is_read_only(state, zone) else request.identity.scopes
    records = list(matches.records(paging.start, paging.size))
    findings: list[Finding] = []
    with request.failures.isolate("the check of the records"):
        findings = _find_problems(state, zone, records)

    def build_row(record: IndexedRecord) -> Row:
        at_name = (finding for finding in findings if finding.name == record.rrset.name)
        own_findings = [finding for finding in at_name if finding.type in (0, record.rrset.type)]
        return _row(state, zone, record, scopes) | {"findings": own_findings}

    rows = request.failures.build_rows(records, build_row, lambda record: format_name(record.rrset.name))

    types = sorted(map(type_to_text, {*listing.type_counts, *([] if type_ is None else [type_])}))
    class_rrsets = sorted(
        (stored for stored in iter_class_rrsets(state) if stored.zone == apex), key=lambda stored: stored.key
    )

    return render_zone_page(
        "zone.html.j2",
        context,
        request,
        state,
        zone,
        tab="records",
        command=f"qdns record list {quote_word(format_name(apex))}",
        findings=findings,
        rows=rows,
        paging=paging,
        view=view,
        types={text: text for text in types},
        editor=_editor(state, zone, request),
        address=lambda **more: _address(zone, {name: text for name, text in (view | more).items() if text}),
        read_only=why_read_only(state, apex) if is_read_only(state, zone) else "",
        default_ttl=write_seconds(default_ttl(state, apex)),
        record_fields=record_fields,
        class_rows=rrset_rows(state, class_rrsets[:CLASS_RRSETS_SHOWN], request.failures),
        class_count=len(class_rrsets),
    )


def _find_problems(state: State, zone: Zone, shown: list[IndexedRecord]) -> list[Finding]:
    if not is_served(state, zone.name):
        return []
    places = [(record.rrset.name, record.rrset.type) for record in shown]
    is_small = max(zone.record_count, len(zone.nodes)) <= CHECKED_RECORDS_MAX
    for name in sorted(zone.nodes) if is_small else [zone.name]:
        places += [(name, rrset.type) for rrset in zone.nodes[name].plain]
    check = SpotCheck(state.zones, raise_if_cancelled)
    for name, type_ in dict.fromkeys(places):
        check.check_rrset(zone.name, name, type_)
    return drop_needless_findings(state, zone.name, check.findings)


def _row(state: State, zone: Zone, record: IndexedRecord, scopes: tuple[str, ...]) -> Row:
    rrset = record.rrset
    is_service = record.rdata is None
    may_edit = not is_service and allows(scopes, Need("records:write", zone.name, rrset.name, rrset.type))
    is_checkable = may_edit and rrset.type in (A, AAAA) and not record.is_disabled
    ttl_now = current_ttl(state, rrset)
    return {
        "key": "" if is_service else record_key(record),
        "id": _row_id(record),
        "name": relative_text(rrset.name, zone.name),
        "fqdn": format_name(rrset.name),
        "type": type_to_text(rrset.type),
        "data": record_text(record),
        "ttl": write_seconds(ttl_now) if rrset.rdatas else "",
        "ttl_limit": write_seconds(rrset.ttl) if ttl_now != rrset.ttl else "",
        "comment": record.comment,
        "is_disabled": record.is_disabled,
        "is_service": is_service,
        "badges": _record_badges(state, zone, record),
        "addresses": alias_addresses(state, zone, rrset.name) if rrset.type == ALIAS else [],
        "may_edit": may_edit,
        "may_check": is_checkable and includes_in_zone(scopes, "services:write", zone.name),
    }


def _row_id(record: IndexedRecord) -> str:
    """Return a short ID for a row. The parameter ``focus`` uses it to restore the keyboard focus after an edit."""
    content = record.rrset.name + record.rrset.type.to_bytes(2, "big") + (record.rdata or b"")
    return blake2b(content, digest_size=5).hexdigest()


def _record_badges(state: State, zone: Zone, record: IndexedRecord) -> list[Badge]:
    name = record.rrset.name
    type_ = record.rrset.type
    if record.rdata is None:  # the page adds the badges of the service
        return []
    if record.is_disabled:
        return [("Disabled", "")]
    if type_ == ALIAS and not alias_addresses(state, zone, name):
        return [("No addresses", "warn")]
    if type_ == ALIAS and name in state.aliases and assess_name(state, state.aliases[name]).has_outage:
        return [("Outage", "bad")]
    leases = (LeaseKey(zone.name, name, type_), LeaseKey(zone.name, name, type_, record.rdata))
    return [("Expires unless renewed", "")] if any(key in state.leases for key in leases) else []


def _editor(state: State, zone: Zone, request: Request) -> Row | None:
    """Return the form that is open: the key that it sends, the row that it replaces, and its values."""
    if request.form_problem is not None and request.form.get("action") in ("save", "delete"):
        key = request.form.get("record", "")
        is_refused = True
    elif "edit" in request.query or "add" in request.query:
        key = request.query.get("edit", "")
        is_refused = False
    else:
        return None
    lookup = RecordLookup(state, zone, key) if key else None
    if lookup is not None and is_refused and _revives(lookup, zone, request.form):
        return None  # as the form of a new record, it would publish that data again; the browser keeps its own form
    record = None if lookup is None else lookup.record
    if record is None or record.rdata is None:
        return {
            "key": "",
            "row_id": "",
            "fields": {"type": request.query.get("add") or "A"},
            "is_gone": bool(key) and not is_refused,
        }
    rrset = record.rrset
    fields = {
        "name": write_owner(rrset.name, zone.name),
        "ttl": write_seconds(rrset.ttl),
        "comment": record.comment,
    }
    return {
        "key": editor_key(record),
        "row_id": _row_id(record),
        "fqdn": format_name(rrset.name),
        "fields": fields | field_values(rrset.type, record.rdata) | {"disabled": record.is_disabled},
        "set_size": len(rrset.rdatas) + len(rrset.disabled_rdatas),
    }


@form("/zones/{zone}", "records:write", has_preview=True, accepts_zone_scopes=True)
def post_record(context: ApiContext, request: Request) -> Reply:
    """Save or delete a record at once, or preview and make a change of the selected ones."""
    state = context.state()
    action = request.form.get("action")
    zone = named_zone(state, request.values["zone"])
    if action == "save":
        return _save(state, zone, request)
    if action == "delete":
        return _delete(context, state, zone, request)
    if action in ("delete-selected", "set-ttl"):
        return _change_selected(context, state, zone, request)
    raise Problem("bad_request", f"{action!r} is none of save, delete, delete-selected, set-ttl")


def _proposal(edit: ZoneEdit) -> Proposal:
    # If the RRsets change before the command is applied, the handler runs again and compares the record itself.
    return Proposal(edit.command(), write_response, can_replan=True)


def _save(state: State, zone: Zone, request: Request) -> Proposal:
    sent = request.form
    edit = ZoneEdit(state, zone)
    old = None
    if sent.get("record"):
        lookup = RecordLookup(state, zone, sent["record"])
        outcome = "add yours as a new record" if lookup.record is None else "replace it with yours"
        hint = f"Save again to {outcome}, or cancel."
        old = lookup.require_unchanged(
            "Cancel to see the current records." if _revives(lookup, zone, sent) else hint
        )
        edit.remove(old)
    name = read_owner(sent.get("name", ""), zone.name)
    type_, rdata = read_data(sent, zone.name)
    ttl = read_seconds(sent, "ttl")
    comment = sent.get("comment", "")
    if len(comment) > COMMENT_CHARACTERS_MAX:
        raise invalid_body([("/comment", f"a comment can have at most {COMMENT_CHARACTERS_MAX} characters")])
    if old is None or old.rrset.name != name:
        _ask_about_foreign_name(request, zone, name)
    others = edit.rrset(name, type_)
    stays = old is not None and (old.rrset.name, old.rrset.type) == (name, type_)
    # The form of a renamed record comes filled with its old TTL, which says nothing about the records that it joins.
    is_chosen = ttl is not None and (old is None or ttl != old.rrset.ttl)
    if others is not None and not stays and not is_chosen:
        ttl = others.ttl
    elif ttl is None:
        ttl = default_ttl(state, zone.name)
    new = RRset(name, type_, ttl, rdatas=(rdata,), comments=comment, disabled="disabled" in sent)
    edit.add(new)
    verb = "Added" if old is None else "Saved"
    message = (
        f"{verb} the {type_to_text(type_)} record for {format_name(name)}.{_describe_sharing(others, new)}"
    )
    next_path = _address(zone, _read_view(request) | {"focus": _row_id(IndexedRecord(new, rdata))})
    return redirect_after(_proposal(edit), next_path, message)


def _revives(lookup: RecordLookup, zone: Zone, sent: Mapping[str, str]) -> bool:
    """Return whether a form has the data that someone else has taken out of DNS since, rather than the user's own."""
    try:
        return lookup.record is None and lookup.had_data(read_data(sent, zone.name)[1])
    except Problem:
        return False


def _ask_about_foreign_name(request: Request, zone: Zone, name: Name) -> None:
    """Raise the ``Problem`` that asks whether a name such as www.other.com is meant to get the zone's name, too."""
    typed = request.form.get("name", "")
    if typed in ("", "@") or from_text(typed) == name or not looks_public(from_text(typed)):
        return
    # With web.fra.de in the zone, db.fra.de needs no question.
    *_, domain, _top = (above for above in iter_ancestors(name) if len(above) > len(zone.name))
    if zone.node(domain) is not None:
        return
    text = (
        f"{typed} is not in the zone {format_name(zone.name)}, so the record would get the name {format_name(name)}. "
        "Is that what you meant?"
    )
    if not request.has_accepted(text):
        raise harm_problem([WriteFinding("foreign_name", text, is_harm=True)])


def _describe_sharing(others: RRset | None, new: RRset) -> str:
    """Return a sentence about the other records of the name and type, if they change too."""
    if others is None or others.ttl == new.ttl:
        return ""
    return f" All {type_to_text(new.type)} records with this name now have the same TTL."


def _delete(context: ApiContext, state: State, zone: Zone, request: Request) -> Proposal:
    lookup = RecordLookup(state, zone, request.form.get("record", ""))
    edit = ZoneEdit(state, zone)
    record = lookup.require_unchanged("" if lookup.record is None else "Delete it again if you still want to.")
    edit.remove(record)
    message = f"Deleted the {type_to_text(record.rrset.type)} record for {format_name(record.rrset.name)}."
    proposal = with_accepted_loss(context, request, _proposal(edit), has_preview=False)
    return redirect_after(proposal, _address(zone, _read_view(request)), message)


def _change_selected(context: ApiContext, state: State, zone: Zone, request: Request) -> Proposal | Response:
    keys = dict.fromkeys(request.form_lists.get("selected", ()))
    if not keys:
        raise Problem("invalid", "select at least one record")
    if len(keys) > PAGE_ROWS:  # each key costs a pass over its RRset, which can have thousands of records
        raise Problem("invalid", f"select at most {PAGE_ROWS} records")
    records = [RecordLookup(state, zone, key).require_unchanged("Select the records again.") for key in keys]
    edit = ZoneEdit(state, zone)
    count = pluralize(len(records), "record")
    notes = []
    is_deletion = request.form["action"] == "delete-selected"
    if is_deletion:
        title = f"Delete {count}"
        message = f"{count} deleted."
        for record in records:
            edit.remove(record)
        proposal = with_accepted_loss(context, request, _proposal(edit), has_preview=True)
    else:
        ttl = read_seconds(request.form, "new_ttl")
        if ttl is None:
            raise invalid_body([("/new_ttl", "enter the new TTL, such as 5m")])
        title = f"Set the TTL of {count} to {write_seconds(ttl)}"
        message = f"TTL set to {write_seconds(ttl)}."
        for record in records:
            edit.set_ttl(record, ttl)
        proposal = _proposal(edit)
        rrsets = {record.rrset for record in records}
        unselected = sum(len(rrset.rdatas) + len(rrset.disabled_rdatas) for rrset in rrsets) - len(records)
        if unselected:
            more = pluralize(unselected, "more record")
            notes.append(f"Records of the same name and type share their TTL, so this also changes {more}.")
    return propose_or_preview(
        context,
        request,
        proposal,
        part="zones",
        title=title,
        notes=notes,
        message=message,
        submit_label=f"Delete {count}" if is_deletion else "Set TTL",
        is_destructive=is_deletion,
        command=f"qdns record list {quote_word(format_name(zone.name))}",
        next_path=_address(zone, _read_view(request)),
    )
