"""For which names a limited client can choose the addresses."""

from types import SimpleNamespace

import pytest
from immutables import Map
from msgspec.structs import replace

from node.daemon.address_writers import AddressWriters
from node.monitoring.context import FileSettings, Token
from node.state.model.settings_types import OidcRole
from node.state.state import State, UserState
from node.state.terms import SINGLE_KEY
from node.zone.grant import grant_from_text
from node.zone.name import from_text

NAMES = ("in.fra.a.test", "www.a.test", "www.b.test")


def with_zones(*names, **tables):
    return State(zones=Map(dict.fromkeys(map(from_text, names))), **tables)


def writable(writers):
    return [name for name in NAMES if writers.is_writable(from_text(name))]


@pytest.mark.parametrize(
    ("scopes", "count"),
    [
        (("admin", "write"), 0),
        (("read", "acme", "endpoints:operate", "heartbeat", "records:write type=TXT,MX"), 0),
        (("records:write zone=a.test name=**.fra.a.test",), 1),
        (("records:write zone=a.test name=*.**",), 2),
        (("records:write zone=a.test type=CNAME",), 2),
        (("services:write zone=a.test",), 2),
        (("write",), 3),
    ],
)
def test_scopes_count_as_soon_as_they_change(scopes, count):
    cluster = SimpleNamespace(state=with_zones("a.test", "b.test"), keyring=None)
    file = FileSettings()
    grants = {}
    writers = AddressWriters(cluster, file, lambda: grants)
    assert writable(writers) == []
    file.tokens = (Token("ci", "", scopes),)
    assert writable(writers) == [*NAMES[:count]]
    file.tokens = ()
    assert writable(writers) == []
    cluster.state = replace(cluster.state, users=Map(alice=UserState("alice", scopes)))
    assert writable(writers) == [*NAMES[:count]]
    sign_on = SimpleNamespace(spec=SimpleNamespace(roles=[OidcRole("customers", scopes)]))
    cluster.state = replace(cluster.state, users=Map())
    assert writable(writers) == []
    cluster.state = replace(cluster.state, oidc=Map({SINGLE_KEY: sign_on}))
    assert writable(writers) == [*NAMES[:count]]


@pytest.mark.parametrize(
    ("scope", "grant", "is_customer"),
    [
        ("records:write zone=a.test name=a.test type=A,AAAA", None, False),
        ("records:write zone=a.test type=A,AAAA,CNAME", None, False),
        ("records:write zone=a.test name=www.a.test", None, False),
        ("services:write zone=a.test", None, False),
        ("read", "a.test A AAAA", False),
        ("read", "**.a.test", True),
        ("records:write zone=a.test type=A,MX", None, True),
        ("records:write zone=a.test", None, True),
        ("write zone=a.test", None, True),
        ("write", None, False),
    ],
)
def test_client_that_changes_only_addresses_is_no_customer(scope, grant, is_customer):
    cluster = SimpleNamespace(state=with_zones("a.test", "b.test"), keyring=None)
    file = FileSettings()
    file.tokens = (Token("client", "", (scope,)),)
    grants = {from_text("key"): (grant_from_text(grant),)} if grant else {}
    assert AddressWriters(cluster, file, lambda: grants).has_customer(from_text("a.test")) == is_customer


def test_tsig_keys_and_primaries_count():
    state = with_zones("a.test", "b.test", secondary_zones=Map({from_text("b.test"): None}))
    grants = {from_text("key"): (grant_from_text("*.fra.a.test A"), grant_from_text("**.a.test TXT"))}
    writers = AddressWriters(SimpleNamespace(state=state, keyring=None), FileSettings(), lambda: grants)
    assert writable(writers) == ["in.fra.a.test", "www.b.test"]


def test_writers_of_a_zone_do_not_count_for_the_zones_below_it():
    state = with_zones("test", "a.test", "fra.a.test", "b.test", secondary_zones=Map({from_text("test"): None}))
    file = FileSettings([Token("ci", "", ("write zone=a.test",))])
    writers = AddressWriters(SimpleNamespace(state=state, keyring=None), file, dict)
    assert writable(writers) == ["www.a.test"]


def test_writers_of_a_service_count_if_it_is_only_pushed():
    """The cluster does not host its zone, but a host name with its name still gets its addresses."""
    pushed = SimpleNamespace(zone=from_text("b.test"))
    state = with_zones("a.test", services=Map({from_text("www.b.test"): pushed}))
    file = FileSettings([Token("ci", "", ("services:write zone=b.test",))])
    writers = AddressWriters(SimpleNamespace(state=state, keyring=None), file, dict)
    assert writable(writers) == ["www.b.test"]


@pytest.mark.parametrize(
    ("scope", "has_tenant"),
    [
        ("write", False),
        ("write zone=a.test", True),
        ("records:write name=www.a.test type=A", True),
        ("records:write name=*.www.a.test", False),
    ],
)
def test_tenant_is_a_client_whose_right_is_limited_and_covers_the_name(scope, has_tenant):
    """What a tenant can cause is only a note, so this decides whether a broken delegation alerts anybody."""
    cluster = SimpleNamespace(state=with_zones("a.test"), keyring=None)
    writers = AddressWriters(cluster, FileSettings([Token("ci", "", (scope,))]), dict)
    assert writers.has_tenant(from_text("www.a.test")) == has_tenant
