"""Signing a zone, replacing its key and turning DNSSEC off, each as three steps for people."""

from dataclasses import dataclass

from node.api_types.builders.dnssec import WAIT_AFTER_MOVE, format_end_of_wait, waits_for_parent
from node.cluster.parent_ds import LOOKUP_TIMEOUT_S
from node.cluster.signing_tasks import DAY_S, DS_INTERVAL_S
from node.state.apply.signing import format_minute
from node.state.state import ZoneSigning


@dataclass(frozen=True, slots=True)
class DnssecStep:
    """An item of the checklist."""

    title: str
    text: str
    is_done: bool = False


@dataclass(frozen=True, slots=True)
class DsPlace:
    """Where the DS of a zone belongs."""

    own_zone: str
    """The zone of this cluster in which the nodes keep the DS; empty if the operator must do that."""
    has_registrar: bool

    def describe_task(self, verb: str) -> str:
        """Say who does what with the DS, without a full stop. ``verb`` starts with a capital."""
        if self.own_zone:
            return f"The nodes {verb.lower()} the DS in {self.own_zone}"
        if self.has_registrar:
            return f"{verb} the DS at your registrar"
        return f"{verb} the DS in the parent zone, or the trust anchor in your resolvers"


def is_parent_silent(signing: ZoneSigning, now_s: int) -> bool:
    """Return whether the end of signing waits for an answer of the parent zone that is overdue."""
    if not waits_for_parent(signing, "withdraw-ds"):
        return False
    # The leader asks as soon as the step begins. It notes the first answer, and an unchanged one once a day.
    if signing.ds_s < signing.since_s:
        return now_s - signing.since_s > 2 * LOOKUP_TIMEOUT_S
    return now_s - signing.ds_s > DAY_S + 2 * DS_INTERVAL_S


def dnssec_steps(signing: ZoneSigning | None, parent: DsPlace) -> list[DnssecStep]:
    """Return the three steps."""
    if signing is None:
        return [
            DnssecStep("Sign the zone", "A key is created, and signatures are renewed automatically."),
            DnssecStep("Wait for caches", "Unsigned answers must first expire from resolver caches."),
            DnssecStep(parent.describe_task("Add"), "Resolvers then verify the answers."),
        ]
    if signing.step in ("signing", "signed"):
        return _signing_steps(signing, parent)
    if signing.step in ("withdraw-ds", "unsign"):
        return _unsigning_steps(signing, parent)
    return _rollover_steps(signing, parent)


def _last_check(signing: ZoneSigning) -> str:
    if not signing.ds_s:
        return "No check of the parent zone has succeeded yet."
    tags = ", ".join(map(str, signing.ds_tags))
    seen = f"a DS for key {tags}" if tags else "no DS for this cluster's key"
    return f"On {format_minute(signing.ds_s)}, the parent zone had {seen}."


def _signing_steps(signing: ZoneSigning, parent: DsPlace) -> list[DnssecStep]:
    is_signed = signing.step == "signed"
    has_waited = is_signed and not signing.next_s
    sign_text = (
        "Signatures are renewed automatically."
        if is_signed
        else f"Started on {format_minute(signing.since_s)}."
    )
    if is_signed and signing.valid_until_s:
        sign_text += f" The current ones are valid until at least {format_minute(signing.valid_until_s)}."
    if has_waited:
        since = f" since {format_minute(signing.ds_from_s)}" if signing.ds_from_s else ""
        wait_text = f"Resolvers have had only signed answers from this cluster{since}."
        ds_text = _last_check(signing)
    elif is_signed:
        end = format_end_of_wait(signing.next_s)
        wait_text = f"Resolvers may cache unsigned answers until {end}."
        ds_text = f"This happens after {end}." if parent.own_zone else f"Add the DS below after {end}."
    else:
        wait_text = "The wait starts when all names are signed."
        ds_text = "The DS appears here after that."
    if signing.ds_tags:
        ds_text = _last_check(signing)
    elif parent.has_registrar:
        ds_text += f" {WAIT_AFTER_MOVE.capitalize()}."
    return [
        DnssecStep("Sign the zone", sign_text, is_signed),
        DnssecStep("Wait for caches", wait_text, has_waited),
        DnssecStep(parent.describe_task("Add"), ds_text, is_done=signing.has_usable_ds),
    ]


def _rollover_steps(signing: ZoneSigning, parent: DsPlace) -> list[DnssecStep]:
    tag = signing.keys[-1].tag
    is_published = signing.ds_key == signing.keys[-1]
    # An emergency rollover goes on while the parent still has only the old DS.
    is_waiting_for_ds = waits_for_parent(signing, "replace-ds")
    is_retiring = is_published and not is_waiting_for_ds
    is_replaced = is_retiring and (tag in signing.ds_tags or not signing.ds_tags)
    progress = f"Started on {format_minute(signing.since_s)}."
    if signing.next_s:
        progress = f"The next step starts after {format_end_of_wait(signing.next_s)}."
    ds_text = _last_check(signing) if is_published else "Keep the current DS until the new one appears here."
    return [
        DnssecStep(
            "Publish the new key", f"Key {tag} is published." if is_published else progress, is_published
        ),
        DnssecStep(parent.describe_task("Replace"), ds_text, is_done=is_replaced),
        DnssecStep("Retire the old key", progress if is_retiring else "This happens automatically."),
    ]


def _unsigning_steps(signing: ZoneSigning, parent: DsPlace) -> list[DnssecStep]:
    has_waited = signing.step == "unsign"
    is_removed = not signing.ds_tags and (has_waited or bool(signing.next_s))
    wait_text = "The wait starts when the DS is gone."
    remove_text = "This happens automatically."
    if has_waited:
        wait_text = "The wait is over."
        remove_text = f"Started on {format_minute(signing.since_s)}."
    elif signing.next_s:
        wait_text = f"Resolvers may cache the DS or the key until {format_end_of_wait(signing.next_s)}."
    return [
        DnssecStep(parent.describe_task("Remove"), _last_check(signing), is_done=is_removed),
        DnssecStep("Wait for caches", wait_text, has_waited),
        DnssecStep("Remove the signatures", remove_text),
    ]
