"""Which file is read, which node is chosen, and the origin of settings."""

import pytest

from node.config.errors import ConfigError
from node.config.nodes import UnknownNode, choose
from node.config.origin import dump_with_origin
from node.config.parse import find
from node.config.reader import load
from node.util.addresses import is_assigned
from tests.node.config.helpers import MINIMAL, accepted
from tests.support.secrets import CLUSTER_SECRET

NODES = "".join(f'[[nodes]]\nname = "ns{n}"\nraft = "127.0.0.{n}:7300"\n' for n in (1, 2, 3))


def test_order_of_config_files(tmp_path):
    default = tmp_path / "cluster.toml"
    default.write_text("")
    path, note = find("a.toml", {"CONF": "b.toml"}, [default])
    assert str(path) == "a.toml"
    assert note == ""
    path, note = find(None, {"CONF": "b.toml"}, [default])
    assert str(path) == "b.toml"
    assert note == "[main] config overridden by envvar CONF: b.toml"
    assert find(None, {}, [tmp_path / "no", default])[0] == default


def test_missing_file_error_lists_default_paths(tmp_path):
    with pytest.raises(ConfigError) as caught:
        find(None, {}, [tmp_path / "cluster.toml"])
    assert str(tmp_path) in caught.value.render()
    assert "qdns dev" in caught.value.render()


@pytest.mark.parametrize(
    ("content", "line", "column", "fragment"),
    [
        (b'[cluster]\nname = "\xff"\n', 2, 9, "0xff is not UTF-8"),
        (b"\xef\xbb\xbf[clutser]\r\n", 1, 1, "clutser"),
        (b"a = " + b"[" * 100_000, 1, 1, "too many nested levels"),
        (b"a = " + b"9" * 10_000, 1, 1, "invalid TOML"),
    ],
)
def test_invalid_toml(tmp_path, content, line, column, fragment):
    path = tmp_path / "cluster.toml"
    path.write_bytes(content)
    with pytest.raises(ConfigError) as caught:
        load(path, {})
    error = caught.value.diagnostics[0]
    assert error.line == line, error
    assert error.column == column, error
    assert fragment in error.message, error


@pytest.mark.parametrize("name", ["missing.toml", ".", "a\x00b"])
def test_unreadable_files(tmp_path, name):
    with pytest.raises(ConfigError, match="cannot read"):
        load(f"{tmp_path}/{name}", {})


def test_too_large_file(tmp_path, monkeypatch):
    monkeypatch.setattr("node.config.parse.FILE_BYTES_MAX", 10)
    (tmp_path / "a.toml").write_text("# 34567890123")
    with pytest.raises(ConfigError, match="is larger than"):
        load(tmp_path / "a.toml", {})


def test_error_in_zone_file(tmp_path):
    (tmp_path / "z").write_text("a A 192.0.2.1\nb A nothing\n")
    text = '[[zones]]\nname = "example.com"\nnameservers = ["ns1.example.com"]\nfile = "z"\n'
    with pytest.raises(ConfigError) as caught:
        accepted(text, base=tmp_path)
    error = caught.value.diagnostics[0]
    assert str(tmp_path / "z") == error.file
    assert error.line == 2
    assert "2 | b A nothing\n" in caught.value.render()


# --- which node -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("flag", "environ", "expected", "source"),
    [
        ("ns2", {"LOCAL_NODE": "ns1"}, "ns2", "flag"),
        (None, {"LOCAL_NODE": "ns3"}, "ns3", "environment"),
        (None, {"LOCAL_NODE": "127.0.0.2:7300"}, "ns2", "environment"),
        (None, {"LOCAL_NODE": "127.0.0.2:7380"}, "ns2", "environment"),
    ],
)
def test_node_from_flag_or_environment(flag, environ, expected, source):
    config = accepted(NODES, environ, flag)
    assert config.node.name == expected
    assert config.node_source == source


def test_node_from_environment_is_logged():
    assert accepted(NODES, {"LOCAL_NODE": "ns3"}).notes == (
        "[main] local_node overridden by envvar LOCAL_NODE: ns3",
    )


def test_node_from_own_address():
    nodes = accepted(NODES, {}, "ns1").nodes
    assert choose(nodes, None, {}, is_own=lambda address: address == "127.0.0.2")[0].name == "ns2"


@pytest.mark.parametrize("own", [set(), {"127.0.0.1", "127.0.0.3"}])
def test_ambiguous_own_addresses(own):
    nodes = accepted(NODES, {}, "ns1").nodes
    with pytest.raises(UnknownNode, match=r"ns1 .*ns3"):
        choose(nodes, None, {}, is_own=own.__contains__)


def test_config_check_on_other_machine(tmp_path):
    path = tmp_path / "cluster.toml"
    path.write_text(
        NODES.replace("127.0.0", "203.0.113") + '[cluster]\nsecret = "env:S"\n[api]\nlisten = "127.0.0.1:1"\n'
    )
    environ = {"S": CLUSTER_SECRET, "STATE_DIRECTORY": str(tmp_path)}
    config = load(path, environ, needs_node=False)
    assert config.node.name == "ns1"
    assert config.node_source == "unknown"
    assert [each.code for each in config.warnings] == ["no-own-address"]
    with pytest.raises(ConfigError, match="does not match a node in this file"):
        load(path, environ, "ns9", needs_node=False)


def test_unknown_node_suggestion():
    with pytest.raises(ConfigError) as caught:
        accepted(NODES, {"LOCAL_NODE": "ns22"})
    assert 'did you mean "ns2"?' in caught.value.render()


def test_is_assigned():
    assert is_assigned("127.0.0.1") is True
    assert is_assigned("203.0.113.77") is False


# --- where values came from -----------------------------------------------------------------------


def test_origin_of_settings(tmp_path):
    path = tmp_path / "cluster.toml"
    path.write_text(MINIMAL)
    environ = {"QDNS_LOG_LEVEL": "debug", "STATE_DIRECTORY": "/state"}
    origins = {each.path: each for each in dump_with_origin(load(path, environ), environ)}
    assert origins["log.level"].value == '"debug"'
    assert origins["log.level"].source == "environment"
    assert origins["log.level"].where == "QDNS_LOG_LEVEL"
    assert origins["dns.listen"].value == '["127.0.0.1:9000"]'
    assert origins["dns.listen"].source == "file"
    assert origins["dns.listen"].where == f"{path}:5"
    assert origins["health.interval"].value == '"2s"'
    assert origins["health.interval"].source == "default"
    assert origins["raft.data_dir"].value == '"/state/node1"'
    assert origins["node"].value == '"node1"'
    assert origins["node"].source == "default"
    assert origins["node"].where == "the only node"


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        ("https://hooks.example:8443/services/T0/hunter2", '"https://hooks.example:8443/..."'),
        ("file:/etc/quorumdns/secrets/hook", '"file:/etc/quorumdns/secrets/hook"'),
    ],
)
def test_path_of_webhook_url_is_hidden(tmp_path, written, shown):
    path = tmp_path / "cluster.toml"
    path.write_text(f'{MINIMAL}[[notify]]\nname = "hook"\ntype = "webhook"\nurl = "{written}"\n')
    config = load(path, {})
    assert [each.value for each in dump_with_origin(config, {}) if each.path == "notify[0].url"] == [shown]


@pytest.mark.parametrize(("key", "target"), [("dns", "{}:53/example.com?type=TXT"), ("grpc", "{}:50051/shop")])
def test_target_of_a_check_is_read_as_its_kind(tmp_path, key, target):
    path = tmp_path / "cluster.toml"
    service = '[[services]]\nfqdn = "www.example.com"\nendpoints = ["192.0.2.1"]\n'
    path.write_text(f'{MINIMAL}{service}healthcheck.{key} = "{target}"\n')
    shown = {row.path: row.value for row in dump_with_origin(load(path, {}), {})}
    assert shown[f"services[0].healthcheck.{key}"] == f'"{target}"'


def test_possible_secrets_are_hidden(tmp_path):
    path = tmp_path / "cluster.toml"
    check = """[services.healthcheck]
url = "https://{}:443/hunter2?token=hunter2"
headers = { Cookie = "hunter2", name = "hunter2" }
expect_body = "hunter2"
"""
    part = 'healthcheck = { parts = ["http://{}:80/?hunter2", "tcp://{}:5432"] }\n'
    service = '[[services]]\nfqdn = "NAME.example.com"\nendpoints = ["192.0.2.1"]\n'
    path.write_text(MINIMAL + service.replace("NAME", "a") + part + service.replace("NAME", "b") + check)
    rows = dump_with_origin(load(path, {}), {})
    shown = {each.path: each.value for each in rows}
    assert "hunter2" not in repr(rows)
    assert shown["services[1].healthcheck.url"] == '"https://{}:443/(hidden)"'
    assert shown["services[0].healthcheck.parts[0]"] == '"http://{}:80/(hidden)"'
    assert shown["services[0].endpoints[0]"] == '"192.0.2.1"'
