"""The DNSSEC tab of a zone."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Handler, Proposal, Reply, Request
from node.api.http.names import named_zone
from node.api.http.problem_details import Problem
from node.api.v1 import dnssec
from node.api_types.builders.dnssec import replica_warnings, signing_row, waits_for_parent
from node.api_types.dnssec import SignedZone
from node.dashboard.dnssec_steps import DsPlace, dnssec_steps, is_parent_silent
from node.dashboard.layout import form, page, url_part
from node.dashboard.preview import call_api, propose_or_preview, read_numbers
from node.dashboard.zones import has_registrar, render_zone_page
from node.state.apply.subzones import zone_for_ds
from node.state.model.token_scopes import Need, allows
from node.state.state import State
from node.state.zone_queries import is_automatic
from node.util.shell import quote_word
from node.zone.dnssec.key_algorithms import BY_NUMBER
from node.zone.name import Name, format_name

_DIGEST_NAMES = {"1": "SHA-1", "2": "SHA-256", "4": "SHA-384"}
_DS_MAY_REMAIN = (
    "The nodes have not seen that the DS is gone. If the parent zone has any DS for this zone, or had one in the last "
    "two days, resolvers will reject all its answers. So will resolvers that have its key as a trust anchor."
)


class _Action(NamedTuple):
    title: str
    """The zone's name replaces ``{}``."""
    button: str
    handler: Handler
    body: Mapping[str, Any]
    no_undo: str
    message: str
    arguments: str
    """Those of ``qdns dnssec``."""
    query: Mapping[str, str] = {}
    errors: Sequence[str] = ()


@page("/zones/{zone}/dnssec", accepts_zone_scopes=True)
def get_zone_dnssec(context: ApiContext, request: Request) -> Response:
    """Show how a zone is signed."""
    state = context.state()
    zone = named_zone(state, request.values["zone"])
    may_sign = allows(request.identity.scopes, Need("records:write", zone.name))
    signing = state.signing.get(zone.name)
    row = signing_row(state, zone.name, replica_warnings(context.cluster.status())) if signing else None
    parent = _find_ds_place(state, zone.name)
    now_s = context.cluster.now_ms() // 1000
    return render_zone_page(
        "dnssec.html.j2",
        context,
        request,
        state,
        zone,
        tab="dnssec",
        command=f"qdns dnssec status {quote_word(format_name(zone.name))}",
        is_signed=zone.is_signed,
        may_sign=may_sign and not is_automatic(state, zone.name),
        dnssec=row,
        signing=signing,
        steps=dnssec_steps(signing, parent),
        parent=parent,
        waits_for_new_ds=signing is not None and waits_for_parent(signing, "replace-ds"),
        is_parent_silent=signing is not None and not parent.own_zone and is_parent_silent(signing, now_s),
        mnemonics={algorithm.name: algorithm.mnemonic for algorithm in BY_NUMBER.values()},
        ds_records=[_registrar_fields(ds, row) for ds in row.ds] if row else [],
    )


def _find_ds_place(state: State, apex: Name) -> DsPlace:
    signing = state.signing.get(apex)
    # If resolvers ask a parent elsewhere, the operator must change the DS there.
    parent = None if signing and signing.outside_ds_tags else zone_for_ds(state, apex)
    return DsPlace(format_name(parent.name) if parent else "", has_registrar(state, apex))


def _registrar_fields(ds: str, zone: SignedZone) -> list[tuple[str, str, str]]:
    """Return the label, the value to copy and a remark for each field that registrars ask for."""
    tag, algorithm, digest_type, digest = ds.split(maxsplit=3)
    fields = [
        ("Key tag", tag, ""),
        ("Algorithm", algorithm, BY_NUMBER[int(algorithm)].mnemonic if int(algorithm) in BY_NUMBER else ""),
        ("Digest type", digest_type, _DIGEST_NAMES.get(digest_type, "")),
        ("Digest", digest.replace(" ", ""), ""),
        ("DS record", ds, ""),
    ]
    # The DS of another operator's key has no DNSKEY here.
    for key in zone.keys:
        if key.tag == int(tag) and key.role != "zsk":
            flags, protocol, _, public_key = key.dnskey.split(maxsplit=3)
            public_key = public_key.replace(" ", "")
            fields.append(("DNSKEY", f"{flags} {protocol} {algorithm} {public_key}", ""))
            fields.append(("Public key", public_key, ""))
    return fields


@form("/zones/{zone}/dnssec", "records:write", has_preview=True, accepts_zone_scopes=True)
def post_zone_dnssec(context: ApiContext, request: Request) -> Reply:
    """Preview or make the change of the signing that the field ``dnssec`` names."""
    zone = named_zone(context.state(), request.values["zone"])
    return _change_signing(context, request, zone.name)


def _change_signing(context: ApiContext, request: Request, apex: Name) -> Proposal | Response:
    zone = format_name(apex)
    word = quote_word(zone)
    replace_ds = (
        f"{_find_ds_place(context.state(), apex).describe_task('Replace')} once the new key is published."
    )
    actions = {
        "sign": _Action(
            title="Sign {}",
            button="Sign zone",
            handler=dnssec.put_dnssec,
            body={"nsec3": "nsec3" in request.form},
            no_undo="",
            message="Signing turned on.",
            arguments=f"sign {word}",
        ),
        "roll": _Action(
            title="Replace the key of {}",
            button="Replace key",
            handler=dnssec.propose_roll,
            body={},
            no_undo=replace_ds,
            message="Key rollover started.",
            arguments=f"roll {word}",
        ),
        "roll-algorithm": _Action(
            title="Change {} to P-256",
            button="Change algorithm",
            handler=dnssec.propose_roll,
            body={"algorithm": "p256"},
            no_undo=replace_ds,
            message="Algorithm rollover started.",
            arguments=f"roll {word} --algorithm",
        ),
        "ds-seen": _Action(
            title="Confirm that the DS of {} is published",
            button="Confirm DS",
            handler=dnssec.post_ds_seen,
            body=read_numbers(request.form, "tag"),
            no_undo="If the DS is missing, resolvers may reject the zone.",
            message="DS confirmed.",
            arguments=f"ds-seen {word}",
        ),
        "unsign": _Action(
            title="Stop signing {}",
            button="Stop signing",
            handler=dnssec.delete_dnssec,
            body={},
            no_undo="The key is deleted once the DS is gone and has expired from caches.",
            message="DNSSEC is being turned off.",
            arguments=f"unsign {word}",
        ),
        "unsign-now": _Action(
            title="Remove the signatures of {} now",
            button="Remove signatures",
            handler=dnssec.delete_dnssec,
            body={},
            no_undo="The key is deleted.",
            message="The signatures are being removed.",
            arguments=f"unsign {word} --force",
            query={"force": "true"},
            errors=[_DS_MAY_REMAIN],
        ),
    }
    action = request.form.get("dnssec", "")
    if action not in actions:
        raise Problem("bad_request", f"{action!r} is none of {', '.join(actions)}")
    chosen = actions[action]
    return propose_or_preview(
        context,
        request,
        call_api(chosen.handler, context, request, {"zone": zone}, chosen.body, chosen.query),
        part="zones",
        title=chosen.title.format(zone),
        submit_label=chosen.button,
        is_destructive=chosen.handler is dnssec.delete_dnssec,
        message=chosen.message,
        command=f"qdns dnssec {chosen.arguments}",
        next_path=f"/zones/{url_part(zone)}/dnssec",
        no_undo=chosen.no_undo,
        way_back="You can stop signing later." if action == "sign" else "",
        errors=chosen.errors,
    )
