"""Settings of valid files."""

import base64
import dataclasses
import shutil
from pathlib import Path

import msgspec
import pytest

from node.config.reader import load, shared_hashes
from node.config.schema import ApiTlsTable, ZoneDnssecTable
from node.config.secret import Secret
from node.health.check import Check
from node.health.selection import EndpointFacts, select
from node.health.service import Endpoint
from node.util.addresses import host_of
from node.zone.name import from_text, to_text
from node.zone.rrset import CNAME, MX, NS, SOA, TXT, A
from tests.node.config.helpers import MINIMAL, SERVICE, accepted, write_certificate
from tests.support.secrets import CLUSTER_SECRET

DATA = Path(__file__).parent / "data"
ROOT = Path(__file__).parents[3]


@pytest.fixture
def complete(tmp_path):
    """Load the complete example with its secrets."""
    for file in DATA.iterdir():
        shutil.copy(file, tmp_path)
    (tmp_path / "token-ci").write_text("0123456789abcdef0123\n")
    (tmp_path / "token-ci").chmod(0o600)
    (tmp_path / "raft-secret").write_text(CLUSTER_SECRET)
    for name, digits in (("cookie-new", "0a" * 16), ("cookie-old", "0b" * 16)):
        (tmp_path / name).write_text(digits + "\n")
        (tmp_path / name).chmod(0o600)
    (tmp_path / "tls").mkdir()
    write_certificate(tmp_path / "cert.pem", tmp_path / "key.pem")
    write_certificate(tmp_path / "tls/ns3-api.pem", tmp_path / "tls/ns3-api.key")
    environ = {
        "CREDENTIALS_DIRECTORY": str(tmp_path),
        "TSIG_PUSH_KNOT": base64.b64encode(b"k" * 64).decode(),
        "LOCAL_NODE": "ns3",
    }
    return load(tmp_path / "complete.toml", environ), environ


def test_addresses_of_nodes(complete):
    config, _ = complete
    assert [node.name for node in config.nodes] == ["ns1", "ns2", "ns3"]
    assert config.nodes[1].api == "https://10.0.1.1:7380"
    assert config.node.name == "ns3"
    assert config.node.raft == "[2001:db8::3]:7300"
    assert config.node.bind == "[::]:7300"
    assert config.node.api == "https://[2001:db8::3]:7380"
    assert config.node.dns == ("[2001:db8::3]:53", "[::1]:53")
    assert config.node.api_listen == "[2001:db8::3]:7380"
    assert config.base / "run/ns3.sock" == config.api.socket
    tls = ApiTlsTable(
        config.base / "tls/ns3-api.pem",
        Secret(f"file:{config.base}/tls/ns3-api.key"),
        config.base / "tls/api-ca.pem",
    )
    assert config.api.tls == tls
    assert config.nodes[0].dns == ("10.0.0.1:53", "[::1]:53")


def test_durations_and_percentages(complete):
    config, _ = complete
    health = config.service_defaults
    assert config.raft.snapshot_every == 5000
    assert config.data_dir == Path("/var/lib/quorumdns")
    assert config.dns.default_ttl == 7
    assert config.dns.udp_payload == 1400
    assert health.interval_ms == 5000
    assert health.timeout_ms == 2000
    assert health.recheck_ms == 1000
    assert health.rise == 3
    assert health.fall == 4
    assert health.fail_open.minimum == 40
    assert config.log.level == "warning"
    assert config.log.format == "json"


def test_zones(complete):
    config, _ = complete
    zone = config.zones[0]
    assert list(map(to_text, zone.settings.nameservers)) == [
        "ns1.example.com.",
        "ns2.example.com.",
        "ns3.example.com.",
    ]
    assert to_text(zone.settings.contact) == "host\\.master.example.com."
    signing = ZoneDnssecTable(True, "ed25519", ["192.0.2.1:53", "[2001:db8::1]:5353"])
    assert config.signed_zones == {zone.zone: signing}
    assert zone.settings.default_ttl == 3600
    assert zone.settings.negative_ttl == 30
    by_key = {(each.name, each.type): each for each in zone.rrsets}
    assert by_key[from_text("example.com"), MX].ttl == 300
    assert by_key[from_text("mail.example.com"), A].ttl == 3600


def test_zone_settings_from_soa_in_zone_file(complete):
    config, _ = complete
    zone = config.zones[1]
    assert to_text(zone.settings.contact) == "hostmaster.example.org."
    assert zone.settings.refresh_s == 7200
    assert zone.settings.retry_s == 900
    assert zone.settings.expire_s == 1_209_600
    assert zone.settings.negative_ttl == 300
    assert zone.settings.nameservers[0] == from_text("ns2.example.net")
    assert {each.type for each in zone.rrsets} == {SOA, NS, A, CNAME}


def test_services(complete):
    www, api, db = complete[0].services
    assert www.check == Check(kind="https", port=443, path="/health")
    assert tuple(each.address for each in www.endpoints) == ("192.0.2.10", "192.0.2.11", "2001:db8::12")
    assert www.interval_ms == 5000
    assert www.timeout_ms == 2000
    assert www.recheck_ms == 1000
    assert www.rise == 3
    assert www.fall == 4
    assert www.fail_open.minimum == 40
    assert api.check == Check(
        kind="https",
        port=8443,
        path="/ready?full=1",
        method="POST",
        host="api.internal",
        expect_status=((200, 299), (301, 301)),
        expect_body='"status": ?"ok"',
        headers=(("X-Probe", "qdns"),),
        verify=False,
    )
    assert api.mode == "active-standby"
    assert api.interval_ms == 1000
    assert api.timeout_ms == 300
    assert api.recheck_ms == 250
    assert api.rise == 1
    assert api.fall == 2
    assert api.fail_open.minimum == 0
    assert api.endpoints[0] == Endpoint("192.0.2.20", "fra", 1, 3)
    assert api.endpoints[1].probe_from == ("ns2", "ns3")
    assert db.check == Check(kind="tcp", port=6379, send="PING\r\n", expect="PONG")
    assert db.zone == from_text("example.org")
    assert db.ttl == 7


def test_push_targets(complete):
    config, environ = complete
    knot, other = config.targets
    assert knot.name == "knot-eu"
    assert knot.kind == "rfc2136"
    assert knot.server == "203.0.113.10:5353"
    assert knot.records == "all"
    assert knot.tsig == "push-knot"
    assert knot.min_interval_ms == 2000
    assert other.name == "203.0.113.11"
    assert other.server == "203.0.113.11:53"
    assert other.records == "services"
    key = config.tsig[0]
    assert key.name == "push-knot"
    assert key.algorithm == "hmac-sha512"
    assert len(key.secret.read(environ)) == 88


def test_dns_access_lists(complete):
    config, environ = complete
    dns = config.dns
    key = config.tsig[2]
    assert config.node.dns_tls == ("[2001:db8::3]:853",)
    assert dns.nsid == "ns3.prod"
    assert dns.version == "ours"
    assert [(each.key, each.network and str(each.network)) for each in dns.allow_transfer] == [
        ("ns-xfr", None),
        ("", "10.0.0.0/8"),
    ]
    assert [each.key for each in dns.allow_update] == ["certbot", ""]
    assert config.specs["cluster settings"][0].also_notify == (
        "203.0.113.53:53",
        "[2001:db8::53]:5353 key:ns-xfr",
    )
    assert dns.forward == ["192.0.2.53:53"]
    assert len(dns.forward_for) == 2
    assert dns.serve_stale_for == 86_400_000
    assert dns.rate_limit.responses_per_second == 20
    assert dns.rate_limit.slip == 3
    assert dns.rate_limit.ipv4_prefix == 25
    assert dns.rate_limit.ipv6_prefix == 48
    assert len(dns.rate_limit.exempt) == 1
    assert dns.udp_workers == 3
    assert [each.read_cookie_secret(environ) for each in dns.cookie_secret] == [b"\x0a" * 16, b"\x0b" * 16]
    assert key.grant[0].covers(from_text("_acme-challenge.www.example.com"), TXT)
    assert not key.grant[0].covers(from_text("_acme-challenge.www.example.com"), A)
    assert key.grant[1].covers(from_text("a.b.dyn.example.com"), A)


def test_dns_defaults_are_restrictive():
    """Rate limit on; no zone transfers, no forwarding, no version."""
    dns = accepted("").dns
    assert dns.udp_workers == "auto"
    assert dns.rate_limit.responses_per_second == 50
    assert dns.rate_limit.slip == 2
    assert dns.rate_limit.ipv4_prefix == 24
    assert dns.rate_limit.ipv6_prefix == 56
    private = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"]
    assert [str(each) for each in dns.rate_limit.exempt] == ["127.0.0.0/8", "::1/128", *private]
    assert [str(each.network) for each in dns.allow_transfer] == ["127.0.0.0/8", "::1/128"]
    assert dns.forward == []
    assert dns.version == ""
    assert dns.nsid == "node1"
    assert dns.cookies is True
    assert dns.allow_update is None
    assert dns.serve_stale_for is None
    assert accepted("[dns]\nrate_limit = false\n").dns.rate_limit is None


def test_secrets_are_read_on_demand(complete):
    config, environ = complete
    assert CLUSTER_SECRET.encode() == config.cluster.secret.read(environ)
    assert config.api.tokens[0].token.read(environ) == b"0123456789abcdef0123"
    assert config.api.tokens[0].scopes == ["records:write", "read"]
    assert "0123456789abcdef" not in repr(config)
    assert config.warnings == ()


def test_seed(complete):
    config, _ = complete
    seed = config.seed()
    assert len(seed.members) == 3
    assert len(seed.zones) == 2
    assert len(seed.services) == 3
    assert sum(command.kind == "target" for command in seed.objects) == 2
    assert seed.members[0].name == "ns1"
    assert seed.members[0].raft == "10.0.0.1:7300"
    assert seed.members[0].api == "https://10.0.0.1:7380"
    assert seed.members[0].site == "fra"


def test_example_file(tmp_path):
    path = tmp_path / "cluster.toml"  # beside the original, a demo may have left its secret
    path.write_text((ROOT / "cluster.toml").read_text())
    configs = [load(path, {}, name) for name in ("ns1", "ns2", "ns3")]
    assert [host_of(each.node.dns[0]) for each in configs] == ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    assert len({tuple(each.shared_hashes.items()) for each in configs}) == 1
    assert [each.warnings for each in configs] == [()] * 3
    assert len({each.data_dir for each in configs}) == 3


def test_service_and_push_target_without_zone():
    push = '[[push]]\ntype = "rfc2136"\nserver = "192.0.2.53"\nzones = ["example.com"]\n'
    config = accepted(SERVICE + push)
    assert config.node.name == "node1"
    assert config.node.raft == "127.0.0.1:7300"
    assert config.node.api == "http://127.0.0.1:7380"
    assert config.node.dns == ()
    assert config.services[0].zone == from_text("example.com")


def test_empty_file():
    assert accepted("").node.name == "node1"


def test_default_dns_address_is_loopback():
    assert accepted(MINIMAL.split("[dns]")[0]).node.dns == ("127.0.0.1:53",)


def test_service_is_in_longest_zone():
    inner = '[[zones]]\nname = "www.example.com"\nnameservers = ["ns1.example.com"]\n'
    assert accepted(MINIMAL + inner + SERVICE).services[0].zone == from_text("www.example.com")


@pytest.mark.parametrize(
    ("environ", "expected"),
    [
        ({"STATE_DIRECTORY": "/var/lib/private/q"}, "/var/lib/private/q/node1"),
        ({"XDG_STATE_HOME": "/users/a/state"}, "/users/a/state/quorumdns/node1"),
        ({"HOME": "/users/a"}, "/users/a/.local/state/quorumdns/node1"),
    ],
)
def test_default_data_directory(environ, expected, monkeypatch):
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    assert str(accepted("", environ).data_dir) == expected


def test_log_settings_from_environment():
    config = accepted('[log]\nlevel = "error"\n', {"QDNS_LOG_LEVEL": "debug", "QDNS_LOG_FORMAT": "json"})
    assert config.log.level == "debug"
    assert config.log.format == "json"


def test_shared_hash_ignores_local_settings():
    base = accepted(MINIMAL + SERVICE)
    same = accepted(
        "# a comment\n" + MINIMAL + SERVICE + '[log]\nlevel = "debug"\n[raft]\ndata_dir = "elsewhere"\n'
    )
    other = accepted(MINIMAL + SERVICE + "ttl = 6\n")
    assert base.shared_hashes == same.shared_hashes
    assert base.shared_hashes != other.shared_hashes


def test_name_servers_ignore_case():
    text = MINIMAL.replace("\n[dns]", '\nrecords = "@ NS NS1"\n[dns]')
    assert accepted(text).zones[0].settings.nameservers == (from_text("ns1.example.com"),)


@pytest.mark.parametrize("percent", [0, 20, 100])
def test_fail_open_is_the_share_of_endpoints_up(percent):
    (service,) = accepted(MINIMAL + SERVICE + f'fail_open = "{percent}%"\n').services
    assert service.fail_open.minimum == percent
    addresses = [f"192.0.2.{number}" for number in range(10)]
    with_endpoints = msgspec.structs.replace(service, endpoints=tuple(map(Endpoint, addresses)))
    for up in range(1, 10):
        facts = [
            EndpointFacts(key, verdict="up" if number < up else "down") for number, key in enumerate(addresses)
        ]
        assert (up * 10 < percent) == select(with_endpoints, facts).fail_open


@pytest.mark.parametrize("count", [0, 1, 3])
def test_fail_open_is_the_number_of_endpoints_up(count):
    (service,) = accepted(MINIMAL + f"[health]\nfail_open = {count}\n" + SERVICE).services
    addresses = [f"192.0.2.{number}" for number in range(10)]
    with_endpoints = msgspec.structs.replace(service, endpoints=tuple(map(Endpoint, addresses)))
    for up in range(10):
        facts = [
            EndpointFacts(key, verdict="up" if number < up else "down") for number, key in enumerate(addresses)
        ]
        assert (up < count) == select(with_endpoints, facts).fail_open


def test_relative_name_server():
    text = MINIMAL.replace('["ns1.example.com"]', '["ns1", "ns2.example.net"]\ncontact = "admin"')
    settings = accepted(text).zones[0].settings
    names = [from_text(name) for name in ("ns1.example.com", "ns2.example.net", "admin.example.com")]
    assert names == [*settings.nameservers, settings.contact]


def test_shared_hash_is_the_same_for_a_default_and_its_value():
    """Whether msgspec leaves out a value that equals its default depends on the version of Python."""
    config = accepted(MINIMAL + SERVICE)
    decoded = msgspec.msgpack.decode(msgspec.msgpack.encode(config.zones[0].settings.retry_s))
    settings = msgspec.structs.replace(config.zones[0].settings, retry_s=decoded)
    zones = (msgspec.structs.replace(config.zones[0], settings=settings),)
    assert config.shared_hashes == shared_hashes(dataclasses.replace(config, zones=zones))
