"""Query parameters, durations and pages.

Lists refuse unknown parameters: a misspelled filter would otherwise return everything.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, get_args, get_type_hints

from msgspec import Struct

from node.api.context import ApiContext
from node.api.http.http_types import Request
from node.api.http.json_encoding import as_dict
from node.api.http.names import read_name, read_pattern
from node.api.http.problem_details import Problem, outcome_problem
from node.api.http.routes import LIMIT_MAX
from node.api.http.spec_rows import SPEC_IN_ROW
from node.api_types.times import DAY_MS, parse_time
from node.util.field_types import parse_typed_duration_s
from node.util.fields import keys_of
from node.util.text import PATTERN_CHARACTERS_MAX, Glob, is_whole_number
from node.util.times import is_date
from node.zone.name import Name, format_name, sort_key
from node.zone.zone import sort_names
from raft.proposal import Committed

INDEX_MAX = 2**63 - 1
TIME = {"type": "string", "format": "date-time"}


def read_limit(request: Request, default: int = 100) -> int:
    """Read ``?limit=``. Raises ``Problem``."""
    return read_count(request, "limit", default, 1, LIMIT_MAX)


def read_count(request: Request, key: str, default: int, low: int = 0, high: int = INDEX_MAX) -> int:
    """Read a whole number of the query. Raises ``Problem``."""
    text = request.query.get(key)
    if text is None:
        return default
    if is_whole_number(text, digits_max=19) and low <= int(text) <= high:
        return int(text)
    raise Problem("bad_request", f"{key}={text} is not a whole number from {low} to {high}")


def page_of_names(names: Iterable[Name], request: Request, limit: int) -> tuple[list[Name], str | None]:
    """Cut a page out of names in canonical order; also return ``after`` for the next page, None at the end."""
    ordered = list(sort_names(names))
    after = request.query.get("after")
    start = 0 if after is None else bisect_right(ordered, sort_key(read_name(after)), key=sort_key)
    page = ordered[start : start + limit]
    return page, format_name(page[-1]) if start + limit < len(ordered) else None


def read_duration_s(text: str) -> float:
    """Read a duration. Raises ``Problem``."""
    try:
        return parse_typed_duration_s(text)
    except ValueError as error:
        raise Problem("bad_request", str(error)) from None


def read_period(request: Request, *, is_date_whole: bool = False) -> tuple[int, int]:
    """Read ``since`` and ``until`` in ms since 1970. Raises ``Problem``.

    With ``is_date_whole``, a date as ``until`` means the end of that day.
    """
    since_ms = _read_time(request, "since", 0)
    until_ms = _read_time(request, "until", 2**63)
    if is_date_whole and is_date(request.query.get("until", "")):
        until_ms += DAY_MS - 1
    if request.query.get("since") and since_ms > until_ms:
        raise Problem("bad_request", "since is later than until", "swap the two times")
    return since_ms, until_ms


def _read_time(request: Request, key: str, default_ms: int) -> int:
    text = request.query.get(key)
    at_ms = parse_time(text) if text else default_ms
    if at_ms is None:
        raise Problem("bad_request", f"{key}={text} is not a time, such as 2026-11-22T14:00:00Z")
    return at_ms


FRESH_TIMEOUT_S = 5.0


async def wait_until_fresh(context: ApiContext, request: Request) -> None:
    """Wait for what ``min_index`` and ``consistency`` ask for. Raises ``Problem``."""
    if asks_leader(request):
        outcome = await context.main_loop.run(context.cluster.read_index(FRESH_TIMEOUT_S))
        if not isinstance(outcome, Committed):
            problem = outcome_problem(outcome)
            detail = f"no linearizable read: {outcome.detail}"
            raise Problem(problem.code, detail, "omit consistency=leader to read the data of this node")
    index = read_count(request, "min_index", 0)
    if index and not await context.main_loop.run(context.cluster.wait_applied(index, FRESH_TIMEOUT_S)):
        applied_index = context.state().index
        raise Problem(
            "not_ready",
            f"this node is at index {applied_index}, not yet at {index}",
            "try again, or use another node",
        )


def asks_leader(request: Request) -> bool:
    """Return whether the client wants a linearizable read."""
    return request.query.get("consistency") == "leader" or request.query.get("quorum") == "true"


Row = Mapping[str, Any]


def check_parameters(request: Request) -> None:
    """Refuse impossible values, and unknown parameters of a list. Raises ``Problem``."""
    if not request.query:
        return
    # Else ``hostname=a&hostname=b`` would skip a, and ``dry_run=true&dry_run=false`` would make the change.
    if request.is_write and request.ambiguous_parameter:
        name = request.ambiguous_parameter[:40]
        raise Problem("bad_request", f"the parameter {name} has several values; send it once")
    schemas = {parameter.name: parameter.schema for parameter in request.route.parameters}
    for name, text in request.query.items():
        schema = schemas.get(name)
        if schema is None:
            if name == "dry_run" and request.is_write:  # ignoring it would make the change
                raise Problem("bad_request", f"{request.method} {request.route.pattern} has no dry run")
            if name.lower() in ("dry_run", "dry-run", "dryrun") and request.is_write:
                raise Problem("bad_request", f"unknown parameter {name}", "write dry_run=true")
            if "limit" in schemas:  # only lists have it
                raise Problem("bad_request", f"unknown parameter {name[:40]}; use one of: {', '.join(schemas)}")
        elif text not in schema.get("enum", (text,)):
            raise Problem("bad_request", f"{name}={text[:40]} is not one of {', '.join(schema['enum'])}")
        elif schema.get("type") == "integer":
            read_count(request, name, 0, schema["minimum"], schema.get("maximum", INDEX_MAX))


def list_response(request: Request, items: Sequence[Row | Struct], after: str | None) -> Row:
    """Return a page of a list with the keys in ``fields``. Raises ``Problem``."""
    fields = _read_fields(request)
    if fields is not None:
        items = [{key: row[key] for key in fields if key in row} for row in map(as_dict, items)]
    page = {"items": items, "next": after}
    return page | {"notes": request.failures.describe()} if request.failures.parts else page


def list_page(request: Request, items: Sequence[Row | Struct], key: str) -> Row:
    """Cut a page out of all items, whose names are at ``key``. Raises ``Problem``."""
    limit = read_limit(request, LIMIT_MAX)
    after = request.query.get("after")
    names = [str(as_dict(item)[key]) for item in items]
    if after in names:
        items = items[names.index(after) + 1 :]
    elif after is not None:  # the item was deleted between two pages
        items = [item for item, name in zip(items, names, strict=True) if name > after]
    page = items[:limit]
    return list_response(request, page, str(as_dict(page[-1])[key]) if len(items) > limit else None)


def _read_fields(request: Request) -> list[str] | None:
    if "fields" not in request.query:
        return None
    (row,) = get_args(request.route.returns)
    keys = list(get_type_hints(row))
    if row in SPEC_IN_ROW:
        keys += [key for key in keys_of(SPEC_IN_ROW[row]) if key not in keys]
    fields = list(dict.fromkeys(text.strip() for text in request.query["fields"].split(",")))
    for field in fields:
        if field not in keys:
            raise Problem(
                "bad_request", f"fields={field[:40]} is not a key of these items; use one of: {', '.join(keys)}"
            )
    return fields


def read_flag(request: Request, key: str) -> bool | None:
    """Return a parameter that is true or false, None without it."""
    return {"true": True, "false": False}.get(request.query.get(key, ""))


def read_name_pattern(request: Request) -> str:
    """Read ``name`` in ASCII and in lower case, empty without it. Raises ``Problem``."""
    text = request.query.get("name", "").strip()
    if len(text) > PATTERN_CHARACTERS_MAX:
        detail = f"name has {len(text)} characters; the limit is {PATTERN_CHARACTERS_MAX}"
        raise Problem("bad_request", detail, "use a shorter pattern")
    return read_pattern(text)


def filter_by_name[T](request: Request, items: Iterable[T], name_of: Callable[[T], str]) -> list[T]:
    """Return the items whose name, without the final dot, fits ``name``. Raises ``Problem``."""
    text = read_name_pattern(request).removesuffix(".")
    pattern = Glob(text)
    return [item for item in items if not text or pattern.matches(name_of(item))]
