"""The settings of the cluster. The responses also have the keys of their specs."""

from typing import Annotated

from msgspec import Struct

from node.api_types.field_types import Index, doc


class SettingsRow(Struct):
    """The settings of all nodes."""

    index: Index


class OidcRow(Struct):
    """Single sign-on, without the client secret."""

    index: Index
    problem: Annotated[str, doc("why this node cannot use it; empty if it can")]
