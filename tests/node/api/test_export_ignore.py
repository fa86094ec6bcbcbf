"""The export leaves the names of routers and DHCP servers to them, by the rights of their keys and tokens."""

import base64
import hashlib
from pathlib import Path
from typing import Any

import pytest
import tomli
from msgspec.structs import replace

from node.config.parse import Source
from node.config.reader import load_source, loads
from node.monitoring.context import FileSettings, Token
from node.state.apply.sealed_tables import TSIG_KEY
from node.state.apply.tokens import TOKEN
from node.state.changes.plan import DesiredState, make_plan
from node.state.model.command import ChangeZone, Command, PutService, PutZone, Seed
from node.state.model.command_types import AddUserToken, ApiToken, PutRRset, PutUser, SealedTable
from node.state.state import Accepted
from node.zone.files.zone_file import parse
from node.zone.name import from_text
from tests.node.config.helpers import MINIMAL
from tests.support.api.fake_cluster import SETTINGS, ZONE, Api, FakeCluster, service
from tests.support.api.tokens import bearer
from tests.support.state.classes import SIGN

ROUTER = "records:write zone=example.org name=home.example.org type=A,AAAA"
KEY_SECRET = base64.b64encode(b"a TSIG secret that nobody knows!").decode()
CHILD = from_text("lan.example.org")


def do(cluster: FakeCluster, *commands: Command) -> None:
    for command in commands:
        result = cluster.do(command)
        assert isinstance(result, Accepted), result


def add_records(cluster: FakeCluster, text: str) -> None:
    do(cluster, ChangeZone(ZONE, tuple(map(PutRRset, parse(text, ZONE, 60).rrsets))))


def make_token(name: str, scope: str, expires_ms: int = 0) -> ApiToken:
    """Return a token whose secret is its name."""
    return ApiToken(name, hashlib.sha256(name.encode()).digest(), (scope,), expires_ms)


@pytest.fixture(autouse=True)
def _administrator(cluster: FakeCluster) -> None:
    do(cluster, TOKEN.put(make_token("admin", "admin")))


def add_key(cluster: FakeCluster, *grants: str) -> None:
    body = {"secret": KEY_SECRET, "grant": grants}
    Api(cluster).put("/v1/tsig/dhcp", json=body, headers=bearer("admin")).raise_for_status()


def export(cluster: FakeCluster, token: str = "admin", query: str = "", **fields: Any) -> Any:
    """Return the response, after testing that its file is valid and matches the cluster."""
    exported = Api(cluster, **fields).get(f"/v1/export{query}", headers=bearer(token)).json()
    config = load_source(Source("dns.toml", exported["text"], Path.cwd()), {}, None, needs_node=False)
    assert (
        make_plan(cluster.state, DesiredState(config.zones, config.services, ignore=config.ignore)).steps == ()
    )
    return exported


def patterns_of(exported: Any) -> dict[str, list[str]]:
    return {zone["name"]: zone["ignore"] for zone in tomli.loads(exported["text"])["zones"] if "ignore" in zone}


def broad_warnings(exported: Any) -> list[str]:
    return [warning for warning in exported["warnings"] if "too broad" in warning]


def test_records_of_keys_and_tokens_are_left_out(cluster: FakeCluster) -> None:
    add_key(cluster, "*.lan.example.org")
    do(cluster, TOKEN.put(make_token("router", ROUTER)))
    add_records(cluster, "home A 198.51.100.7\nhome TXT static\n$GENERATE 1-5 pc$.lan A 10.0.0.$\n")
    exported = export(cluster)
    assert patterns_of(exported) == {"example.org": ["*.lan.example.org", "home.example.org A AAAA"]}
    assert " IN A " not in exported["text"]
    assert "static" in exported["text"]
    assert exported["warnings"][0] == (
        'the file ignores "*.lan.example.org" for the TSIG key dhcp, "home.example.org A AAAA" for the token router, '
        "so it lacks 6 RRsets: home.example.org A, pc1.lan.example.org A, pc2.lan.example.org A, "
        "pc3.lan.example.org A and 2 more"
    )


def test_keys_and_tokens_in_the_file_of_the_node_count(cluster: FakeCluster) -> None:
    add_key(cluster, "overridden.example.org")
    config = loads(
        MINIMAL + '[[tsig]]\nname = "dhcp"\nsecret = "env:KEY"\ngrant = ["*.lan.example.org A"]\n', {}
    )
    exported = export(cluster, file=FileSettings([Token("router", "0" * 64, (ROUTER,))], config=config))
    assert patterns_of(exported) == {"example.org": ["*.lan.example.org A", "home.example.org A AAAA"]}
    assert exported["warnings"][0].endswith("no RRset is left out yet")


@pytest.mark.parametrize(
    ("grant", "is_taken", "is_broad"),
    [
        ("**.lan.example.org A", True, False),
        ("**.example.org", False, True),
        ("*.example.org A", False, True),
        ("example.org A", False, True),
        ("home.**", False, True),
        ("*.*.com", False, False),
        ("org", False, False),
        ("_acme-challenge.**.example.org TXT", False, False),
        ("_acme-challenge.www.example.org", False, False),
    ],
)
def test_grant_is_taken_only_below_the_apex(
    cluster: FakeCluster, grant: str, *, is_taken: bool, is_broad: bool
) -> None:
    add_key(cluster, grant)
    exported = export(cluster)
    assert patterns_of(exported) == ({"example.org": [grant]} if is_taken else {})
    assert len(broad_warnings(exported)) == is_broad


@pytest.mark.parametrize(
    ("scope", "is_taken", "is_broad"),
    [
        ("records:write name=home.example.org", True, False),
        ("records:write zone=example.org name=example.org type=A", False, True),
        ("records:write zone=example.net name=home.example.org", False, False),
        ("records:write zone=example.org name=home.example.net", False, False),
        ("records:write zone=example.org type=A", False, False),
        ("write", False, False),
        ("acme zone=example.org", False, False),
        ("heartbeat name=home.example.org", False, False),
    ],
)
def test_scope_is_taken_only_if_it_writes_certain_names(
    cluster: FakeCluster, scope: str, *, is_taken: bool, is_broad: bool
) -> None:
    do(cluster, TOKEN.put(make_token("router", scope)))
    exported = export(cluster)
    assert bool(patterns_of(exported)) == is_taken
    assert len(broad_warnings(exported)) == is_broad


def test_users_and_personal_or_expired_tokens_do_not_count(cluster: FakeCluster) -> None:
    do(cluster, PutUser("alice", (ROUTER,)), AddUserToken("alice", make_token("laptop", ROUTER)))
    do(cluster, TOKEN.put(make_token("router", ROUTER, cluster.now_ms + 1_000)))
    assert patterns_of(export(cluster))
    cluster.now_ms += 1_000
    assert patterns_of(export(cluster)) == {}


@pytest.mark.parametrize(
    ("scope", "sees_key", "sees_token"),
    [("admin", True, True), ("read", True, False), ("read zone=example.org", False, False)],
)
def test_only_names_depend_on_the_rights_of_the_client(
    cluster: FakeCluster, scope: str, *, sees_key: bool, sees_token: bool
) -> None:
    add_key(cluster, "*.lan.example.org", "**")
    do(cluster, TOKEN.put(make_token("router", ROUTER)), TOKEN.put(make_token("client", scope)))
    exported = export(cluster, "client", "?zone=example.org")
    assert patterns_of(exported) == {"example.org": ["*.lan.example.org", "home.example.org A AAAA"]}
    assert exported["text"] == export(cluster, "admin", "?zone=example.org")["text"]
    assert len(broad_warnings(exported)) == 1
    assert ("dhcp" in str(exported)) == sees_key
    assert ("router" in str(exported)) == sees_token


def test_names_in_a_child_zone_are_not_in_the_table_of_its_parent(cluster: FakeCluster) -> None:
    do(cluster, PutZone(CHILD, SETTINGS), TOKEN.put(make_token("client", "read zone=example.org")))
    add_key(cluster, "covert.lan.example.org", "**.lan.example.org")
    whole = export(cluster)
    assert patterns_of(whole) == {"lan.example.org": ["covert.lan.example.org"]}
    assert broad_warnings(whole)[0].endswith("in these zones: lan.example.org")
    assert "lan" not in str(export(cluster, "client")).replace("plan", "")


@pytest.mark.parametrize("grant", ["**.lan.example.org", "lan.example.org NS DS"])
def test_key_of_a_child_zone_keeps_its_ds_in_the_parent(cluster: FakeCluster, grant: str) -> None:
    add_records(cluster, f"lan NS ns1.example.org.\nlan DS 1 13 2 {'ab' * 32}\n")
    do(cluster, PutZone(CHILD, SETTINGS))
    add_key(cluster, grant)
    exported = export(cluster, query="?zone=example.org")
    assert patterns_of(exported) == {"example.org": ["lan.example.org NS DS"]}
    assert "abab" not in exported["text"].lower()


def test_key_that_the_node_cannot_read_gets_a_warning(cluster: FakeCluster) -> None:
    do(cluster, TSIG_KEY.put(SealedTable("tsig", "key", b"sealed", "hmac-sha256")))
    assert "cannot read the grants of all TSIG keys" in export(cluster)["warnings"][0]


def test_file_stays_valid_if_it_refers_to_ignored_names(cluster: FakeCluster) -> None:
    add_key(cluster, "**.lan.example.org", "child.example.org NS")
    add_records(cluster, "pc.lan A 198.51.100.7\n@ ALIAS pc.lan\n@ MX 10 pc.lan\n")
    add_records(cluster, f"child NS pc.lan\nchild DS 1 13 2 {'ab' * 32}\n")
    do(cluster, PutService(service("pc.lan.example.org")))
    do(cluster, PutService(replace(service("192.0.2.1"), fqdn=from_text("www.lan.example.org"))))
    exported = export(cluster)
    assert any(warning.endswith("DS records need them: child.example.org") for warning in exported["warnings"])
    text = exported["text"]
    assert "198.51.100.7" not in text
    assert 'fqdn = "www.lan.example.org"' in text


def test_zone_that_is_signed_elsewhere_keeps_all_records(cluster: FakeCluster) -> None:
    add_records(cluster, "home A 198.51.100.7\n")
    do(cluster, SIGN)
    other = FakeCluster()
    do(
        other,
        Seed(cluster.state.members),
        PutZone(ZONE, SETTINGS, tuple(cluster.state.zones[ZONE].iter_rrsets())),
    )
    do(other, TOKEN.put(make_token("admin", "admin")), TOKEN.put(make_token("router", ROUTER)))
    assert "198.51.100.7" in export(other)["text"]
