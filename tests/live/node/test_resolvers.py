"""A real node asks the resolvers of its configuration."""

from pathlib import Path

import pytest
import requests

from tests.support.ports import free_ports
from tests.support.process import Process

pytestmark = pytest.mark.live


def config(resolver_port: int) -> str:
    return f'[dns]\nlisten = ["127.0.0.1:{{port}}"]\n[checks]\nresolvers = "127.0.0.1:{resolver_port}"\n'


def test_reload_changes_the_resolvers(tmp_path: Path) -> None:
    def warning_for(label: str) -> str:
        url = f"http://127.0.0.1:{node.api}/v1/services/{label}.example.org"
        body = {"healthcheck": "none", "endpoints": ["lb.example.net"]}
        return requests.put(url, json=body, timeout=60).headers["Qdns-Warning"]

    first, second = free_ports(2)
    with Process(tmp_path, config(first)) as node:
        assert f"127.0.0.1:{first}" in warning_for("a")
        node.reload(config(second))
        assert node.wait_for("config.reloaded")["keys"] == ["checks.resolvers"]
        assert not node.events("config.restart_needed")
        assert f"127.0.0.1:{second}" in warning_for("b")
