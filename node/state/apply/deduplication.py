"""A retried write returns its first result (Raft thesis section 6.3).

The State caches the results of request IDs, refusals too: one cache for the nodes' own requests, one for the keys
that API clients choose, so that neither pushes out the other.

Each cache is bounded, and a new row removes the oldest one; a client pushes out only its own rows, or those of
a client with a larger share. No clock is involved. An entry without a row is refused as stale if its proposer
began before the newest removed row: it may be a retry. Rows are per request and not per client, so requests of
one node may overtake each other.
"""

import hashlib
from collections.abc import Callable, Iterator

import msgspec
from immutables import Map

from node.state.model.command import Entry, RequestId
from node.state.shares import make_shares, owner_of
from node.state.state import Applied, CachedResult, Changed, Refused, Result, ResultCache, State, with_index

NODE_REQUESTS_MAX = 8_192
"""Cached results of the nodes' own requests: enough for the seconds in which a node retries."""
CLIENT_REQUESTS_MAX = 10_000
ALL_CLIENT_REQUESTS_MAX = 20_000
"""Cached results of all API clients together. The limit above is for one client."""
_TEXT_CHARACTERS_MAX = 1_000
"""A refusal may quote the request, so the cache keeps only its beginning."""
_encode = msgspec.msgpack.Encoder().encode


def apply_once(
    state: State, index: int, entry: Entry, first_time: Callable[[State, int, Entry], Applied]
) -> Applied:
    """Apply an entry with ``first_time``, unless its request ID was used or may have been."""
    result = find_earlier_result(state, index, entry)
    if result is not None:
        return Applied(with_index(state, index), result, Changed())
    return with_cached_result(first_time(state, index, entry), entry)


def find_earlier_result(state: State, index: int, entry: Entry) -> Result | None:
    """Return the result of an entry whose request ID was used or may have been; None if the entry is new."""
    request_id = entry.request_id
    if request_id is None:
        return None
    result = find_result(state, request_id, index)
    # Example: the proposer began at index 90, and the results up to index 100 are gone. Its first attempt may have
    # been applied at 95, so applying this one could repeat the write.
    if result is None and request_id.since < _cache_for(state, request_id).forgotten_index:
        return Refused(
            index, "stale", "this may be a retry of an earlier request whose result is no longer kept"
        )
    return result


def with_cached_result(applied: Applied, entry: Entry) -> Applied:
    """Remember the result of a new entry for its retries."""
    if entry.request_id is None:
        return applied
    return msgspec.structs.replace(
        applied, state=_with_result(applied.state, _make_row(entry.request_id, applied.result))
    )


def find_result(state: State, request_id: RequestId, index: int = 0) -> Result | None:
    """Return the result of the request ID's first entry, or None.

    A key that was used for another request is refused.
    """
    cache = _cache_for(state, request_id)
    number = cache.numbers.get((request_id.client, request_id.key))
    if number is None:
        return None
    row = cache.rows[number]
    if row.digest != request_id.digest:
        text = f"the key {request_id.key} was used for another request"
        return Refused(index, "key-reused", text, "use a new key for each new request")
    return row.result


def add_result(cache: ResultCache, row: CachedResult, rows_max: int) -> ResultCache:
    """Return the cache with a new row, and without the oldest rows beyond the limit."""
    rows = cache.rows.mutate()
    numbers = cache.numbers.mutate()
    rows[cache.next] = row
    numbers[row.client, row.key] = cache.next
    # The digest is the XOR of those of the rows, so a row is added or removed without reading the others.
    digest = cache.digest ^ _digest(cache.next, row)
    forgotten_index = cache.forgotten_index
    oldest = cache.next + 1 - len(rows)
    while len(rows) > rows_max:
        gone = rows.pop(oldest)
        del numbers[gone.client, gone.key]
        digest ^= _digest(oldest, gone)
        forgotten_index = gone.result.index
        oldest += 1
    return ResultCache(rows.finish(), numbers.finish(), cache.next + 1, forgotten_index, digest)


def _add_client_result(cache: ResultCache, row: CachedResult) -> ResultCache:
    """Return the cache with a new row, and without the oldest row of a client that has too many."""
    # These rows are removed in any order, so they are numbered by log index, which a snapshot keeps in each row.
    owner = owner_of(row.client)
    index = row.result.index
    rows = cache.rows.set(index, row)
    numbers = cache.numbers.set((row.client, row.key), index)
    shares = cache.shares.with_item(owner, index, 1)
    digest = cache.digest ^ _digest(index, row)
    if shares.by_owner[owner].count <= CLIENT_REQUESTS_MAX:
        if len(rows) <= ALL_CLIENT_REQUESTS_MAX:
            return ResultCache(rows, numbers, cache.next + 1, cache.forgotten_index, digest, shares)
        owner = shares.find_oversized(owner)
    oldest = shares.by_owner[owner].oldest
    gone = rows[oldest]
    return ResultCache(
        rows.delete(oldest),
        numbers.delete((gone.client, gone.key)),
        cache.next + 1,
        max(cache.forgotten_index, oldest),
        digest ^ _digest(oldest, gone),
        shares.without_oldest(owner, [1]),
    )


def iter_results(cache: ResultCache) -> Iterator[CachedResult]:
    """Yield the rows, the oldest first."""
    return (cache.rows[number] for number in sorted(cache.rows))


def make_cache(rows: list[CachedResult], following: int, forgotten_index: int) -> ResultCache:
    """Return a cache with these rows; ``following`` is the number of the next one."""
    return _numbered_cache(list(enumerate(rows, following - len(rows))), following, forgotten_index)


def make_client_cache(rows: list[CachedResult], following: int, forgotten_index: int) -> ResultCache:
    """Return the cache of the clients' keys with these rows."""
    cache = _numbered_cache([(row.result.index, row) for row in rows], following, forgotten_index)
    shares = make_shares((owner_of(row.client), row.result.index, 1) for row in rows)
    return msgspec.structs.replace(cache, shares=shares)


def _numbered_cache(
    numbered: list[tuple[int, CachedResult]], following: int, forgotten_index: int
) -> ResultCache:
    digest = 0
    for number, row in numbered:
        digest ^= _digest(number, row)
    numbers: list[tuple[tuple[str, int | str], int]] = [
        ((row.client, row.key), number) for number, row in numbered
    ]
    return ResultCache(Map(numbered), Map(numbers), following, forgotten_index, digest)


def _make_row(request_id: RequestId, result: Result) -> CachedResult:
    client = request_id.client
    key = request_id.key
    digest = request_id.digest
    if isinstance(result, Refused):
        detail = result.detail[:_TEXT_CHARACTERS_MAX]
        hint = result.hint[:_TEXT_CHARACTERS_MAX]
        return CachedResult(client, key, digest, None, Refused(result.index, result.code, detail, hint))
    return CachedResult(client, key, digest, result, None)


def _with_result(state: State, row: CachedResult) -> State:
    if isinstance(row.key, int):
        return msgspec.structs.replace(
            state, node_requests=add_result(state.node_requests, row, NODE_REQUESTS_MAX)
        )
    return msgspec.structs.replace(state, client_requests=_add_client_result(state.client_requests, row))


def _cache_for(state: State, request_id: RequestId) -> ResultCache:
    return state.node_requests if isinstance(request_id.key, int) else state.client_requests


def _digest(number: int, row: CachedResult) -> int:
    """Hash a row without the text of its refusal, because other versions may word that differently."""
    if row.refused is not None:
        row = msgspec.structs.replace(row, refused=Refused(row.refused.index, row.refused.code, ""))
    return int.from_bytes(hashlib.blake2b(_encode((number, row)), digest_size=16).digest(), "big")
