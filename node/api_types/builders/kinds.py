"""Plain objects, such as catalogs and push targets, in responses."""

import msgspec

from node.api_types.field_types import Row
from node.util.fields import Spec, hide_secrets, to_data


def object_row(spec: object, status: msgspec.Struct, index: int) -> Row:
    """Return the keys of the spec with secrets hidden, the fields of the status, and ``index``.

    A spec that is not a ``Spec``, such as a token, does not say which keys are public, so it is left out.
    """
    row: Row = hide_secrets(type(spec), to_data(spec)) if isinstance(spec, Spec) else {}
    row |= msgspec.to_builtins(status)
    row["index"] = index
    return row
