"""What the fields of a form show, above all when the form is shown again after a refusal.

Each form carries a digest of every value that it first showed, in the field ``shown``. If someone else has changed the
object since, the digests tell the fields that the user touched from the others, without a copy of the old object.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, NamedTuple

from node.dashboard.sent_forms import RETYPE

SHOWN = "shown"
VISIBLE = "visible"
"""Comes with each checkbox that is stored as ticked. A browser sends neither a hidden nor an unticked checkbox."""


class OtherChange(NamedTuple):
    """A field that someone else has changed while the form was open."""

    label: str
    text: str
    """Their value."""
    is_contested: bool
    """Whether the user has typed a different value there, which the field keeps."""
    when: str | None
    """The condition under which the field is shown; see ``data-when`` in components.html.j2."""


@dataclass(slots=True)
class ShownForm:
    """The form that a template is writing. Without ``typed``, it shows the stored values."""

    id: str = "page"
    typed: Mapping[str, str] = field(default_factory=dict)
    typed_lists: Mapping[str, Sequence[str]] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    is_conflict: bool = False
    """Whether it was refused because its object, which still exists, has changed."""
    changes: list[OtherChange] = field(default_factory=list)
    _digests: list[str] = field(default_factory=list)

    def text(
        self, name: str, label: str, stored: object, when: str | None, titles: Mapping[str, str] | None = None
    ) -> str:
        """Return the value of a field. ``titles`` has the texts that a list shows for its values."""
        current = "" if stored is None else str(stored)
        self._digests.append(_digest(name, current))
        typed = self.typed.get(name, current)  # a hidden field is not sent
        if not self.is_conflict or self._was_shown(name, current):
            return typed
        is_contested = not self._was_shown(name, typed) and _digest(name, typed) != _digest(name, current)
        self.changes.append(OtherChange(label, (titles or {}).get(current, current), is_contested, when))
        if not is_contested:
            return current
        self.errors[name] = "someone else has changed this too; saving replaces their value with yours"
        return typed

    def is_checked(self, name: str, value: str, label: str, stored: object, when: str | None) -> bool:
        """Return whether a checkbox is ticked."""
        if stored:
            self._digests.append(_digest(name, value))
        # A checkbox has only two states, so if both have changed it, they agree.
        if self.is_conflict and bool(stored) != self._was_shown(name, value):
            self.changes.append(OtherChange(label, "on" if stored else "off", is_contested=False, when=when))
            return bool(stored)
        was_hidden = self._was_shown(name, value) and _digest(name, value) not in self.typed_lists.get(
            VISIBLE, ()
        )
        return value in self.typed_lists.get(name, ()) or (bool(stored) and (was_hidden or not self.typed))

    def visibility_field(self, name: str, value: str) -> dict[str, str]:
        """Return the field that is sent unless this checkbox is hidden."""
        return {VISIBLE: _digest(name, value)}

    def needs_retyping(self, name: str, *, is_masked: bool) -> bool:
        """Return whether the user has typed a value into a field that cannot show it again."""
        return is_masked if self.typed.get(name) else name in self.typed_lists.get(RETYPE, ())

    def hidden_fields(
        self, values: Mapping[str, object], version: str, *, is_outdated: bool
    ) -> dict[str, object]:
        """Return ``values`` with the digests. Call it after all fields; ``version`` is the name of one of the values.

        A form gets the present version of its object only together with the news of what has changed. After any
        other refusal it keeps its own, or the next attempt would overwrite a change that nobody has seen.
        """
        fields = dict(values)
        if self._digests:
            fields[SHOWN] = " ".join(self._digests)
        if not is_outdated:
            fields |= {name: self.typed[name] for name in (version, SHOWN) if name in self.typed}
        return fields

    def _was_shown(self, name: str, value: str) -> bool:
        return _digest(name, value) in self.typed.get(SHOWN, "")


@dataclass(slots=True)
class PageForms:
    """Lets the fields of components.html.j2 know the form around them."""

    current: ShownForm = field(default_factory=ShownForm)
    _ids: Counter[str] = field(default_factory=Counter)

    def begin(self, form_id: str, **fields: Any) -> ShownForm:
        """Begin a form; ``fields`` are those of ``ShownForm``."""
        self.current = ShownForm(form_id, **fields)
        return self.current

    def control_id(self, name: str) -> str:
        """Return a unique ID for a control. Controls that are shown in turn can have the same name."""
        first_id = f"{self.current.id}-{name}"
        self._ids[first_id] += 1
        return first_id if self._ids[first_id] == 1 else f"{first_id}-{self._ids[first_id]}"


def _digest(name: str, value: str) -> str:
    # A browser sends each line break as CR LF, and ``read_form`` strips the text.
    text = value.replace("\r", "").strip()
    return blake2b(f"{name}={text}".encode(errors="replace"), digest_size=6).hexdigest()
