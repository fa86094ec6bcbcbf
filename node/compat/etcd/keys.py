r"""Maps DNS names and records to the keys and values of etcd, and reads its parameters and writes its errors.

A key contains the labels of a name in reversed order, then the type in upper case::

    /helix/org/example/www        the name www.example.org: a directory of its RRsets and the names below it
    /helix/org/example/www/A      its A RRset: a value if it has one record, else a directory of records
    /helix/org/example/www/A/web1 one record in that directory, called a member

An SRV RRset is one value, a JSON list, however many records it has. An RRset whose records were written as members stays
a directory even with one record. Zones do not appear in the tree. Special characters in labels are escaped as in zone
files (``a\.b``).

The records of an RRset have neither an order nor names. So their keys are stored in the comment of the RRset, each with a
hash of its record: ``[keys web1=1a2b3c4d web2=5e6f7a8b]``. Records without such a key are numbered from 1.
"""

import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qsl

import msgspec
from starlette.responses import Response

from node.api.http.http_types import Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.routes import Route, decode_segment
from node.state.apply.leases import LEASE_S_MAX
from node.state.state import State
from node.zone.name import ROOT, BadName, Name, from_labels, from_text, iter_labels, to_text
from node.zone.rrset import (
    ALIAS,
    SOA,
    SRV,
    BadRdata,
    RRset,
    rdata_from_input,
    rdata_to_text,
    type_from_text,
    type_to_text,
    with_rdatas,
)

NOT_FOUND, COMPARE_FAILED, NOT_FILE, NOT_DIR, EXISTS = 100, 101, 102, 104, 105
PRESERVED, ROOT_READ_ONLY, DIR_NOT_EMPTY, UNAUTHORIZED = 106, 107, 108, 110
TTL_NOT_NUMBER, INDEX_NOT_NUMBER, INVALID_FIELD, INVALID_FORM = 202, 203, 209, 210
VALUE_ON_REFRESH, TTL_REQUIRED = 212, 213
RAFT, LEADER_ELECT, CLEARED = 300, 301, 401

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
        "too_many",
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


def etcd_route(method: str, pattern: str, scope: str | None, *, is_heavy: bool = False) -> Route:
    """Return a route whose problems are rendered as etcd does."""
    return Route(method, pattern, scope, render_problem=render_etcd_problem, is_heavy=is_heavy)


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
    if not (text.isascii() and text.isdigit() and len(text) <= 12 and 1 <= int(text) <= LEASE_S_MAX):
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
    if not (text.isascii() and text.isdigit() and len(text) <= 18):
        raise EtcdProblem(INDEX_NOT_NUMBER, f"{key}={text} is not a number")
    return int(text)


ROOT_STEP = "helix"
_TYPE = re.compile(r"[A-Z][A-Z0-9-]*")
_PROTOCOLS = (b"_tcp", b"_udp", b"_sctp", b"_dccp", b"_tls")


@dataclass(frozen=True, slots=True)
class EtcdKey:
    """A key: a name, perhaps with a type, and perhaps with the key of one of several records."""

    name: Name
    type: int | None = None
    member: str | None = None

    def __str__(self) -> str:
        """Write the key as etcd does."""
        return key_text(self.name, self.type, self.member)


def read_key(raw: str) -> EtcdKey:
    """Read a key from the raw path behind ``/v2/keys/``. Raises ``EtcdProblem``."""
    steps = [_step(raw, step) for step in raw.split("/") if step]
    if steps[:1] != [ROOT_STEP]:
        raise EtcdProblem(NOT_FOUND, f"/{raw}: only keys below /{ROOT_STEP} are supported")
    labels: list[bytes] = []
    for position, step in enumerate(steps[1:], 1):
        type_ = _read_type(step)
        if type_ is None:
            labels.append(_read_label(raw, step))
            continue
        if type_ == ALIAS:
            raise EtcdProblem(INVALID_FIELD, f"/{raw}: this API has no ALIAS records; use /v1 or qdns record")
        behind = steps[position + 1 :]
        if len(behind) > 1:
            raise EtcdProblem(INVALID_FIELD, f"/{raw}: at most one path segment can follow the type {step}")
        return EtcdKey(_name(raw, labels), type_, behind[0] if behind else None)
    return EtcdKey(_name(raw, labels))


def key_text(name: Name, type_: int | None = None, member: str | None = None) -> str:
    """Write the key of a name, of an RRset, or of one of its records."""
    steps = [_label_text(label) for label in reversed(list(iter_labels(name)))]
    if type_ is not None:
        steps.append(type_to_text(type_))
    if member is not None:
        steps.append(member)
    return "/".join(["", ROOT_STEP, *steps])


def srv_order_problem(key: EtcdKey) -> str | None:
    """Return a sentence when the steps of an SRV key are in the order of the name instead of reversed."""
    first = next(iter_labels(key.name), b"")
    if key.type != SRV or first not in _PROTOCOLS:
        return None
    return f"{key}: the protocol comes before the service, as in /helix/com/example/_tcp/_sip/SRV"


def _step(raw: str, step: str) -> str:
    try:
        return decode_segment(step)
    except Problem as problem:
        raise EtcdProblem(INVALID_FIELD, f"/{raw}: {problem.detail}") from None


def _read_type(step: str) -> int | None:
    """Return the type that a step names, or None for a label: ``MX`` is the type, and ``mx`` a label."""
    if not _TYPE.fullmatch(step):
        return None
    try:
        return type_from_text(step)
    except BadRdata:
        return None


def _read_label(raw: str, step: str) -> bytes:
    """Read one label; a dot in it must be escaped, so that a name is never taken for a label."""
    try:
        labels = list(iter_labels(from_text(step)))
    except BadName as error:
        raise EtcdProblem(INVALID_FIELD, f"/{raw}: {error}") from None
    if len(labels) != 1 or (step.endswith(".") and not step.endswith("\\.")):
        raise EtcdProblem(
            INVALID_FIELD, f"/{raw}: {step} is not one label; write each label as a separate path segment"
        )
    return labels[0]


def _name(raw: str, labels: list[bytes]) -> Name:
    try:
        return from_labels(labels[::-1])
    except BadName as error:
        raise EtcdProblem(INVALID_FIELD, f"/{raw}: {error}") from None


def _label_text(label: bytes) -> str:
    # A slash in a label would begin a new step, so it gets the decimal escape of zone files.
    return to_text(from_labels([label]))[:-1].replace("/", "\\047")


_KEYS_COMMENT = re.compile(r"(?P<text>.*?) ?\[keys(?P<keys>(?: [^ =\]]+=[0-9a-f]{8})+)\]", re.DOTALL)
_KEY = re.compile(r"[A-Za-z0-9_.:-]{1,64}")


def is_key(text: str) -> bool:
    """Return whether the text can be the key of a record."""
    return _KEY.fullmatch(text) is not None


def has_keys(rrset: RRset) -> bool:
    """Return whether records of this RRset have keys in its comment."""
    return _KEYS_COMMENT.fullmatch(rrset.comment) is not None


def members(rrset: RRset) -> dict[str, bytes]:
    """Return every record by its key."""
    by_hash = {_hash(rdata): rdata for rdata in rrset.rdatas}
    # A key whose record was removed through another API has no matching hash, and is ignored.
    by_key = {key: by_hash[digest] for key, digest in _read_keys(rrset.comment).items() if digest in by_hash}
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
    """Return the RRset with these records and keys; the rest of the comment stays."""
    keys = "".join(f" {key}={_hash(rdata)}" for key, rdata in by_key.items())
    comment = f"{plain_comment(rrset)} [keys{keys}]".lstrip()
    return msgspec.structs.replace(with_rdatas(rrset, by_key.values(), rrset.ttl), comment=comment)


def plain_comment(rrset: RRset) -> str:
    """Return the comment without our keys."""
    match = _KEYS_COMMENT.fullmatch(rrset.comment)
    return rrset.comment if match is None else match["text"]


def _read_keys(comment: str) -> dict[str, str]:
    match = _KEYS_COMMENT.fullmatch(comment)
    return {} if match is None else dict(pair.split("=", 1) for pair in match["keys"].split())


def _hash(rdata: bytes) -> str:
    return hashlib.blake2b(rdata, digest_size=4).hexdigest()


_SRV_FIELDS = ("Priority", "Weight", "Port", "Target")
_SOA_FIELDS = ("Ns", "Mbox", "Serial", "Refresh", "Retry", "Expire", "Minttl")


def read_value(type_: int, text: str) -> list[bytes]:
    """Return the records in a value; only a JSON list of SRV records has several. Raises ``EtcdProblem``."""
    if not text:
        raise EtcdProblem(INVALID_FIELD, "value is empty")
    try:
        return [rdata_from_input(type_, record_text, ROOT) for record_text in _texts(type_, text)]
    except BadRdata as error:
        raise EtcdProblem(INVALID_FIELD, str(error)) from None


def is_one_value(rrset: RRset) -> bool:
    """Return whether the RRset is one value."""
    return len(rrset.rdatas) == 1 or rrset.type == SRV


def write_value(rrset: RRset) -> str:
    """Write an RRset that is one value."""
    return write_records(rrset.type, rrset.rdatas)


def write_records(type_: int, rdatas: tuple[bytes, ...]) -> str:
    """Write records that are one value: any number of SRV, one of every other type."""
    texts = [rdata_to_text(type_, rdata) for rdata in rdatas]
    if type_ == SRV:
        return json.dumps([_object(_SRV_FIELDS, text) for text in texts])
    return json.dumps(_object(_SOA_FIELDS, texts[0])) if type_ == SOA else texts[0]


def _texts(type_: int, text: str) -> list[str]:
    """Return the text of every record in a value. Raises ``EtcdProblem``."""
    if type_ == SRV and text.lstrip()[:1] in ("[", "{"):
        rows = _json(text)
        rows = rows if isinstance(rows, list) else [rows]
        if not rows:
            raise EtcdProblem(INVALID_FIELD, "value is an empty list")
        return [_text(_SRV_FIELDS, row) for row in rows]
    if type_ == SOA and text.lstrip()[:1] == "{":
        return [_text(_SOA_FIELDS, _json(text))]
    return [text]


def _json(text: str) -> Any:
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        raise EtcdProblem(INVALID_FIELD, f"value is not JSON: {error}") from None


def _text(fields: tuple[str, ...], row: object) -> str:
    """Write a JSON object's fields in the order of the record; the case of keys does not matter."""
    given = {str(key).lower(): value for key, value in row.items()} if isinstance(row, Mapping) else {}
    missing = [field for field in fields if not isinstance(given.get(field.lower()), int | str)]
    if missing:
        raise EtcdProblem(INVALID_FIELD, f"value lacks {', '.join(missing)}")
    return " ".join(str(given[field.lower()]) for field in fields)


def _object(fields: tuple[str, ...], text: str) -> dict[str, Any]:
    parts = text.split()
    return {field: int(part) if part.isdigit() else part for field, part in zip(fields, parts, strict=False)}
