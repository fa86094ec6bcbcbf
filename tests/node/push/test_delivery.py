"""One delivery to a server that refuses, hides or changes records."""

from unittest.mock import AsyncMock

import pytest

from node.push.delivery import READINGS_MAX, DeliveryOptions, deliver
from node.push.desired_rrsets import DesiredRRset, ZonePlan
from node.push.errors import PushError
from node.zone.name import Name, from_text
from tests.node.push.memory_target import (
    WWW,
    ZONE,
    A,
    MemoryClient,
    MemoryServer,
    addresses,
    rrset,
    run_virtually,
)

ADDRESS = addresses("192.0.2.1")


@pytest.fixture(name="client")
def _client() -> MemoryClient:
    return MemoryServer().client_for("ns1")


def push(client: MemoryClient, *names: Name, rdatas: tuple[bytes, ...] = ADDRESS) -> dict[Name, str]:
    """Deliver A records; return the error code of each name that failed."""
    plan = ZonePlan(ZONE, tuple(DesiredRRset(name, A, 60, rdatas) for name in names))
    result = run_virtually(deliver(client, plan, DeliveryOptions(1), check_current=AsyncMock()))
    return {name: error.code for (name, _), error in result.failed.items()}


def test_refused_name_fails_alone(client: MemoryClient) -> None:
    mail = from_text("mail", ZONE)
    client.server.refused = {mail}
    assert push(client, mail, WWW) == {mail: "refused"}
    assert client.server.rdatas(WWW) == ADDRESS


def test_attempts_after_conflicts_are_limited(client: MemoryClient) -> None:
    client.replace = AsyncMock(side_effect=PushError("conflict", "conflict", "somebody was faster"))
    assert list(push(client, WWW)) == [WWW]
    assert client.replace.await_count == READINGS_MAX


@pytest.mark.parametrize(
    ("code", "rdatas", "failed"),
    [("type", ADDRESS, {WWW: "type"}), ("type", (), {}), ("refused", (), {WWW: "refused"})],
)
def test_unreadable_rrset_fails_unless_an_unknown_type_is_removed(
    client: MemoryClient, code: str, rdatas: tuple[bytes, ...], failed: dict[Name, str]
) -> None:
    client.read = AsyncMock(return_value={(WWW, A): PushError("permanent", code, "no", scope="records")})
    assert push(client, WWW, rdatas=rdatas) == failed


@pytest.mark.parametrize(("type_", "code"), [("NS", "delegated"), ("DNAME", "dname")])
def test_hidden_name_is_not_written(client: MemoryClient, type_: str, code: str) -> None:
    cut, hidden = rrset("sub", type_, "example.net."), from_text("www.sub", ZONE)
    client.read = AsyncMock(return_value={(cut.name, cut.type): cut})
    assert push(client, hidden) == {hidden: code}
    assert client.server.updates == []
