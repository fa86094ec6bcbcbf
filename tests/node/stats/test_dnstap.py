"""The connection to a receiver of dnstap that is slow, wrong or gone."""

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.stats import dnstap
from node.stats.dnstap import DnstapSender, control_frame, encode_frames
from node.stats.memory import RECORD, Ring

LONG_RECORD = RECORD.pack(60_000, 0, 1, 0, 0, 1, 0, 0, 0, 0, 4, bytes(4)) + b"q" * 60_000


class Scene:
    def __init__(self, listener: socket.socket) -> None:
        self._listener = listener
        self.ring = Ring(memoryview(bytearray(24)).cast("Q"), memoryview(bytearray(2**23)))
        self.sender = DnstapSender(listener.getsockname(), [self.ring], "ns1", "1")

    def accept(self, reply: bytes, now_s: float = 0.0) -> socket.socket:
        self.sender.proceed(now_s)
        receiver, _ = self._listener.accept()
        assert control_frame(dnstap.READY) == receiver.recv(100)
        receiver.sendall(reply)
        self.sender.proceed(now_s)
        return receiver


@pytest.fixture
def scene(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Scene]:
    monkeypatch.chdir(tmp_path)  # the path of a socket must be short
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("tap")
        listener.listen()
        scene = Scene(listener)
        yield scene
        scene.sender.close(0.01)


@pytest.mark.parametrize(
    ("reply", "error"),
    [
        (b"HTTP/1.1 400 Bad Request", "does not speak Frame Streams"),
        (control_frame(dnstap.ACCEPT).replace(b"Dnstap", b"Others"), "does not accept"),
        (b"", "no Frame Streams handshake"),
    ],
)
def test_wrong_receiver_is_reported(scene: Scene, reply: bytes, error: str) -> None:
    with scene.accept(reply):
        if not reply:
            scene.sender.proceed(dnstap.HANDSHAKE_S + 1)
        assert error in scene.sender.error


def test_records_wait_for_the_successor_of_a_stalled_receiver(scene: Scene) -> None:
    for _ in range(100):
        scene.ring.put(LONG_RECORD)
    with scene.accept(control_frame(dnstap.ACCEPT)):
        while scene.sender.proceed(0.0):
            pass
        waiting, _ = scene.ring.peek(2**23)
        assert waiting
    scene.sender.proceed(0.0)
    assert scene.sender.error
    expected = control_frame(dnstap.START) + encode_frames(waiting, b"ns1", b"1")
    with scene.accept(control_frame(dnstap.ACCEPT), dnstap.RETRY_S) as receiver:
        received = b""
        while len(received) < len(expected):
            scene.sender.proceed(dnstap.RETRY_S)
            received += receiver.recv(2**20)
        assert received == expected
        assert scene.sender.error == ""
        assert scene.ring.peek(2**23)[0] == []
