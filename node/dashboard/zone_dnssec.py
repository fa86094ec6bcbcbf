"""The DNSSEC tab of a zone."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Handler, Proposal, Reply, Request
from node.api.http.names import named_zone
from node.api.http.problem_details import Problem
from node.api.v1 import dnssec
from node.api_types.builders.dnssec import replica_warnings, signing_row
from node.api_types.dnssec import SignedZone
from node.dashboard.dnssec_steps import dnssec_steps
from node.dashboard.layout import form, page, url_part
from node.dashboard.preview import call_api, propose_or_preview, read_numbers
from node.dashboard.zones import render_zone_page
from node.state.apply.subzones import zone_for_ds
from node.state.model.token_scopes import Need, allows
from node.state.state import is_automatic
from node.util.shell import quote_word
from node.zone.dnssec.key_algorithms import BY_NUMBER
from node.zone.name import format_name

_DIGEST_NAMES = {"1": "SHA-1", "2": "SHA-256", "4": "SHA-384"}


class _Action(NamedTuple):
    title: str
    """The zone's name replaces ``{}``."""
    button: str
    handler: Handler
    body: Mapping[str, Any]
    no_undo: str
    message: str


@page("/zones/{zone}/dnssec", accepts_zone_scopes=True)
def get_zone_dnssec(context: ApiContext, request: Request) -> Response:
    """Show how a zone is signed."""
    state = context.state()
    zone = named_zone(state, request.values["zone"])
    may_sign = allows(request.identity.scopes, Need("records:write", zone.name))
    signing = state.signing.get(zone.name)
    row = signing_row(state, zone.name, replica_warnings(context.cluster.status())) if signing else None
    # If resolvers ask a parent elsewhere, the operator must change the DS there.
    parent = None if signing and signing.outside_ds_tags else zone_for_ds(state, zone.name)
    parent_name = format_name(parent.name) if parent else ""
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
        steps=dnssec_steps(signing, parent_name),
        parent_name=parent_name,
        mnemonics={algorithm.name: algorithm.mnemonic for algorithm in BY_NUMBER.values()},
        ds_records=[_registrar_fields(ds, row) for ds in row.ds] if row else [],
    )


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
    return _change_signing(context, request, format_name(zone.name))


def _change_signing(context: ApiContext, request: Request, zone: str) -> Proposal | Response:
    replace_ds = "You will have to replace the DS at your registrar."
    actions = {
        "sign": _Action(
            title="Sign {}",
            button="Sign zone",
            handler=dnssec.put_dnssec,
            body={"nsec3": "nsec3" in request.form},
            no_undo="You can stop signing later.",
            message="Signing turned on.",
        ),
        "roll": _Action(
            title="Replace the key of {}",
            button="Replace key",
            handler=dnssec.propose_roll,
            body={},
            no_undo=replace_ds,
            message="Key rollover started.",
        ),
        "roll-algorithm": _Action(
            title="Change {} to P-256",
            button="Change algorithm",
            handler=dnssec.propose_roll,
            body={"algorithm": "p256"},
            no_undo=replace_ds,
            message="Algorithm rollover started.",
        ),
        "ds-seen": _Action(
            title="Confirm that the DS of {} is published",
            button="Confirm DS",
            handler=dnssec.post_ds_seen,
            body=read_numbers(request.form, "tag"),
            no_undo="If the DS is missing, resolvers may reject the zone.",
            message="DS confirmed.",
        ),
        "unsign": _Action(
            title="Stop signing {}",
            button="Stop signing",
            handler=dnssec.delete_dnssec,
            body={},
            no_undo="The key is deleted once the DS is gone and has expired from caches.",
            message="DNSSEC is being turned off.",
        ),
    }
    action = request.form.get("dnssec", "")
    if action not in actions:
        raise Problem("bad_request", f"{action!r} is none of {', '.join(actions)}")
    chosen = actions[action]
    arguments = (
        f"roll {quote_word(zone)} --algorithm" if action == "roll-algorithm" else f"{action} {quote_word(zone)}"
    )
    return propose_or_preview(
        context,
        request,
        call_api(chosen.handler, context, request, {"zone": zone}, chosen.body),
        part="zones",
        title=chosen.title.format(zone),
        submit_label=chosen.button,
        is_destructive=action == "unsign",
        message=chosen.message,
        command=f"qdns dnssec {arguments}",
        next_path=f"/zones/{url_part(zone)}/dnssec",
        no_undo=chosen.no_undo,
    )
