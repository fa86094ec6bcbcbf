"""The search in all zones that a client may read."""

from collections.abc import Iterator
from itertools import islice

from node.api.context import ApiContext
from node.api.http.http_types import Reply, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.query_params import read_count
from node.compat.powerdns.handlers import powerdns_route
from node.compat.powerdns.rows import Row, iter_rrset_rows
from node.compat.powerdns.zone_settings import zone_id
from node.state.state import State
from node.util.cancellation import until_cancelled
from node.util.text import PATTERN_CHARACTERS_MAX, Glob
from node.zone.name import to_text
from node.zone.zone import sort_names

_CONTENT_CHARACTERS_MAX = 1_024
"""Only the beginning of a record is searched."""
_KINDS = ("all", "zone", "record", "comment")


@powerdns_route("GET", "/api/v1/servers/localhost/search-data", "read", accepts_zone_scopes=True)
def search(context: ApiContext, request: Request) -> Reply:
    """PowerDNS: find zones, records and comments."""
    pattern = request.query.get("q", "").lower()
    kind = request.query.get("object_type", "all")
    if not pattern:
        raise Problem("invalid", "q is missing: give a search pattern, with the wildcards * and ?")
    if len(pattern) > PATTERN_CHARACTERS_MAX:
        detail = f"q has {len(pattern)} characters; the limit is {PATTERN_CHARACTERS_MAX}"
        raise Problem("invalid", detail, "use a shorter pattern")
    if kind not in _KINDS:
        raise Problem("invalid", f"object_type={kind[:20]} is not one of {', '.join(_KINDS)}")
    limit = read_count(request, "max", 100, 1, 1_000)
    state = context.state()
    return json_response(list(islice(_iter_matches(context, state, Glob(pattern), kind), limit)))


def _iter_matches(context: ApiContext, state: State, pattern: Glob, kind: str) -> Iterator[Row]:
    """Yield the zones that match, then the records and comments."""
    names = list(sort_names(state.zones))
    if kind in ("all", "zone"):
        for name in names:
            if pattern.matches(to_text(name).removesuffix(".")):
                yield {"object_type": "zone", "name": to_text(name), "zone_id": zone_id(name)}
    if kind == "zone":
        return
    for name in names:
        place = {"zone": to_text(name), "zone_id": zone_id(name)}
        for row in until_cancelled(iter_rrset_rows(state, context.order, state.zones[name])):
            for match in _iter_rrset_matches(row, pattern, kind):
                yield place | {"name": row["name"], "type": row["type"]} | match


def _iter_rrset_matches(row: Row, pattern: Glob, kind: str) -> Iterator[Row]:
    has_name = pattern.matches(row["name"].removesuffix("."))
    for record in row["records"] if kind != "comment" else ():
        content = record["content"][:_CONTENT_CHARACTERS_MAX].lower()
        # PowerDNS stores most targets without their final dot, so patterns for it have none.
        if has_name or pattern.matches(content) or (content.endswith(".") and pattern.matches(content[:-1])):
            yield {"object_type": "record", "ttl": row["ttl"], **record}
    for comment in row["comments"] if kind != "record" else ():
        if has_name or pattern.matches(comment["content"][:_CONTENT_CHARACTERS_MAX].lower()):
            yield {"object_type": "comment", "content": comment["content"]}
