"""The progress of a rolling upgrade."""

from typing import Annotated, Literal

from msgspec import Struct

from node.api_types.field_types import Index, doc

UpgradeStep = Literal["none", "upgrade", "wait", "finish"]


class UpgradeNode(Struct):
    """The software that a node runs. Its version and format are null if the node does not answer."""

    name: str
    role: Literal["leader", "voter", "learner", "replica"]
    version: str | None
    reads_format: Annotated[int | None, doc("the newest format that the node's version can read")]


class UpgradeStatus(Struct):
    """The state of an upgrade, and its next step."""

    step: Annotated[
        UpgradeStep,
        doc(
            "none: no upgrade is in progress; upgrade: next_node may be restarted with the new version; "
            "wait: another node is not ready; finish: all nodes are upgraded"
        ),
    ]
    next_node: Annotated[str | None, doc("the node to upgrade next; with step none, the one to begin with")]
    text: Annotated[str, doc("a human-readable description of the next step")]
    format: Annotated[int, doc("the format of the cluster")]
    newest_format: Annotated[int, doc("the newest format that a voter or learner reads")]
    nodes: Annotated[list[UpgradeNode], doc("in the order in which to upgrade them")]


class UpgradeFinished(Struct):
    """Result of finishing an upgrade."""

    index: Index
    changed: Annotated[bool, doc("false if the cluster had this format already")]
    format: int
    absent_replicas: Annotated[list[str], doc("replicas that are away; they halt if they come back too old")]
