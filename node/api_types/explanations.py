"""Why a query gets its response."""

from node.state.explanation_types import Explanation


class ExplanationRow(Explanation, frozen=True, kw_only=True):
    """Why a query gets its response from a node."""

    node: str
