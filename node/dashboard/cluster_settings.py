"""The page with the settings of all nodes: default name servers, secondaries to notify, and single sign-on."""

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request
from node.api.http.problem_details import Problem
from node.api.v1.settings import delete_oidc, put_oidc, put_settings, show_oidc, show_settings
from node.dashboard.layout import form, page, render_page
from node.dashboard.preview import call_api, read_fields
from node.dashboard.results import redirect_after
from node.state.apply.settings import SETTINGS, cluster_settings
from node.state.model.settings_types import ClusterSettings, Oidc
from node.state.name_servers import named_source_zone
from node.util.fields import keys_of, to_data
from node.zone.field_types import NO_NAME

PATH = "/settings/cluster"


@page(PATH)
def get_cluster_settings(context: ApiContext, request: Request) -> Response:
    """Show the settings of all nodes."""
    state = context.state()
    return render_page(
        "cluster_settings.html.j2",
        context,
        request,
        part="settings",
        tab="cluster",
        command=SETTINGS.list_command,
        settings=show_settings(state),
        lacks_source_zone=named_source_zone(state) not in (NO_NAME, *state.zones),
        oidc=show_oidc(context, state),
        oidc_keys=keys_of(Oidc),
    )


@form(PATH, SETTINGS.write_scope)
def post_cluster_settings(context: ApiContext, request: Request) -> Proposal:
    """Change the settings of all nodes."""
    sent = request.form
    match sent.get("action"):
        case "settings":
            present = to_data(cluster_settings(context.state()))
            proposal = call_api(put_settings, context, request, {}, read_fields(sent, ClusterSettings, present))
            return redirect_after(
                proposal, PATH, "Secondaries saved." if "also_notify" in sent else "Default saved."
            )
        case "oidc":
            # The field has a name that a page for the confirmation repeats only in encrypted form.
            body = read_fields(sent, Oidc, {}) | {"client_secret": sent.get("secret") or None}
            return redirect_after(call_api(put_oidc, context, request, {}, body), PATH, "Single sign-on saved.")
        case "no-oidc":
            return redirect_after(
                call_api(delete_oidc, context, request, {}), PATH, "Single sign-on turned off."
            )
    raise Problem("bad_request", "this is not a form of the cluster settings")
