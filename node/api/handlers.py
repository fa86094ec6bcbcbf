"""Imports all modules with handlers, which registers their routes."""
# ruff: noqa: F401

from starlette.responses import RedirectResponse, Response

import node.api.dashboard.account
import node.api.dashboard.audit
import node.api.dashboard.classes
import node.api.dashboard.login
import node.api.dashboard.new_zone
import node.api.dashboard.oidc
import node.api.dashboard.pages
import node.api.dashboard.receivers
import node.api.dashboard.records
import node.api.dashboard.secondaries
import node.api.dashboard.service_edit
import node.api.dashboard.services
import node.api.dashboard.status_page
import node.api.dashboard.tokens
import node.api.dashboard.zone_edit
import node.api.dashboard.zones
import node.api.etcd.reads
import node.api.etcd.writes
import node.api.external_dns
import node.api.openapi
import node.api.powerdns.cryptokeys
import node.api.powerdns.handlers
import node.api.v1.audit
import node.api.v1.bulk
import node.api.v1.catalogs
import node.api.v1.classes
import node.api.v1.dnssec
import node.api.v1.events
import node.api.v1.nodes
import node.api.v1.notify
import node.api.v1.overrides
import node.api.v1.push
import node.api.v1.quotas
import node.api.v1.records
import node.api.v1.rrsets
import node.api.v1.search
import node.api.v1.secondary_zones
import node.api.v1.services
import node.api.v1.status
import node.api.v1.tokens
import node.api.v1.tsig
import node.api.v1.users
import node.api.v1.zone_files
import node.api.v1.zone_imports
import node.api.v1.zones
from node.api.context import ApiContext
from node.api.http_types import Request
from node.api.problem_details import Problem
from node.api.routes import Route


@Route("GET", "/dash", None, documented=False)
def redirect_to_dashboard(_context: ApiContext, _request: Request) -> Response:
    """Redirect from the path of rrdnsd's dashboard."""
    return RedirectResponse("/", 308)


@Route("GET", "/quorum/v1/{rest...}", None, documented=False)
@Route("POST", "/quorum/v1/{rest...}", None, documented=False)
@Route("PUT", "/quorum/v1/{rest...}", None, documented=False)
@Route("DELETE", "/quorum/v1/{rest...}", None, documented=False)
def refuse_quorum_api(_context: ApiContext, _request: Request) -> Response:
    """Refuse requests to rrdnsd's quorum API."""
    raise Problem("gone", "the quorum API no longer exists", "read /v1/status")
