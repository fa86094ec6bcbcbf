"""Every form of the dashboard, and how to use it. A test fails if a template has a form that is missing here."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from node.api.auth.totp import seal_secret
from node.state.model.command_types import PutUser
from tests.support.api.classes import map_body
from tests.support.api.fake_cluster import WWW, Api
from tests.support.api.forms import SERVICE
from tests.support.api.users import log_in, password_hash

Values = Mapping[str, str | bool]
"""Values by the names of their fields. That of a checkbox is a bool."""
Step = Callable[[Api], object]
TOTP_SECRET = "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"


@dataclass(frozen=True)
class FormCase:
    """One way to use a form, in the cluster of ``SEED``."""

    source: str
    """The name of its template, a colon, and a part of the line with the form."""
    path: str
    button: str
    opens: tuple[str, ...] = ()
    """The links and buttons that lead to the form."""
    typed: Values = field(default_factory=dict)
    secrets: Mapping[str, str] = field(default_factory=dict)
    theirs: Values = field(default_factory=dict)
    """What a colleague changes in the same form at the same time. The fields are not among ``typed``."""
    given: tuple[Step, ...] = ()
    entries: int = 1
    """The number of log entries that it makes."""


def put(path: str, **body: object) -> Step:
    def step(api: Api) -> None:
        response = api.put(f"/v1{path}", json=body)
        assert response.is_success, response.text

    return step


def _add_bob(api: Api) -> None:
    api.cluster.do(PutUser("bob", ("read",), password_hash()))
    log_in(api, "bob")


def _turn_on_totp(api: Api) -> None:
    (session,) = api.cluster.state.users["alice"].tokens
    sealed = seal_secret(api.context, "alice", TOTP_SECRET)
    api.cluster.do(PutUser("alice", totp=sealed, kept_session=session.spec.name))


def _hold_primary(api: Api) -> None:
    definition = {"healthcheck": "http://{}/", "endpoints": ["192.0.2.10", "192.0.2.11"], "failback": "manual"}
    put(SERVICE, **definition)(api)
    api.cluster.vote("192.0.2.11", True, fqdn=WWW)
    for is_up in (True, False, True):
        api.cluster.vote("192.0.2.10", is_up, fqdn=WWW)


def _follow_own_zone(api: Api) -> None:
    put("/zones/example.net", nameservers=["ns1.example.com"])(api)
    put("/zones/example.net/source?replace=true", primary=["192.0.2.53"])(api)


def _unsign(api: Api) -> None:
    api.call("DELETE", f"/v1{ZONE}/dnssec").raise_for_status()


def _pause(api: Api) -> None:
    api.call("POST", "/v1/push/knot/pause").raise_for_status()


ZONE = "/zones/example.org"
ENDPOINT = f"{SERVICE}/endpoints/192.0.2.10"
RECORD = put(f"{ZONE}/rrsets/mail.example.org/A", rdatas=["192.0.2.25"], ttl=300)
CLASS = put("/classes/office", networks=["10.0.0.0/8"])
CLASS_RECORD = put(f"{ZONE}/rrsets/mail.example.org/A/for/office", rdatas=["10.0.0.25"], ttl=300)
CATALOG = put("/catalogs/catalog.invalid", zones=["*"])
KEY = put("/tsig/dhcp", secret="c2VjcmV0IG9mIHRoaXJ0eS10d28gYnl0ZXMgaW4gYWxs", grant=["**.example.org A"])
SIGNED_PUSH = put("/push/knot", type="rfc2136", server="127.0.0.1:1", zones=["example.org"], tsig="dhcp")
HOOK = put("/notify/hook", type="webhook", url="https://hooks.test/old", secret="the old signing secret")
MAIL = put(
    "/notify/post",
    type="mail",
    to=["ops@example.org"],
    server="mail.test:587",
    user="qdns",
    password="the old mail password",
    sender="qdns@example.org",
)
POWERDNS = put("/push/pdns", type="powerdns", url="https://pdns.test", token="old-token", zones=["example.org"])
OIDC = put(
    "/oidc",
    issuer="https://id.test",
    client_id="qdns",
    client_secret="old",
    roles=[{"value": "dns", "scopes": ["admin"]}],
)
TOKEN = put("/tokens/ci", sha256="ab" * 32, scopes=["read"])
SECONDARY = put("/zones/example.net/source", primary=["192.0.2.53"])
SIGNED = put(f"{ZONE}/dnssec")
OTHER_SERVICE = put(
    "/services/api.example.org", healthcheck="http://{}/", endpoints=["192.0.2.10", "192.0.2.11"]
)
DRAINED = put(f"{ENDPOINT}/drain")
FORCED = put(f"{ENDPOINT}/force", verdict="down")
ZONE_FILE = "@ 300 NS ns1.example.net.\nshop 300 A 192.0.2.80"
NEW_PASSWORD = "a new and long password"

FORMS = {
    # Zones
    "add zone": FormCase(
        'new_zone: "zone"',
        "/new-zone",
        "Add zone",
        typed={"name": "new.test", "nameservers": "ns1.example.net"},
    ),
    "add record": FormCase(
        'zone: "record"', ZONE, "Save", ("Add record",), {"name": "shop", "ipv4": "192.0.2.80"}
    ),
    "edit record": FormCase(
        'zone: "record"',
        ZONE,
        "Save",
        ("Edit mail A",),
        {"comment": "mine"},
        theirs={"ttl": "1m", "disabled": True},
        given=(RECORD,),
    ),
    "delete record": FormCase('zone: "record"', ZONE, "Delete", ("Edit mail A",), given=(RECORD,)),
    "set TTL of records": FormCase(
        'zone: "bulk"', ZONE, "Set TTL…", ("Select mail A",), {"new_ttl": "1m"}, given=(RECORD,)
    ),
    "find and replace": FormCase(
        'records: "replace"',
        "/records",
        "Preview",
        typed={"data": "192.0.2.25", "type": "A", "new_data": "192.0.2.26"},
        given=(RECORD,),
    ),
    "edit SOA": FormCase(
        'zone_settings: "settings"',
        f"{ZONE}/settings",
        "Save",
        typed={"default_ttl": "7m"},
        theirs={"serial_policy": "unixtime", "retry_s": "7m"},
    ),
    "import": FormCase(
        'zone_settings: "upload"', f"{ZONE}/settings", "Preview import", typed={"file": ZONE_FILE}
    ),
    "delete zone": FormCase(
        'zone_settings: "delete"',
        "/zones/old.test/settings",
        "Delete zone…",
        given=(put("/zones/old.test", nameservers=["ns1.example.net"]),),
    ),
    "add secondary zone": FormCase(
        'source: "source"', "/secondary-zone", "Preview", typed={"name": "example.net", "primary": "192.0.2.53"}
    ),
    "edit secondary zone": FormCase(
        'source: "source"',
        "/secondary-zone?zone=example.net",
        "Preview",
        typed={"primary": "192.0.2.54:53"},
        theirs={"tsig": "dhcp"},
        given=(KEY, SECONDARY),
    ),
    "promote": FormCase(
        'source: "promote"', "/secondary-zone?zone=example.net", "Promote…", given=(_follow_own_zone,)
    ),
    "refresh": FormCase(
        'zone_settings: "refresh"', "/zones/example.net/settings", "Refresh now", given=(SECONDARY,)
    ),
    "sign": FormCase('dnssec: ui.form(action, "sign"', f"{ZONE}/dnssec", "Sign zone…", typed={"nsec3": True}),
    "stop signing": FormCase('dnssec: "keys"', f"{ZONE}/dnssec", "Stop signing…", given=(SIGNED,)),
    "keep signing": FormCase(
        "dnssec: Keep signing", f"{ZONE}/dnssec", "Keep signing…", given=(SIGNED, _unsign)
    ),
    # Services
    "add service": FormCase(
        'service_new: "service"',
        "/new-service",
        "Create service",
        typed={"fqdn": "api.example.org", "address_0": "192.0.2.30"},
    ),
    "add check": FormCase(
        'service_new: "service"',
        "/new-service?from=mail.example.org",
        "Add check",
        typed={"path": "/health"},
        given=(RECORD,),
    ),
    "edit service": FormCase(
        'service_settings: "settings"',
        f"{SERVICE}/settings",
        "Save",
        typed={"path": "/health"},
        theirs={"ttl": "45", "when_down": "fallback", "fallback": "192.0.2.99"},
    ),
    "delete service": FormCase(
        'service_settings: "delete-form"',
        f"{SERVICE}/settings",
        "Delete service",
        ("Delete service",),
        {"keep_records": True},
    ),
    "add endpoint": FormCase(
        'service: base, "add"', SERVICE, "Add endpoint", ("Add endpoint",), {"address": "192.0.2.30"}
    ),
    "edit endpoint": FormCase(
        'endpoint: "settings"', ENDPOINT, "Save", typed={"name": "web1"}, theirs={"site": "fra"}
    ),
    "remove endpoint": FormCase("endpoint: Remove endpoint", ENDPOINT, "Remove endpoint"),
    "override": FormCase('endpoint: "override"', ENDPOINT, "Apply", typed={"for": "30m", "reason": "new disk"}),
    "clear override": FormCase("endpoint: Clear override", ENDPOINT, "Clear override", given=(DRAINED,)),
    "undrain a forced endpoint": FormCase('endpoint: "Undrain"', ENDPOINT, "Undrain", given=(FORCED, DRAINED)),
    "stop forcing": FormCase(
        "endpoint: Stop forcing down", ENDPOINT, "Stop forcing down", given=(FORCED, DRAINED)
    ),
    "end hold": FormCase(
        'service_parts: "end-hold"', ENDPOINT, "Put back into DNS now: 192.0.2.10", given=(_hold_primary,)
    ),
    "drain": FormCase('service_parts: "link touch"', SERVICE, "Drain 192.0.2.10"),
    "drain for a time": FormCase(
        'service: "drain-form"', SERVICE, "Drain endpoint", ("Drain",), {"for": "30m"}
    ),
    "drain everywhere": FormCase(
        'service: "drain-everywhere"',
        SERVICE,
        "Drain 192.0.2.10 everywhere",
        ("Drain 192.0.2.10",),
        given=(OTHER_SERVICE,),
    ),
    "drain from search": FormCase(
        "search: Drain everywhere", "/search?q=192.0.2.10&switch_off=1", "Drain everywhere…"
    ),
    "undrain everywhere": FormCase(
        "service_parts: Undrain everywhere", "/search?q=192.0.2.10", "Undrain everywhere…", given=(DRAINED,)
    ),
    "drain several": FormCase(
        'services: "overrides"', "/services", "Preview", ("Bulk actions",), {"endpoints": "192.0.2.10"}
    ),
    "stop forcing all": FormCase('service: "failback"', SERVICE, "Stop forcing", given=(FORCED,)),
    "start maintenance": FormCase(
        'service: "maintenance-form"', SERVICE, "Start maintenance", ("Maintenance",), {"for": "2h"}
    ),
    "end maintenance": FormCase(
        'service: "maintained"', SERVICE, "End maintenance", given=(put(f"{SERVICE}/maintenance"),)
    ),
    "cancel maintenance": FormCase(
        'service: "cancel-plan"',
        SERVICE,
        "Cancel maintenance",
        given=(put(f"{SERVICE}/maintenance", from_at="2023-12-01T22:00:00Z"),),
    ),
    "plan drain": FormCase(
        'schedule: "drain-form"',
        "/schedule",
        "Preview",
        ("Plan drain",),
        {"endpoints": "192.0.2.10", "from_at": "2023-12-01T22:00"},
    ),
    "plan maintenance": FormCase(
        'schedule: "maintenance-form"',
        "/schedule",
        "Preview",
        ("Plan maintenance",),
        {"services": "www.example.org", "from_at": "2023-12-01T22:00"},
    ),
    "cancel plan": FormCase(
        'schedule: "cancel"',
        "/schedule",
        "Cancel plan",
        given=(put(f"{SERVICE}/maintenance", from_at="2023-12-01T22:00:00Z"),),
    ),
    "test service": FormCase("service: Test now", SERVICE, "Test now", entries=0),
    "undo": FormCase('frame: "Undo"', SERVICE, "Undo", ("Drain 192.0.2.10",)),
    "undo with preview": FormCase(
        "preview: <form",
        "/activity",
        "Undo this change",
        ("Undo: ",),
        {"reason": "my mistake"},
        given=(RECORD,),
    ),
    # Nodes
    "backup": FormCase('nodes: "backup"', "/nodes", "Download a backup", entries=0),
    "transfer leadership": FormCase(
        'nodes: "lead"', "/nodes", "Transfer", ("Transfer leadership",), {"reason": "reboot"}, entries=0
    ),
    "add node": FormCase('new_node: "node"', "/new-node", "Create the join command"),
    # Access
    "add user": FormCase(
        'user: "user"',
        "/settings/users?add=1",
        "Continue",
        typed={"user": "carol"},
        secrets={"password": NEW_PASSWORD},
    ),
    "edit user": FormCase(
        'user: "user"',
        "/settings/users?edit=bob",
        "Continue",
        secrets={"password": NEW_PASSWORD},
        theirs={"role": "write"},
        given=(_add_bob,),
    ),
    "log out user": FormCase('users: "log-out"', "/settings/users", "Log out bob", given=(_add_bob,)),
    "delete user": FormCase('users: "delete-user"', "/settings/users", "Delete bob", given=(_add_bob,)),
    "add token": FormCase(
        'token: "token"', "/settings/tokens?add=1", "Continue", typed={"name": "deploy", "days": "30"}
    ),
    "edit token": FormCase(
        'token: "token"',
        "/settings/tokens?edit=ci",
        "Continue",
        typed={"role": "write"},
        theirs={"where": "some", "zones": True},
        given=(TOKEN,),
    ),
    "revoke token": FormCase('tokens: "revoke"', "/settings/tokens", "Revoke ci", given=(TOKEN,)),
    "change password": FormCase(
        'account: "password"', "/account", "Change password", secrets={"password": NEW_PASSWORD}
    ),
    "turn on second factor": FormCase('account: "totp-on"', "/account?two-factor=setup", "Turn on"),
    "turn off second factor": FormCase(
        'account: "totp-off"', "/account", "Turn off", ("Turn off",), given=(_turn_on_totp,), entries=2
    ),
    "log out everywhere": FormCase('account: "log-out"', "/account", "Log out everywhere"),
    # Settings
    "add key": FormCase(
        "tsig_keys: parts.editor(",
        "/settings/tsig",
        "Add",
        ("Add key", "Algorithm, or an existing secret"),
        {"name": "xfr"},
        {"secret": "YW5vdGhlciBzZWNyZXQgb2YgdGhpcnR5LXR3byBieXRl"},
    ),
    "edit key": FormCase(
        'object_parts: "object"',
        "/settings/tsig",
        "Save",
        ("Edit dhcp",),
        {"transfer": True},
        theirs={"grant": ""},
        given=(KEY,),
    ),
    "test key": FormCase(
        'tsig_keys: "test"', "/settings/tsig", "Test dhcp", given=(KEY, SIGNED_PUSH), entries=0
    ),
    "delete key": FormCase(
        "tsig_keys: parts.delete_dialog(", "/settings/tsig", "Delete key", ("Delete dhcp",), given=(KEY,)
    ),
    "add webhook": FormCase(
        "receivers: parts.editor(",
        "/settings/notifications?new=webhook",
        "Add",
        typed={"name": "ops"},
        secrets={"url": "https://hooks.test/new", "secret": "a new signing secret"},
    ),
    "edit webhook": FormCase(
        "receivers: parts.editor(",
        "/settings/notifications",
        "Save",
        ("Edit hook",),
        secrets={"url": "https://hooks.test/new", "secret": "a new signing secret"},
        theirs={"severity": "critical"},
        given=(HOOK,),
    ),
    "edit mail": FormCase(
        "receivers: parts.editor(",
        "/settings/notifications",
        "Save",
        ("Edit post",),
        {"user": "alerts"},
        {"password": "a new mail password"},
        {"to": "duty@example.org"},
        (MAIL,),
    ),
    "add chat": FormCase(
        "receivers: parts.editor(",
        "/settings/notifications?new=ntfy",
        "Add",
        typed={"name": "phone"},
        secrets={"secret": "dns-alerts-9q2x", "token": "tk_access"},
    ),
    "test receiver": FormCase(
        'receivers: "test"', "/settings/notifications", "Send test to hook", given=(HOOK,), entries=0
    ),
    "delete receiver": FormCase(
        "receivers: parts.delete_dialog(",
        "/settings/notifications",
        "Delete receiver",
        ("Delete hook",),
        given=(HOOK,),
    ),
    "edit push target": FormCase(
        "push_targets: parts.editor(",
        "/settings/push",
        "Save",
        ("Edit pdns",),
        {"url": "https://pdns2.test"},
        {"token": "a-new-api-token"},
        {"records": "all"},
        (POWERDNS,),
    ),
    "push now": FormCase('push_targets: "refresh"', "/settings/push", "Push now to knot"),
    "pause pushes": FormCase(
        'push_targets: "pause-form"', "/settings/push", "Pause", ("Pause knot",), {"reason": "upgrade"}
    ),
    "resume pushes": FormCase('push_targets: "resume"', "/settings/push", "Resume knot", given=(_pause,)),
    "delete push target": FormCase(
        "push_targets: parts.delete_dialog(", "/settings/push", "Delete push target", ("Delete knot",)
    ),
    "edit catalog": FormCase(
        "catalogs: parts.editor(",
        "/settings/catalogs",
        "Preview",
        ("Edit catalog.invalid",),
        {"group": "*=blue"},
        theirs={"zones": "example.org"},
        given=(CATALOG,),
    ),
    "delete catalog": FormCase(
        'catalogs: "delete"', "/settings/catalogs", "Delete catalog.invalid", given=(CATALOG,)
    ),
    "add class": FormCase(
        "classes: parts.editor(",
        "/settings/classes",
        "Add",
        ("Add class",),
        {"name": "lab", "networks": "10.1.0.0/16"},
    ),
    "delete map": FormCase(
        'classes: "unload"',
        "/settings/classes",
        "Delete regions",
        given=(put("/class-maps/regions", **map_body()),),
    ),
    "edit class": FormCase(
        'class: path, "class", {',
        "/settings/classes/office",
        "Save",
        typed={"networks": "10.2.0.0/16"},
        theirs={"sites": "fra"},
        given=(CLASS,),
    ),
    "delete class": FormCase(
        "class: parts.delete_dialog(",
        "/settings/classes/office",
        "Delete class",
        ("Delete class office",),
        given=(CLASS,),
    ),
    "edit class record": FormCase(
        'class: "record"',
        "/settings/classes/office",
        "Save",
        ("Edit ",),
        {"comment": "mine"},
        theirs={"ttl": "60"},
        given=(RECORD, CLASS, CLASS_RECORD),
    ),
    "delete class record": FormCase(
        'class: "delete-records"',
        "/settings/classes/office",
        "Delete mail",
        given=(RECORD, CLASS, CLASS_RECORD),
    ),
    "default name servers": FormCase(
        'cluster_settings: "servers"',
        "/settings/cluster",
        "Save default",
        typed={"nameservers_from": "example.org"},
    ),
    "secondaries to notify": FormCase(
        'cluster_settings: "notify"',
        "/settings/cluster",
        "Save secondaries",
        typed={"also_notify": "192.0.2.53:53"},
    ),
    "single sign-on": FormCase(
        'cluster_settings: path, "oidc"',
        "/settings/cluster",
        "Save single sign-on",
        typed={"client_id": "dns"},
        secrets={"secret": "a new client secret"},
        theirs={"user_claim": "email"},
        given=(OIDC,),
    ),
    "no single sign-on": FormCase(
        'cluster_settings: "no-oidc"', "/settings/cluster", "Turn off", ("Turn off",), given=(OIDC,)
    ),
}

OTHER_FORMS = {
    "components: <form": "the macros that write all other forms",
    'object_parts: "deletion"': "the macro delete_dialog",
    "preview: <form": "follows the forms that have a preview",
    "confirm: <form": "follows the forms that give access",
    "apply_anyway: <form": "test_back_from_a_question_keeps_the_input",
    "frame: /logout": "test_login_and_logout",
    "login: <form": "test_double_click_logs_in_once",
    "login_code: <form": "test_administrator_with_second_factor",
    "first_account: <form": "test_first_account_browser.py",
}
"""The forms that cannot be opened on their own or have no CSRF token, and where they are tested."""
