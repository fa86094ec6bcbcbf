"""The address from which this machine reaches a host."""

import errno
import socket
from unittest.mock import Mock

import pytest

from node.util.addresses import source_address


def test_system_without_address_preferences_finds_its_address(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        socket.socket, "setsockopt", Mock(side_effect=OSError(errno.ENOPROTOOPT, "no such option"))
    )
    assert source_address("127.0.0.1") == "127.0.0.1"
