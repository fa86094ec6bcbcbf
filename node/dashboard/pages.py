"""The pages that explain an answer and search, and the entry to Settings."""

from starlette.responses import PlainTextResponse, RedirectResponse, Response

from node.api.context import ApiContext
from node.api.http.http_types import Compute, Request
from node.api.http.problem_details import Problem
from node.api.v1.events import explanation_row
from node.api.v1.search import find_rows
from node.api.waiting.caches import confirm_unused, find_use, find_withdrawn_use
from node.api_types.caches import ServerUse
from node.api_types.records import SearchMatch
from node.dashboard.drain_everywhere import find_undrain_offer
from node.dashboard.layout import page, render_page, settings_tabs
from node.dashboard.results import show_saved
from node.health.service import endpoint_key
from node.util.field_types import write_seconds
from node.util.shell import quote_word

TYPES = ("A", "AAAA", "CNAME", "MX", "NS", "SOA", "SRV", "TXT", "CAA", "PTR", "HTTPS")


@page("/settings", accepts_zone_scopes=True)
def get_settings(context: ApiContext, request: Request) -> Response:
    """Go to the first settings page that the client may open."""
    _, _, path = settings_tabs(context, request)[0]
    return RedirectResponse(path, 303)


@page("/form-outcome", accepts_zone_scopes=True)
def get_form_outcome(context: ApiContext, request: Request) -> Response:
    """Tell the page's script what has become of a form whose response it did not get."""
    return show_saved(context, request) or PlainTextResponse("The log has no such change.")


@page("/query", accepts_zone_scopes=True)
def get_query(context: ApiContext, request: Request) -> Response:
    """Explain a DNS answer."""
    return _query_page(context, request)


def _query_page(context: ApiContext, request: Request) -> Response:
    name, client = (request.query.get(key, "").strip() for key in ("name", "from"))
    type_ = request.query.get("type", "A")
    explanation = None
    error = ""
    command = "qdns explain NAME"
    if name:
        try:
            explanation = explanation_row(context, request)
            command = f"qdns explain {quote_word(name)} {quote_word(type_)}"
            if client:
                command += f" --from {quote_word(client)}"
        except Problem as problem:
            error = problem.detail
    return render_page(
        "query.html.j2",
        context,
        request,
        part="services",
        command=command,
        name=name,
        type=type_,
        client=client,
        types=TYPES,
        explanation=explanation,
        error=error,
    )


CONFIRM_WAIT_S = 3.0
"""The search page refreshes itself, and the browser takes a node for lost that needs ten seconds for that."""


@page("/search", accepts_zone_scopes=True)
async def get_search(context: ApiContext, request: Request) -> Compute:
    """Find zones, records and endpoints. Before it calls a server safe to switch off, it asks all servers."""
    words = request.query.get("q", "").strip()
    use = await request.run(request, lambda: _find_server(context, request, words))
    if use is None or use.obstacle is not None:
        return Compute(lambda: _search_page(context, request, words, use, None))
    unconfirmed = await confirm_unused(context, request.holder, use, CONFIRM_WAIT_S)
    # The node has caught up meanwhile.
    return Compute(
        lambda: _search_page(context, request, words, _find_server(context, request, words), unconfirmed)
    )


def _find_server(context: ApiContext, request: Request, words: str) -> ServerUse | None:
    """Return the use of the server that the link "Safe to switch off?" names, or of one that is out of DNS."""
    if "switch_off" not in request.query:
        return find_withdrawn_use(context, words)
    try:
        return find_use(context, endpoint_key(words))
    except ValueError:
        return None


def _search_page(
    context: ApiContext, request: Request, words: str, use: ServerUse | None, unconfirmed: dict[str, str] | None
) -> Response:
    matches: list[SearchMatch] = []
    is_cut = False
    error = ""
    try:
        if words:
            matches, is_cut = find_rows(context, request, words)
    except Problem as problem:
        error = problem.detail
    addresses = [use.server, *use.twins] if use else [words]
    return render_page(
        "search.html.j2",
        context,
        request,
        part="search",
        command=f"qdns find {quote_word(words or 'WORD')}",
        words=words,
        matches=matches,
        is_cut=is_cut,
        error=error,
        write_seconds=write_seconds,
        use=use,
        undrain_offer=find_undrain_offer(context.state(), request.identity, addresses),
        unconfirmed=unconfirmed,
    )
