"""Requests to other nodes.

An answer is cached for a second. Concurrent clients share one request.
"""

import asyncio
import contextlib
import hmac
import json
import secrets
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

import requests

from node.certificates.node_client import node_context
from node.cluster.cluster import Cluster
from node.state.node_tags import API_TOKEN_TAG, decode
from node.util.addresses import parse_api_url
from node.util.http_client import HttpError, Limits, fetch
from node.util.text import format_seconds
from node.util.threads import start_thread
from raft.consensus.clocks import wall_clock_ms
from raft.status import PeerStatus, RaftStatus

DEADLINE_S = 2.0
"""A request takes three round trips of up to 500 ms. Two deadlines must fit into a round of ``ProblemMonitor``."""
CACHE_S = 1.0
THREADS_MAX = 64
"""A node that does not answer occupies a thread until the deadline, or until the resolver gives up."""
ROW_BYTES_MAX = 256 * 1024
STATUS_PATH = "/v1/status?scope=local"
TOKEN_PREFIX = "qdns_node_"  # noqa: S105

_Question = tuple[str, frozenset[str]]
"""A path, and the nodes that are asked."""


@dataclass(frozen=True, slots=True)
class PeerAnswer:
    """The JSON answer of another node, or why there is none."""

    row: Mapping[str, Any] | None = None
    error: str = ""


def announced_url(peer: PeerStatus) -> str:
    """Return the API URL that a node gave when it last connected; an empty text if there is no valid one."""
    url = decode(peer.last_tags).api_url
    try:
        return url and parse_api_url(url, None)
    except ValueError:
        return ""


class PeerTokens:
    """The tokens with which nodes that have certificates read the status of this one.

    Each node gets its own over Raft. It names the node and its key, so it ends when the cluster removes that key.
    """

    def __init__(self) -> None:
        self._secret = secrets.token_bytes(32)

    def issue(self, name: str, key_id: str) -> str:
        """Return the token of a node; it is valid until this process ends."""
        holder = f"{name}.{key_id}"
        return f"{TOKEN_PREFIX}{holder}.{hmac.digest(self._secret, holder.encode(), 'sha256').hex()}"

    def tags_for(self, name: str, key_id: str) -> dict[str, str]:
        """Return the Raft tags that give a node its token."""
        return {API_TOKEN_TAG: self.issue(name, key_id)}

    def accepts(self, token: str, status: RaftStatus) -> bool:
        """Return whether this process has issued the token, and its holder is still a member."""
        name, _, key_id = token.removeprefix(TOKEN_PREFIX).rpartition(".")[0].rpartition(".")
        if not hmac.compare_digest(token.encode(), self.issue(name, key_id).encode()):
            return False
        is_member = any(peer.name == name for peer in (*status.peers, *status.learners))
        return is_member and not status.refuses_key(name, key_id)


@dataclass(frozen=True, slots=True)
class PeerDirectory:
    """Finds the API URLs of the other nodes, and the tokens for them."""

    cluster: Cluster
    node: str
    configured_urls: Mapping[str, str] = field(default_factory=dict)
    """API URLs of the other nodes in the file of this node, by name."""
    shared_token: str | None = field(default=None, repr=False)
    """The token that all nodes derive from the [cluster] secret; None without a secret."""
    has_certificates: bool = False
    """With certificates, only voters have the shared token. A replica must not get it in a request."""

    def urls(self) -> dict[str, str]:
        """Return the API URLs of the other nodes: as they announce them, else from the file or the State."""
        state = self.cluster.state
        status = self.cluster.status()
        urls = {member.name: self.configured_urls.get(member.name, member.api) for member in state.all_members}
        if not urls:  # the cluster is not seeded yet
            urls = dict(self.configured_urls)
        for peer in (*status.peers, *status.learners):
            if url := announced_url(peer):
                urls[peer.name] = url
        return {name: url for name, url in urls.items() if url and name != self.node}

    def urls_to_ask(self, replicas: Collection[str] = ()) -> dict[str, str]:
        """Return the API URLs of the other voters and learners, and of these replicas.

        Without a shared secret, tokens travel over Raft connections. Replicas have no such connections with
        each other, so one replica then cannot ask another.
        """
        all_replicas = self.cluster.status().replica_names
        has_tokens = self.node not in all_replicas or self.shared_token is not None
        skipped = all_replicas.difference(replicas) if has_tokens else all_replicas
        return {name: url for name, url in self.urls().items() if name not in skipped}

    def tokens(self) -> dict[str, str]:
        """Return the tokens for the APIs of the other nodes: their own, else the one from the shared secret."""
        status = self.cluster.status()
        peers = status.other_members
        # Not "all but the replicas": one that was just removed is still a peer, but no member.
        voters = {*status.voters, *(member.name for member in status.members if member.role == "learner")}
        tokens = {}
        for name in {*peers, *status.replica_names} - {self.node}:
            shared = (self.shared_token or "") if name in voters or not self.has_certificates else ""
            peer = peers.get(name)
            if peer is None:
                tokens[name] = shared
            else:
                tokens[name] = decode(peer.tags).api_token or shared or decode(peer.last_tags).api_token
        return tokens


class Peers:
    """Queries the APIs of the other nodes."""

    def __init__(
        self,
        urls: Callable[[Collection[str]], Mapping[str, str]],
        tokens: Callable[[], Mapping[str, str]],
        ca: str | None = None,
        now_ms: Callable[[], int] = wall_clock_ms,
    ) -> None:
        """``urls`` gets the replicas that a caller wants, and returns the nodes to ask.

        ``ca`` is a file with CAs for the certificates of the other nodes; None for those of the system.
        ``now_ms`` returns the time at which these certificates must be valid.
        """
        self._ca = ca or None
        self._now_ms = now_ms
        self._find_urls = urls
        self._find_tokens = tokens
        self._free_threads = asyncio.Semaphore(THREADS_MAX)
        self._asked: dict[_Question, tuple[float, asyncio.Task[Mapping[str, PeerAnswer]]]] = {}
        """Time and answers of the last request."""
        self._closed = False

    async def ask(self, path: str = STATUS_PATH, replicas: Collection[str] = ()) -> Mapping[str, PeerAnswer]:
        """Return the answers of the other voters and learners, and of these replicas: objects with their ``name``."""
        urls = self._find_urls(replicas)
        if self._closed:
            return {name: PeerAnswer(error="not asked: this node is stopping") for name in urls}
        if not urls:
            return {}
        now_s = time.monotonic()
        question = (path, frozenset(urls))
        asked_at_s, task = self._asked.get(question, (float("-inf"), None))
        if task is None or (task.done() and now_s - asked_at_s > CACHE_S):
            task = asyncio.create_task(self._ask_all(path, urls))
            self._keep(question, now_s, task)
        # Other clients may share the task, so one that disconnects must not cancel it.
        return await asyncio.shield(task)

    async def ask_node(self, name: str, path: str, deadline_s: float = DEADLINE_S) -> PeerAnswer:
        """Return the answer of one voter or learner; it is neither cached nor shared."""
        url = self._find_urls(()).get(name)
        if url is None:
            return PeerAnswer(error="its API URL is not known")
        token = self._find_tokens().get(name, "")
        try:
            return await asyncio.wait_for(self._ask_in_thread(url, path, token, deadline_s), deadline_s)
        except TimeoutError:
            return PeerAnswer(error=f"no answer within {format_seconds(deadline_s)}")

    def _keep(self, question: _Question, now_s: float, task: asyncio.Task[Mapping[str, PeerAnswer]]) -> None:
        """Remember a request, and forget outdated ones."""
        self._asked = {
            earlier: (at_s, request)
            for earlier, (at_s, request) in self._asked.items()
            if not request.done() or now_s - at_s <= CACHE_S
        }
        self._asked[question] = now_s, task

    def close(self) -> None:
        """Send no more requests; running ones end at their deadline."""
        self._closed = True

    async def _ask_all(self, path: str, urls: Mapping[str, str]) -> Mapping[str, PeerAnswer]:
        tokens = self._find_tokens()
        futures = {
            name: asyncio.create_task(self._ask_in_thread(url, path, tokens.get(name, "")))
            for name, url in urls.items()
        }
        await asyncio.wait(futures.values(), timeout=DEADLINE_S)
        late = PeerAnswer(error=f"no answer within {format_seconds(DEADLINE_S)}")
        answers = {name: future.result() if future.done() else late for name, future in futures.items()}
        for future in futures.values():
            future.cancel()  # requests that still wait for a thread must not pile up
        return answers

    async def _ask_in_thread(
        self, url: str, path: str, token: str, deadline_s: float = DEADLINE_S
    ) -> PeerAnswer:
        """Use a daemon thread: the lookup of a host name has no deadline, and an executor's threads delay the exit."""
        loop = asyncio.get_running_loop()
        finished: asyncio.Future[PeerAnswer] = loop.create_future()
        finished.add_done_callback(lambda _: self._free_threads.release())

        def run() -> None:
            answer = PeerAnswer(error="internal error; see the log")
            try:
                answer = self._ask(url, path, token, deadline_s)
            finally:
                with contextlib.suppress(RuntimeError):  # the event loop was closed meanwhile
                    loop.call_soon_threadsafe(finished.set_result, answer)

        await self._free_threads.acquire()
        try:
            start_thread(run)
        except RuntimeError as error:  # the limit of threads is reached
            finished.set_result(PeerAnswer(error=str(error)))
        # The thread keeps its slot until it really ends, even if the caller has given up.
        return await asyncio.shield(finished)

    def _ask(self, url: str, path: str, token: str, deadline_s: float) -> PeerAnswer:
        """Fetch one answer; runs in a thread and never raises."""
        parts = urlsplit(url)
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        try:
            tls = node_context(self._ca, self._now_ms()) if parts.scheme == "https" else None
            limits = Limits(deadline_s, ROW_BYTES_MAX)
            response = fetch("GET", url.rstrip("/") + path, limits, headers=headers, tls=tls)
            if response.status_code == 401 and not token:
                return PeerAnswer(error="this node gets the token for its API when they connect over Raft")
            return PeerAnswer(row=_read_row(response))
        except HttpError as error:
            if error.kind == "host-name":
                return PeerAnswer(error=f"the name {parts.hostname} does not resolve ({error})")
            if error.kind in ("timeout", "unreachable"):
                return PeerAnswer(error=f"{error} {parts.netloc}")
            return PeerAnswer(error=f"{parts.netloc}: {error}")
        except (OSError, ValueError) as error:
            return PeerAnswer(error=f"{parts.netloc}: {error}")


def _read_row(response: requests.Response) -> Mapping[str, Any]:
    """Return the status row in a response. Raises ``ValueError``."""
    if response.status_code == 401:
        raise ValueError(
            "it refuses the token of this node: it does not know this node as a member, or has another [cluster] secret"
        )
    if response.status_code != 200:
        raise ValueError(f"it returned {response.status_code} {response.reason}")
    row = json.loads(response.content)
    is_row = isinstance(row, dict) and isinstance(row.get("name"), str)
    if not is_row:
        raise ValueError("its response is not a node status")
    return dict(row)
