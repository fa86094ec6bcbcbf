"""The setting [api] dyndns_listen."""

import tomllib
from pathlib import Path

import pytest

from node.config.errors import ConfigError
from node.config.machine import LocalMachine, for_machine
from node.config.reader import loads
from node.daemon.node_listeners import configured_listeners


def test_port_of_the_api_is_refused() -> None:
    with pytest.raises(ConfigError) as raised:
        loads('[api]\ndyndns_listen = "{address}:7380"', {})
    assert "the API also listens on 127.0.0.1:7380" in raised.value.render()


def test_port_counts_as_one_of_a_node_and_should_have_tls() -> None:
    config = loads('[api]\ndyndns_listen = "0.0.0.0:8245"', {})
    assert "0.0.0.0:8245" in configured_listeners(config)
    assert [warning.code for warning in config.warnings] == ["clear-text"]


@pytest.mark.parametrize(
    ("host", "expected"),
    [("192.0.2.1", "{address}"), ("{address}", "{address}"), ("[::]", "[::]"), ("127.0.0.1", "127.0.0.1")],
)
def test_joining_machine_listens_on_its_own_address(host: str, expected: str) -> None:
    machine = LocalMachine("ns2", "192.0.2.2:7300", 7380, None, "", Path("data"), has_runtime_directory=True)
    text = for_machine({"cluster": {}, "api": {"dyndns_listen": f"{host}:8245"}}, machine, 53, "voter", ())
    assert tomllib.loads(text)["api"]["dyndns_listen"] == f"{expected}:8245"


def test_machine_behind_nat_listens_on_its_bind_address() -> None:
    machine = LocalMachine(
        "ns2", "192.0.2.2:7300", 7380, "10.0.0.2", "", Path("data"), has_runtime_directory=True
    )
    text = for_machine({"cluster": {}, "api": {"dyndns_listen": "192.0.2.1:8245"}}, machine, 53, "voter", ())
    assert tomllib.loads(text)["api"]["dyndns_listen"] == "10.0.0.2:8245"
