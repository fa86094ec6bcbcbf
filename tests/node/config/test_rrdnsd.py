"""Configuration files of rrdnsd (JSON)."""

import asyncio
import contextlib
import json
from pathlib import Path
from unittest import mock

import pytest
import tomli

from node.cluster.cluster_tables import token_key
from node.config.errors import ConfigError, path_text
from node.config.origin import dump_with_origin
from node.config.parse import read
from node.config.reader import load, loads
from node.config.rrdnsd_convert import convert
from node.health.check import Check
from node.probe.endpoint_probe import config_of
from node.push.clients import create_client
from node.push.delivery import DeliveryOptions, deliver
from node.push.desired_rrsets import DesiredRRset, ZonePlan
from node.push.providers.dynu import Dynu
from node.push.settings import PusherSettings
from tests.support.push.memory_target import WWW, A, addresses, replaced_or_raise
from tests.support.push.providers import FakeDynu
from tests.support.secrets import CLUSTER_SECRET

SEED = Path(__file__).parent / "data" / "rrdnsd.json"
SERVICE = json.loads(SEED.read_text())["services"][0]


@pytest.fixture
def write_with(tmp_path):
    """Write the example with some keys changed. None removes a key."""

    def write(**keys):
        data = json.loads(SEED.read_text()) | keys
        path = tmp_path / "rrdnsd.json"
        path.write_text(json.dumps({key: value for key, value in data.items() if value is not None}, indent=2))
        return path

    return write


def errors_in(path, environ=None):
    with pytest.raises(ConfigError) as caught:
        load(path, environ or {})
    return [each for each in caught.value.diagnostics if each.level == "error"]


def test_documented_example():
    config = load(None, {"CONF": str(SEED), "LOCAL_NODE": "127.0.0.1:3334"})
    assert config.node.name == "n2"
    assert config.node.raft == "127.0.0.1:4334"
    assert config.node.api == "http://127.0.0.1:3334"
    assert config.node.api_listen == "127.0.0.1:3334"
    assert config.node.dns == ()
    assert f"[main] config overridden by envvar CONF: {SEED}" in config.notes
    assert config.is_rrdnsd


def test_local_node_of_file():
    config = load(SEED, {})
    assert config.node.name == "n1"
    assert config.node_source == "file"


def test_nodes_on_one_machine_have_own_data_directories():
    environ = {"STATE_DIRECTORY": "/state"}
    directories = {load(SEED, environ | {"LOCAL_NODE": f"127.0.0.1:333{n}"}).data_dir for n in (3, 4, 5)}
    assert len(directories) == 3


def test_defaults_of_rrdnsd():
    (service,) = load(SEED, {}).services
    assert service.rise == 1
    assert service.fall == 1
    assert service.fail_open.minimum == 0
    assert config_of(service, node_count=3).period_s == pytest.approx(1.0, abs=0.002)
    assert service.timeout_ms == 500
    assert service.check == Check(kind="http", port=8778, follow_redirects=False, expect_status=((200, 399),))
    assert service.ttl == 5
    assert tuple(each.address for each in service.endpoints) == ("127.0.0.1", "127.0.0.2")


def test_resolvers_become_push_targets(write_with):
    config = load(write_with(update_resolvers=["127.0.0.1:5454", "[::1]:5454"], update_method="nsupdate"), {})
    assert [each.server for each in config.targets] == ["127.0.0.1:5454", "[::1]:5454"]
    assert {each.kind for each in config.targets} == {"rfc2136"}
    assert [len(each.zones) for each in config.targets] == [1, 1]


def test_no_resolver(write_with):
    assert load(write_with(update_resolvers=[]), {}).targets == ()


@pytest.mark.parametrize(
    ("credentials", "name", "algorithm"),
    [("k.example:c2VjcmV0", "k.example", "hmac-sha256"), ("hmac-sha512:k:c2VjcmV0", "k", "hmac-sha512")],
)
def test_credentials_become_tsig_key(write_with, credentials, name, algorithm):
    config = load(write_with(update_credentials=credentials), {})
    (key,) = config.tsig
    assert key.name == name
    assert key.algorithm == algorithm
    assert key.secret.read({}) == b"c2VjcmV0"
    assert config.targets[0].tsig == name
    origins = dump_with_origin(config, {})
    assert "c2VjcmV0" not in repr((config, origins))


@pytest.mark.parametrize("is_converted", [False, True])
def test_dynu(write_with, tmp_path, is_converted):
    fake = FakeDynu()
    fake.header = ("API-Key", "key:with-a-colon")
    service = SERVICE | {"fqdn": "www.example.org", "zone": "example.org"}
    path = write_with(update_method="dynu", update_credentials="key:with-a-colon", services=[service])
    if is_converted:
        converted = convert(read(path))
        assert "with-a-colon" not in converted.text
        (tmp_path / "update-credentials").touch(0o600)
        (tmp_path / "update-credentials").write_bytes(converted.credentials)
        path = tmp_path / "cluster.toml"
        path.write_text(converted.text)
    config = load(path, {"LOCAL_NODE": "127.0.0.1:3333"})
    assert "with-a-colon" not in repr((config, dump_with_origin(config, {})))
    assert is_converted or any("update_resolvers has no effect" in each.message for each in config.warnings)
    (target,) = config.targets
    plan = ZonePlan(target.zones[0], (DesiredRRset(WWW, A, 5, addresses("192.0.2.1"), addresses("192.0.2.1")),))
    settings = PusherSettings(tokens={token_key(target): config.push_tokens[target.name].read_text({})})

    async def always_current():
        pass

    async def push():
        with contextlib.closing(create_client(target, settings)) as client:
            replaced_or_raise(await deliver(client, plan, DeliveryOptions(plan=1), always_current))

    with fake.running() as url, mock.patch.object(Dynu, "url", url):
        asyncio.run(push())
    assert list(fake.rrsets["www.example.org", "A"][1]) == ["192.0.2.1"]


@pytest.mark.parametrize(
    "keys",
    [
        {"update_method": "nsupdate", "update_credentials": None},
        {"update_method": "dynu", "update_credentials": "key", "update_resolvers": None},
        {"update_method": "dynu", "update_credentials": "key", "update_resolvers": [], "services": []},
        {"nodes": ["127.0.0.1:3333"]},
        {"nodes": ["[::1]:3333"], "local_node": "[::1]:3333"},
        {"nodes_protocol": "https"},
        {"probe_interval_ms": None, "services": [SERVICE | {"probe_interval_ms": 5000}]},
        {"enable_fail_open": False, "api": {"enabled": True}},
        *({"loglevel": level} for level in ("trace", "debug", "info", "warn", "error", "off")),
        {"services": [SERVICE | {"ipaddrs": ["127.0.0.1", "::1"]}]},
        {"services": [SERVICE | {"ipaddrs": ["127.0.0.1"]}], "enable_fail_open": True},
        {"services": [SERVICE, SERVICE | {"fqdn": "WWW.rrdnsd.test.", "zone": "rrdnsd.test."}]},
        *(
            {"services": [SERVICE | {"healthcheck": url}]}
            for url in ("http://{}", "https://{}/health?full=1", "http://{}:80/{id}", "tcp://{}:5432")
        ),
    ],
    ids=str,
)
def test_documented_values(write_with, keys):
    path = write_with(**keys)
    config = load(path, {})
    assert len(keys.get("services", [SERVICE])) == len(config.services)
    assert convert(read(path))


def test_errors_do_not_show_credentials(write_with):
    path = write_with(update_credentials="hunter2")
    with pytest.raises(ConfigError) as caught:
        load(path, {})
    assert "TSIG key" in caught.value.render()
    assert "hunter2" not in caught.value.render()


def test_interval_too_short_for_turns_is_reported(write_with):
    config = load(write_with(probe_interval_ms=200), {})
    assert config.services[0].interval_ms == 100
    assert any("each of 3 nodes probes only every 300 ms" in warning.message for warning in config.warnings)


def test_optional_keys(write_with):
    service = SERVICE | {"probe_interval_ms": 5000}
    config = load(
        write_with(services=[service], enable_fail_open=True, loglevel="warn", api={"enabled": False}), {}
    )
    assert config.services[0].interval_ms == 5000 // 3
    assert config.services[0].fail_open.minimum == 50
    assert config.log.level == "warning"
    assert any("the API stays on" in each.message for each in config.warnings)


def test_warning_for_https(write_with):
    config = load(write_with(nodes_protocol="https"), {})
    assert config.node.api == "https://127.0.0.1:3333"
    assert any("use a TLS proxy or set [api] tls" in each.message for each in config.warnings)


def test_comment_keys_are_ignored(write_with):
    assert load(write_with(_x={"y": [1]}, api={"_z": 5}), {})


@pytest.mark.parametrize(
    ("keys", "path", "fragment"),
    [
        ({"conf_version": 2}, "conf_version", "2 is not allowed here"),
        ({"conf_version": None}, "conf_version", 'missing required key "conf_version"'),
        ({"nodse": []}, "nodse", 'unknown key "nodse"'),
        ({"update_method": "gandi"}, "update_method", '"gandi" is not allowed here'),
        ({"nodes": ["127.0.0.1:3333", "127.0.0.1:3333"]}, "nodes[1]", "another node"),
        ({"services": [SERVICE, SERVICE | {"fqdn": "RRDNSD.test."}]}, "services[1].fqdn", "another service"),
        ({"services": [SERVICE | {"zone": "other.test"}]}, "services[0].zone", "not inside the zone"),
        ({"services": [SERVICE | {"ipaddrs": ["::1", "::0001"]}]}, "services[0].ipaddrs[1]", "already"),
        ({"update_method": "dynu"}, "update_credentials", "must be the API key"),
        ({"nodes": ["127.0.0.1"]}, "nodes[0]", "has no port"),
        ({"nodes": ["127.0.0.1:65000"]}, "nodes", "must be at most 65535"),
        ({"nodes": ["10.0.0.1:3333"], "local_node": "10.0.0.1:3333"}, "nodes[0]", "secret is required"),
        ({"update_resolvers": ["ns.example"]}, "update_resolvers[0]", "is not an address"),
        ({"local_node": "127.0.0.1:1"}, "", "which does not match a node in this file"),
        ({"probe_interval_ms": 1}, "probe_interval_ms", "must be at least 100"),
        ({"update_credentials": ".:c2VjcmV0"}, "update_credentials", "a key needs a name"),
    ],
)
def test_errors_have_json_path(write_with, keys, path, fragment):
    error = errors_in(write_with(**keys))[0]
    assert path_text(error.path) == path, error
    assert fragment in error.message, error
    assert not path or error.line


def test_host_name_becomes_an_endpoint(write_with):
    service = SERVICE | {"ipaddrs": ["127.0.0.1", "LB.example.net."]}
    config = load(write_with(services=[service]), {"LOCAL_NODE": "127.0.0.1:3334"})
    assert [endpoint.key for endpoint in config.services[0].endpoints] == ["127.0.0.1", "lb.example.net"]


def test_error_after_conversion_has_position(write_with):
    service = SERVICE | {"ipaddrs": ["127.0.0.1", "127.0.0.300"]}
    path = write_with(services=[service])
    line = next(n for n, each in enumerate(path.read_text().split("\n"), 1) if "127.0.0.300" in each)
    (error,) = errors_in(path)
    assert error.line == line
    assert error.path == ("services", 0, "ipaddrs", 1)


@pytest.mark.parametrize(
    "text", ["", "[]", "{", '{"a": NaN}', '{"a" 1}', "[" * 100_000, '{"conf_version": ' + "9" * 5000 + "}"]
)
def test_invalid_json(tmp_path, text):
    path = tmp_path / "r.json"
    path.write_text(text)
    assert errors_in(path)


# --- converting -----------------------------------------------------------------------------------


def test_converted_file_is_equivalent():
    converted = convert(read(SEED))
    reloaded = loads(converted.text, {}, "n1")
    direct = load(SEED, {})
    assert direct.nodes == reloaded.nodes
    assert direct.services == reloaded.services
    assert direct.targets == reloaded.targets
    assert direct.service_defaults == reloaded.service_defaults
    assert direct.shared_hashes == reloaded.shared_hashes
    assert converted.local_node == "127.0.0.1:3333"
    assert "# comment: three nodes, one service\n" in converted.text


def test_converted_credentials_are_in_a_separate_file(write_with):
    converted = convert(read(write_with(update_credentials="k:c2VjcmV0")), "keys/push")
    assert converted.credentials == b"c2VjcmV0"
    assert "c2VjcmV0" not in converted.text + repr(converted)
    assert tomli.loads(converted.text)["tsig"][0]["secret"] == "file:keys/push"


def test_converted_file_refers_to_required_secrets(write_with):
    nodes = ["10.0.0.1:3333", "10.0.0.2:3333", "10.0.0.3:3333"]
    converted = convert(read(write_with(nodes=nodes, local_node="10.0.0.2:3333")))
    assert converted.to_provide == ("QDNS_RAFT_SECRET", "QDNS_ADMIN_TOKEN")
    environ = dict.fromkeys(converted.to_provide, CLUSTER_SECRET) | {"LOCAL_NODE": converted.local_node}
    assert loads(converted.text, environ).node.name == "n2"


def test_comment_cannot_inject_settings(write_with):
    converted = convert(read(write_with(_x="a\n[log]\rlevel = 1\x00\x7f")))
    assert tomli.loads(converted.text)["log"]["level"] == "info"


def test_invalid_json_is_not_converted(write_with):
    with pytest.raises(ConfigError, match="no port"):
        convert(read(write_with(update_resolvers=["127.0.0.1:5454"], nodes=["127.0.0.1"])))
    with pytest.raises(ConfigError, match="is not an address"):
        convert(read(write_with(update_resolvers=["x"])))
