"""Client classes, their maps and their records."""

from typing import Annotated

from msgspec import Meta, Struct

from node.api_types.field_types import Index


class ClassMapRow(Struct):
    """A map of networks to classes."""

    name: str
    classes: list[str]
    ranges: int
    source: str
    index: Index


class ClientRow(Struct):
    """The class of an address."""

    address: str
    class_name: str | None
    network: Annotated[
        str, Meta(description="a network around the address in which all addresses have this class")
    ]
    map: Annotated[
        str | None, Meta(description="the map that matched; null if the class itself lists the network")
    ]
    text: str


class ClassRRsetRow(Struct):
    """The records of one name and type for one class."""

    key: str
    class_name: str
    zone: str
    name: str
    type: str
    ttl: int
    rdatas: list[str]
    comment: str
    problem: Annotated[str, Meta(description="why the RRset is not served; empty if it is served")]
    index: Index


class ClassStatus(Struct):
    """What uses a client class."""

    maps: list[str]
    rrsets: int


class ClassRow(ClassStatus):
    """A client class with those keys of its definition that ``qdns`` reads."""

    name: str
    networks: list[str]
    sites: list[str]
