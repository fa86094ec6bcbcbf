"""Names, RRsets and random changes of a small zone."""

import msgspec
from hypothesis import strategies as st

from node.zone.name import Name, from_text, iter_ancestors
from node.zone.rrset import SOA, TXT, A, RRset, make_rrset
from node.zone.zone import Zone, new_zone

APEX = from_text("z")
SOA_RRSET = make_rrset(APEX, SOA, 5, [b"\x00\x00" + bytes(20)])
NAMES = [from_text(text) for text in ("z", "a.z", "b.z", "a.b.z", "x.a.b.z", "q.r.s.z", "r.s.z", "*.a.z")]
CHANGES = st.lists(
    st.tuples(
        st.sampled_from(NAMES), st.sampled_from([A, TXT]), st.sampled_from(["put", "other", "hide", "delete"])
    ),
    max_size=30,
)


def rrset_for(name: Name, type_: int, action: str) -> RRset | None:
    if action == "delete":
        return None
    return msgspec.structs.replace(
        make_rrset(name, type_, 5, [b"\x01\x02\x03\x04" if action != "other" else b"\x01\x02\x03\x05"]),
        disabled=action == "hide",
    )


def empty() -> Zone:
    return new_zone(APEX, [SOA_RRSET], 1)


def existing_names(rrsets: dict[tuple[Name, int], RRset], *, visible: bool) -> set[Name]:
    """Return the names at and above all RRsets, by brute force."""
    names = set()
    for (name, _), rrset in rrsets.items():
        if not (visible and rrset.disabled):
            ancestors = list(iter_ancestors(name))
            names |= set(ancestors[: ancestors.index(APEX) + 1])
    return names
