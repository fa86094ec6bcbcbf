"""Where IPv6 is switched off, a node that was not told to use it starts and is healthy."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.daemon.settings import DevSettings, dev_settings
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.sockets import SelfCheck
from tests.support.dns.zones import view, zones
from tests.support.netns import Lab, namespace_problem

pytestmark = pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}")


@pytest.fixture(name="machine", autouse=True)
def _machine(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Put the test on a machine whose loopback has no ::1."""
    monkeypatch.setattr("node.dns.sockets.PATIENCE_S", 30.0)
    lab = Lab(0)
    lab.start()
    try:
        with lab.entered():
            Path("/proc/sys/net/ipv6/conf/all/disable_ipv6").write_text("1")
            yield
    finally:
        lab.stop()


def test_dev_mode_leaves_it_out() -> None:
    """An address that nobody configured is left out, and the log says so."""
    plan = dev_settings(DevSettings(None, dns_port=9000))
    assert plan.config.node.dns == ("127.0.0.1:9000",)
    assert list(plan.config.notes) == ["this machine has no ::1: DNS is answered on 127.0.0.1 only"]


def test_the_wildcard_address_is_no_problem() -> None:
    """``[::]`` can be listened on, and nobody can ask there: the node is not restarted for it."""

    async def silent() -> tuple[str, ...]:
        server = DnsServer(DnsSettings(("0.0.0.0:0", "[::]:0")), lambda: view(zones({"example.": ""})))
        await server.start()
        check = SelfCheck(lambda: server.addresses, lambda: None)
        try:
            return await check.silent()
        finally:
            await check.close()
            await server.stop()

    assert asyncio.run(silent()) == ()


def test_a_configured_address_is_reported() -> None:
    """What the operator asked for is not left out silently, and a restart would not bring it."""

    async def silent_and_unassigned() -> tuple[tuple[str, ...], tuple[str, ...]]:
        server = DnsServer(DnsSettings(("127.0.0.1:9000", "[::1]:9000")), lambda: view(zones({"example.": ""})))
        await server.start()
        check = SelfCheck(lambda: server.addresses, lambda: None)
        try:
            return await check.silent(), check.unassigned
        finally:
            await check.close()
            await server.stop()

    assert asyncio.run(silent_and_unassigned()) == ((), ("[::1]:9000",))
