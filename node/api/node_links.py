"""Links from a page to the other nodes.

A page links only to ``http`` and ``https`` URLs, and never from ``https`` to ``http``. Its scripts may only query nodes
with the same scheme, by name or IPv4 address: a Content-Security-Policy cannot contain IPv6 addresses.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from urllib.parse import urlencode, urlsplit

from node.api.context import ApiContext
from node.api.http.http_types import Request

_HOST_AND_PORT = re.compile(r"(?:[a-z0-9](?:[a-z0-9.-]*[a-z0-9])?|\[[0-9a-f:.]+\])(?::[0-9]{1,5})?")
_PORTS = {"http": ":80", "https": ":443"}


@dataclass(frozen=True, slots=True)
class NodeLink:
    """A link from a page to another node."""

    name: str
    href: str
    """URL of the same page on that node."""
    ready: str
    """URL of its readiness check; empty if the page may not query it."""
    origin: str


def node_links(context: ApiContext, request: Request) -> tuple[NodeLink, ...]:
    """Return the other voters and learners to which a page may link, by name."""
    links = (_node_link(name, url, request) for name, url in sorted(context.directory.urls_to_ask().items()))
    return tuple(filter(None, links))


def origin_of(url: str) -> str | None:
    """Return the origin of an http or https URL as browsers write it, else None."""
    try:
        parts = urlsplit(url.lower())
    except ValueError:
        return None
    if parts.scheme not in _PORTS or not _HOST_AND_PORT.fullmatch(parts.netloc):
        return None
    return f"{parts.scheme}://{parts.netloc.removesuffix(_PORTS[parts.scheme])}"


def cors_headers(context: ApiContext, request: Request) -> dict[str, str]:
    """Return the headers with which dashboards of other nodes can read a public response; none for other pages."""
    origin = request.headers.get("origin", "")
    if origin and origin in {origin_of(url) for url in context.directory.urls().values()}:
        return {"Access-Control-Allow-Origin": origin, "Vary": "Origin"}
    return {}


def linked_origins(links: Iterable[NodeLink]) -> tuple[str, ...]:
    """Return the other origins that a page's scripts may query."""
    return tuple(sorted({link.origin for link in links if link.ready}))


def _node_link(name: str, url: str, request: Request) -> NodeLink | None:
    origin = origin_of(url)
    if origin is None or (request.is_tls and not origin.startswith("https:")):
        return None
    base = origin + urlsplit(url).path.rstrip("/")
    # ``done`` shows the result of a form, which is not part of the page to link to.
    query = {key: value for key, value in request.query.items() if key != "done"}
    href = f"{base}{request.path}" + (f"?{urlencode(query)}" if query else "")
    may_query = origin.startswith("https:") == request.is_tls and "[" not in origin
    return NodeLink(name, href, f"{base}/readyz" if may_query else "", origin)
