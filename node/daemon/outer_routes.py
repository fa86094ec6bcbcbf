"""The one list of routes in the outer packages. Importing a module registers its routes.

Nothing else in the server imports ``node.compat`` or ``node.dashboard``. With an empty list, a node serves only /v1.
"""

# ruff: noqa: F401
import node.compat.dyndns
import node.compat.etcd.reads
import node.compat.etcd.writes
import node.compat.external_dns
import node.compat.powerdns.cryptokeys
import node.compat.powerdns.handlers
import node.compat.powerdns.metadata
import node.compat.powerdns.search
import node.compat.powerdns.tsigkeys
import node.compat.rrdnsd
import node.dashboard.account
import node.dashboard.activity
import node.dashboard.api_reference
import node.dashboard.audit
import node.dashboard.classes
import node.dashboard.cluster_settings
import node.dashboard.first_account
import node.dashboard.home
import node.dashboard.login
import node.dashboard.new_zone
import node.dashboard.node_pages
import node.dashboard.oidc
import node.dashboard.pages
import node.dashboard.push_targets
import node.dashboard.receivers
import node.dashboard.records
import node.dashboard.schedule
import node.dashboard.secondaries
import node.dashboard.service_edit
import node.dashboard.service_pages
import node.dashboard.tokens
import node.dashboard.traffic
import node.dashboard.tsig_keys
import node.dashboard.uptime
import node.dashboard.users
import node.dashboard.zone_delegation
import node.dashboard.zone_dnssec
import node.dashboard.zone_history
import node.dashboard.zone_records
import node.dashboard.zone_settings
import node.dashboard.zones
