"""Write docs/reference/limits.md from the constants that enforce the limits: python -m scripts.make_limits."""

from pathlib import Path
from pkgutil import resolve_name

from node.state.model.quota_types import DEFAULTS

PAGE = Path(__file__).resolve().parent.parent / "docs" / "reference" / "limits.md"
_QUOTA = DEFAULTS["zone"]
HEAD = f"""# Limits

No setting raises these limits. [Configuration](configuration.md) has the range of each setting, \
and [Performance](../performance.md) the load
that a node can handle. An *RRset* is all records with the same name and type.

A zone's [quota](../security.md#quotas) may refuse a file first. \
By default, it allows {_QUOTA["records"]:,} records, {_QUOTA["services"]:,} services and
{_QUOTA["aliases"]:,} ALIAS records. Change it with `qdns quota set`.
"""
LIMITS = {
    "Limits of zones and records": {
        "zone.name:NAME_BYTES_MAX": "Length of a domain name in a DNS message",
        "zone.name:LABEL_BYTES_MAX": "Length of a label, the part of a name between two dots",
        "zone.rrset:RDATAS_MAX": "Records in one RRset",
        "zone.rrset:MESSAGE_BYTES_MAX": "Size of a DNS message, into which an RRset must fit",
        "state.apply.zones:TYPES_MAX": "Record types at one name",
        "state.apply.zones:NSEC3_OWNER_BYTES_MAX": "Size of all records at a name that has an NSEC3 record",
        "zone.rrset:COMMENT_CHARACTERS_MAX": "Length of a record's comment",
        "state.apply.leases:LEASE_S_MAX": "Lifetime of a record that expires automatically",
        "dns.lookup:STEPS_MAX": "CNAME and DNAME records that a node follows to answer one query",
    },
    "Limits of changes and imports": {
        "state.model.command:ENTRY_BYTES_MAX": "Size of one change (large imports are split automatically)",
        "state.model.command_base:TEXT_CHARACTERS_MAX": (
            "Length of a text in the settings of a push target, catalog or similar object"
        ),
        "state.model.command_base:LIST_ITEMS_MAX": "Items of a list in these settings",
        "state.draft:CHANGED_NAMES_MAX": "Names in signed zones that one change can modify",
        "state.apply.zone_import:IMPORTS_MAX": (
            "Zones whose records one command with [selectors](selectors.md#limits) can change"
        ),
        "api.v1.selected_writes:OBJECTS_MAX": "Other objects that one command with selectors can change",
        "state.changes.plan:DIFFERENCES_MAX": "Differences that one `qdns apply` can apply",
        "state.changes.plan:PATTERNS_MAX": "Patterns of [`ignore`](api.md#ignored-records) in one file",
        "state.changes.plan:PATTERNS_PER_DOMAIN_MAX": "Patterns of `ignore` in one zone that have the same fixed part",
        "zone.rrset:MESSAGE_BYTES_MAX": "Size of one dynamic update (RFC 2136)",
        "compat.dyndns:HOSTS_MAX": "Host names in one DynDNS request from a router",
        "api.v1.zone_files:FILE_BYTES_MAX": "Size of a zone file",
        "zone.files.zone_file:RECORDS_MAX": "Records in a zone file",
        "zone.files.zone_file_entries:GENERATED_MAX": "Records from one `$GENERATE` line",
        "zone.files.zone_file_entries:ENTRY_CHARACTERS_MAX": "Length of a record in a zone file",
        "zone.files.zone_file_entries:GENERATE_CHARACTERS_MAX": (
            "Length of a `$GENERATE` line, and of each record from it"
        ),
        "zone.files.zone_file:INCLUDE_DEPTH_MAX": "Levels of nested `$INCLUDE` files",
        "config.parse:FILE_BYTES_MAX": "Size of `cluster.toml`, or of all files of one `qdns apply`",
    },
    "Limits of services and health checks": {
        "health.service:ENDPOINTS_MAX": "Endpoints of one service, including the addresses of its host names",
        "health.service:HOST_NAMES_MAX": "Host names in one service",
        "health.service:FALLBACKS_MAX": "Fallback addresses of one service",
        "health.service:TAGS_MAX": "Tags of one endpoint",
        "health.hosts:LEVELS_MAX": "Services and ALIAS records in a chain where each points to the next",
        "state.tree:ADDRESSES_BELOW_MAX": (
            "Addresses below a service, counted in each pool and for each way to it; with more, the weights and "
            "`prefer` of its pools do not apply, and the status warns"
        ),
        "state.apply.overrides:ENDPOINTS_MAX": "Endpoints that one command can drain",
        "health.check:PARTS_MAX": "Parts of a combined health check",
        "health.check:REQUEST_BODY_BYTES_MAX": "Size of the request body that an HTTP check sends",
        "probe.protocols.http_response:BODY_BYTES_MAX": "How much of the response body an HTTP check searches",
        "health.check:PATTERN_CHARACTERS_MAX": "Length of the regular expression in `expect_body`",
        "probe.protocols.http:REDIRECTS_MAX": "Redirects that an HTTP check follows",
    },
    "Limits of client classes": {
        "zone.class_map:CLASSES_MAX": "Client classes",
        "state.apply.classes:NETWORKS_MAX": "Networks that all classes list directly (use a map for more)",
        "zone.class_map:MAPS_MAX": "Maps that assign networks to classes",
        "zone.class_map:COMPRESSED_BYTES_MAX": "Size of one map after compression",
        "state.apply.classes:NAMES_MAX": "Names that have separate records for a class",
        "state.apply.classes:RRSETS_MAX": "RRsets of all classes together",
    },
    "Limits of transfers and push targets": {
        "state.apply.secondary_zones:ZONES_MAX": "Secondary zones",
        "state.apply.secondary_zones:PRIMARIES_MAX": "Primary servers of one secondary zone",
        "state.apply.catalogs:CATALOGS_MAX": "Catalog zones that the cluster publishes",
        "state.apply.catalogs:SECONDARIES_MAX": "Secondary servers of one catalog zone",
        "zone.zone:HISTORY_DELTAS_MAX": "Changes of a zone that are kept for incremental transfers (IXFR)",
        "state.apply.push_targets:TARGETS_MAX": "Push targets",
        "push.desired_rrsets:RRSETS_MAX": "RRsets in a zone that is pushed",
    },
    "Limits of users, tokens and the API": {
        "state.apply.users:USERS_MAX": "Users",
        "state.apply.users:SESSIONS_MAX": "Sessions of one user (another login ends the oldest session)",
        "state.apply.tokens:TOKENS_MAX": "API tokens",
        "state.model.token_scopes:SCOPES_MAX": "Scopes of one token or user",
        "api.http.body_budget:LIMITED_BYTES_MAX": "Size of a request body, unless an administrator sends it",
        "api.http.field_limits:FIELD_CHARACTERS_MAX": "Length of a string in a request body, except records and files",
        "api.http.field_limits:HEAD_CHARACTERS_MAX": "Length of a path, a query parameter or a header",
        "api.http.routes:LIMIT_MAX": "Items on one page of a list in the API",
        "api.v1.models:OPERATIONS_MAX": "Operations in one request to `/v1/batch`",
        "api.v1.timed_bodies:DURATION_S_MAX": "Duration of a drain, forced verdict or maintenance (`--for`)",
        "api.v1.timed_bodies:YEARS_AHEAD_MAX": "Years until a planned drain or maintenance begins",
        "state.apply.schedule:CHANGES_MAX": "Plans in the schedule, counted once for each of their services",
        "state.apply.schedule:PATTERNS_CHARACTERS_MAX": "Length of a planned drain's selectors for one service",
        "api.http.routes:KEY_CHARACTERS_MAX": "Length of an `Idempotency-Key`",
        "api.http.http_types:REASON_CHARACTERS_MAX": (
            "Length of the reason for a change (`--reason`); a longer one is cut, with `...` and a warning"
        ),
    },
    "Limits of the cluster": {
        "health.terms:MEMBERS_MAX": "Nodes",
        "state.apply.join_tokens:JOIN_TOKENS_MAX": "Join tokens",
        "api.v1.join_tokens:LIFETIME_S_MAX": "Lifetime of a join token",
        "state.changes.audit_log:ACTOR_ENTRIES_MAX": "Entries that the audit log keeps for one user or token",
        "state.changes.audit_log:UNDO_BYTES_MAX": "Data that the cluster keeps for `qdns undo`",
        "stats.database:BYTES_MAX": "Size of the database with a node's query statistics",
    },
}
"""For each heading, the constants as ``MODULE:NAME`` within the package ``node``, and what they limit."""
_UNITS = {
    "BYTES_MAX": {"MiB": 2**20, "KiB": 2**10, "bytes": 1},
    "CHARACTERS_MAX": {"characters": 1},
    "_S_MAX": {"days": 86_400, "seconds": 1},
}
"""The end of a constant's name tells its unit."""


def format_value(constant: str) -> str:
    """Return the value of a constant in the largest unit that gives a whole number, such as "16 KiB"."""
    value = resolve_name(f"node.{constant}")
    for suffix, units in _UNITS.items():
        if constant.endswith(suffix):
            return next(f"{value // size:,} {unit}" for unit, size in units.items() if value % size == 0)
    return f"{value:,}"


def page() -> str:
    """Return the Markdown of the page."""
    lines = [HEAD]
    for heading, limits in LIMITS.items():
        rows = [f"| {meaning} | {format_value(constant)} |" for constant, meaning in limits.items()]
        lines += [f"## {heading}", "", "| what is limited | maximum |", "|---|--:|", *rows, ""]
    return "\n".join(lines)


if __name__ == "__main__":
    PAGE.write_text(page())
