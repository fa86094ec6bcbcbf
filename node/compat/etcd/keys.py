"""Reads the keys, values and parameters of etcd requests, and writes etcd's errors.

``node.zone.files.helix`` explains which key a record has.

The records of an RRset have neither an order nor names. So the key of a record is stored at the end of its comment:
``[key web1]``. Records without such a key are numbered from 1.
"""

import re
from dataclasses import dataclass
from urllib.parse import parse_qsl

from starlette.responses import Response

from node.api.http.field_limits import check_fields
from node.api.http.http_types import Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.routes import Route
from node.state.apply.leases import LEASE_S_MAX
from node.state.state import State
from node.util.text import is_whole_number
from node.zone.files.helix import BadKeyOrValue, EtcdKey, ForeignKey, parse_key, parse_value, write_records
from node.zone.rrset import (
    SRV,
    RRset,
    lowercase_names,
    with_comments,
    with_rdatas,
)

NOT_FOUND = 100
COMPARE_FAILED = 101
NOT_FILE = 102
NOT_DIR = 104
EXISTS = 105
PRESERVED = 106
ROOT_READ_ONLY = 107
DIR_NOT_EMPTY = 108
UNAUTHORIZED = 110
TTL_NOT_NUMBER = 202
INDEX_NOT_NUMBER = 203
INVALID_FIELD = 209
INVALID_FORM = 210
VALUE_ON_REFRESH = 211
TTL_REQUIRED = 212
RAFT = 300
LEADER_ELECT = 301
CLEARED = 401

_MESSAGES = {
    NOT_FOUND: (404, "Key not found"),
    COMPARE_FAILED: (412, "Compare failed"),
    NOT_FILE: (403, "Not a file"),
    NOT_DIR: (403, "Not a directory"),
    EXISTS: (412, "Key already exists"),
    PRESERVED: (403, "The key is preserved"),
    ROOT_READ_ONLY: (403, "Root is read only"),
    DIR_NOT_EMPTY: (403, "Directory not empty"),
    UNAUTHORIZED: (401, "The request requires user authentication"),
    TTL_NOT_NUMBER: (400, "The given TTL in POST form is not a number"),
    INDEX_NOT_NUMBER: (400, "The given index in POST form is not a number"),
    INVALID_FIELD: (400, "Invalid field"),
    INVALID_FORM: (400, "Invalid POST form"),
    VALUE_ON_REFRESH: (400, "Value provided on refresh"),
    TTL_REQUIRED: (400, "A TTL must be provided on refresh"),
    RAFT: (500, "Raft Internal Error"),
    LEADER_ELECT: (503, "During Leader Election"),
    CLEARED: (400, "The event in requested index is outdated and cleared"),
}

_CODES = {
    "not_found": NOT_FOUND,
    "precondition": COMPARE_FAILED,
    "conflict": PRESERVED,
    "invalid": INVALID_FIELD,
    "bad_request": INVALID_FIELD,
    "too_large": INVALID_FIELD,
    "forbidden": UNAUTHORIZED,
    "unauthorized": UNAUTHORIZED,
    "no_leader": LEADER_ELECT,
    "no_quorum": LEADER_ELECT,
}


class EtcdProblem(Problem):
    """A problem with an error code of etcd."""

    def __init__(self, code: int, cause: str) -> None:
        super().__init__("not_found" if code == NOT_FOUND else "invalid", cause)
        self.etcd_code = code


def render_etcd_problem(problem: Problem, state: State) -> Response:
    """Return a problem in the error format of etcd."""
    code = problem.etcd_code if isinstance(problem, EtcdProblem) else _CODES.get(problem.code, RAFT)
    status, message = _MESSAGES[code]
    # These keep their own HTTP status. Most have no code in etcd, and a client must not take them for an
    # internal error.
    if problem.code in (
        "forbidden",
        "too_large",
        "too_many",
        "too_many_at_once",
        "too_many_writes",
        "busy",
        "outcome_unknown",
        "not_ready",
        "stopped",
    ):
        status = problem.status
    cause = f"{problem.detail} ({problem.hint})" if problem.hint else problem.detail
    body = {"errorCode": code, "message": message, "cause": cause, "index": state.index}
    headers = {"X-Etcd-Index": str(state.index)} | problem.headers
    return json_response(body, status=status, headers=headers)


def etcd_route(method: str, pattern: str, scope: str | None, *, accepts_zone_scopes: bool = False) -> Route:
    """Return a route whose problems are rendered as etcd does."""
    return Route(
        method,
        pattern,
        scope,
        render_problem=render_etcd_problem,
        accepts_zone_scopes=accepts_zone_scopes,
    )


_FIELDS_MAX = 100


@dataclass(frozen=True, slots=True)
class Form:
    """Parameters of a request; None if omitted."""

    value: str | None
    dir: bool
    recursive: bool
    prev_exist: bool | None
    prev_index: int | None
    prev_value: str | None
    wait: bool
    wait_index: int | None
    ttl_s: int | None = None
    """Seconds of a lease; 0 for an empty field, which removes a lease."""
    refresh: bool = False


def read_form(request: Request) -> Form:
    """Read the parameters. Raises ``EtcdProblem``."""
    try:
        pairs = parse_qsl(
            request.body.decode(), keep_blank_values=True, errors="strict", max_num_fields=_FIELDS_MAX
        )
    except ValueError as error:
        raise EtcdProblem(INVALID_FORM, f"the body is not a form: {error}") from None
    fields = {**request.query, **dict(pairs)}  # the body has priority
    check_fields(fields)
    refresh = _flag(fields, "refresh") or False
    if refresh and fields.get("value"):
        raise EtcdProblem(VALUE_ON_REFRESH, "a refresh cannot change the value")
    if refresh and not fields.get("ttl"):
        raise EtcdProblem(TTL_REQUIRED, "ttl is missing")
    return Form(
        value=fields.get("value"),
        dir=_flag(fields, "dir") or False,
        recursive=_flag(fields, "recursive") or False,
        prev_exist=_flag(fields, "prevExist"),
        prev_index=_number(fields, "prevIndex"),
        prev_value=fields.get("prevValue"),
        wait=_flag(fields, "wait") or False,
        wait_index=_number(fields, "waitIndex"),
        ttl_s=_seconds(fields),
        refresh=refresh,
    )


def _seconds(fields: dict[str, str]) -> int | None:
    text = fields.get("ttl")
    if not text:
        return None if text is None else 0
    if not (is_whole_number(text, digits_max=12) and 1 <= int(text) <= LEASE_S_MAX):
        raise EtcdProblem(
            TTL_NOT_NUMBER,
            f"ttl={text} is not a number of seconds from 1 to {LEASE_S_MAX}",
        )
    return int(text)


def _flag(fields: dict[str, str], key: str) -> bool | None:
    text = fields.get(key)
    if text is None:
        return None
    if text not in ("true", "false", "1", "0"):
        raise EtcdProblem(INVALID_FIELD, f"{key}={text} is neither true nor false")
    return text in ("true", "1")


def _number(fields: dict[str, str], key: str) -> int | None:
    text = fields.get(key)
    if text is None:
        return None
    if not is_whole_number(text):
        raise EtcdProblem(INDEX_NOT_NUMBER, f"{key}={text} is not a number")
    return int(text)


def read_key(raw: str) -> EtcdKey:
    """Read a key from the raw path behind ``/v2/keys/``. Raises ``EtcdProblem``."""
    try:
        return parse_key(raw)
    except BadKeyOrValue as error:
        raise EtcdProblem(NOT_FOUND if isinstance(error, ForeignKey) else INVALID_FIELD, str(error)) from None


def read_value(type_: int, text: str) -> list[bytes]:
    """Return the records in a value. Raises ``EtcdProblem``."""
    try:
        return parse_value(type_, text)
    except BadKeyOrValue as error:
        raise EtcdProblem(INVALID_FIELD, str(error)) from None


_KEY_COMMENT = re.compile(r"(?P<text>.*?) ?\[key (?P<key>[A-Za-z0-9_.:-]{1,64})\]", re.DOTALL)
_KEY = re.compile(r"[A-Za-z0-9_.:-]{1,64}")


def is_key(text: str) -> bool:
    """Return whether the text can be the key of a record."""
    return _KEY.fullmatch(text) is not None


def has_keys(rrset: RRset) -> bool:
    """Return whether records of this RRset have keys in their comments."""
    return any(map(_KEY_COMMENT.fullmatch, rrset.comment_texts))


def members(rrset: RRset) -> dict[str, bytes]:
    """Return every record by its key."""
    matches = ((_KEY_COMMENT.fullmatch(rrset.comment_of(rdata)), rdata) for rdata in rrset.rdatas)
    by_key = {match["key"]: rdata for match, rdata in matches if match}
    unnamed = [rdata for rdata in rrset.rdatas if rdata not in by_key.values()]
    number = 0
    for rdata in unnamed:
        number += 1
        while str(number) in by_key:
            number += 1
        by_key[str(number)] = rdata
    # Shorter keys come first, so that 2 is before 10.
    return dict(sorted(by_key.items(), key=lambda item: (len(item[0]), item[0])))


def with_members(rrset: RRset, by_key: dict[str, bytes]) -> RRset:
    """Return the RRset with these records and keys; the rest of their comments stays."""
    changed = with_rdatas(rrset, by_key.values(), rrset.ttl)
    comments = {
        lowercase_names(rrset.type, rdata): f"{plain_comment(changed.comment_of(rdata))} [key {key}]".lstrip()
        for key, rdata in by_key.items()
    }
    return with_comments(changed, comments)


def plain_comment(comment: str) -> str:
    """Return a comment without our key."""
    match = _KEY_COMMENT.fullmatch(comment)
    return comment if match is None else match["text"]


def is_one_value(rrset: RRset) -> bool:
    """Return whether the RRset is one value."""
    return len(rrset.rdatas) == 1 or rrset.type == SRV


def write_value(rrset: RRset) -> str:
    """Write an RRset that is one value."""
    return write_records(rrset.type, rrset.rdatas)
