"""The areas of the program, each with the tests that should notice a mistake in it."""

from typing import NamedTuple


class Area(NamedTuple):
    """Both are paths from the top of the project, separated by spaces. They may have wildcards."""

    sources: str
    tests: str


_RAFT_TESTS = "tests/raft tests/sim"

AREAS = {
    "storage": Area(
        "raft/storage", f"{_RAFT_TESTS} tests/node/cli/test_stored_data.py tests/node/cli/test_node_repair.py"
    ),
    "consensus": Area("raft/consensus", _RAFT_TESTS),
    "raft": Area(
        "raft/driver* raft/membership* raft/state_* raft/network raft/secret* raft/identity* raft/data_survey* "
        "raft/node*",
        _RAFT_TESTS,
    ),
    "state": Area("node/state", "tests/node/state tests/node/health/test_scenarios.py"),
    "access": Area(
        "node/api/auth node/api/dispatch.py node/api/table_sealing.py node/api/v1/tokens.py node/api/v1/users.py "
        "node/api/v1/join.py node/state/model/token_scopes.py node/zone/grant* node/cluster/address_rights.py "
        "node/dashboard/login* node/dashboard/oidc* node/dashboard/first_account.py node/probe/permissions.py "
        "node/probe/credential* node/util/passwords.py",
        "tests/node/api tests/node/compat tests/node/dashboard/test_oidc*.py "
        "tests/node/dashboard/test_first_account.py tests/node/dashboard/test_dashboard.py "
        "tests/node/state/test_tokens.py tests/node/state/test_users.py tests/node/probe/test_limited_checks.py "
        "tests/node/dns/test_access.py tests/node/dns/test_update.py tests/node/daemon/test_address_writers.py "
        "tests/node/probe/protocols/test_redirects_and_credentials.py tests/node/probe/hosts/test_host_lookups.py "
        "tests/node/dashboard/test_activity_pages.py tests/node/dashboard/test_receiver_forms.py "
        "tests/node/notify/test_chat_services.py tests/node/state/test_plan.py tests/node/cli/test_wait.py "
        "tests/node/config/test_checks.py tests/node/test_threads.py tests/node/cli/test_login.py "
        "tests/node/cli/test_endpoint_wait.py tests/node/dashboard/test_record_editor.py",
    ),
    "notify": Area(
        "node/notify",
        "tests/node/notify tests/incidents tests/node/health/test_scenarios.py "
        "tests/node/daemon/test_problem_monitor.py tests/node/*/test_notify.py tests/node/*/test_receiver_filters.py",
    ),
    "health": Area(
        "node/health",
        "tests/node/health tests/failover tests/node/config/test_checks.py tests/node/dns/test_selection.py "
        "tests/node/api/test_*service*.py tests/node/state/test_*service*.py tests/node/*/test_overrides.py "
        "tests/node/state/test_health*.py tests/node/state/test_host*.py tests/node/state/test_*outages.py "
        "tests/node/state/test_worse*.py tests/node/api/test_first_addresses.py "
        "tests/node/api/test_check_previews.py tests/node/state/test_followed_ttls.py "
        "tests/node/cli/test_endpoint_names.py tests/node/cli/test_check_advice.py tests/node/probe/test_turns.py",
    ),
    "push": Area(
        "node/push",
        "tests/node/push tests/node/config/test_push.py tests/node/api/test_push_steering.py "
        "tests/node/state/test_catalogs.py tests/node/state/test_signing.py tests/node/daemon/test_absent_nodes.py "
        "tests/node/api/test_cluster_tables.py",
    ),
    "probe": Area(
        "node/probe/voter.py node/probe/isolation.py node/probe/prober.py", "tests/node/probe tests/failover"
    ),
    "updates": Area(
        "node/dns/update* node/dns/tsig* node/dns/transfer* node/dns/access.py",
        "tests/node/dns/server tests/node/dns/test_update*.py tests/node/dns/test_tsig.py "
        "tests/node/dns/test_transfer.py tests/node/dns/test_access.py tests/node/dns/test_respond.py "
        "tests/node/api/rights",
    ),
    "dnssec": Area(
        "node/zone/dnssec node/cluster/signing_tasks.py",
        "tests/node/zone/dnssec tests/node/state/test_sign*.py tests/node/cluster/test_sign*.py "
        "tests/node/api/test_dnssec.py tests/node/api/test_signed_zones.py tests/node/api/test_other_signer.py "
        "tests/node/api/test_imported_keys.py tests/node/api/test_join.py",
    ),
}
