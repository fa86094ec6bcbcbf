"""OpenSSL without memory. A process of its own runs each case, because the limit applies to all threads."""

import ssl
import subprocess
import sys

import pytest

from raft.network.tls import SecretCredentials
from raft.network.tls_session import TlsSession
from tests.support.documents import ROOT

PROGRAM = """
import resource, sys
from raft.network.tls import SecretCredentials
from raft.network.tls_session import TlsSession

credentials = SecretCredentials(bytes(32))
client, server = TlsSession(credentials, is_dialling=True), TlsSession(credentials, is_dialling=False)
client.feed(b"")
for _ in range(2):
    server.feed(client.take_output())
    client.feed(server.take_output())
plaintext = bytes(250_000)
records = client.encrypt(plaintext)
action = {"feed": lambda: server.feed(records), "encrypt": lambda: server.encrypt(plaintext)}[sys.argv[1]]

# Python keeps room for small objects, such as an exception. Only the large blocks of malloc are used up.
small_objects = [str(number) for number in range(20_000)]
blocks = [None] * 100_000
former = resource.getrlimit(resource.RLIMIT_DATA)
del small_objects[::2]
resource.setrlimit(resource.RLIMIT_DATA, (1, former[1]))
try:
    for number in range(len(blocks)):
        blocks[number] = bytes(8_000)
except MemoryError:
    pass
try:
    action()
except Exception as error:
    resource.setrlimit(resource.RLIMIT_DATA, former)
    print(type(error).__name__, "from", type(error.__cause__).__name__)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux applies RLIMIT_DATA to all allocations")
@pytest.mark.parametrize("method", ["feed", "encrypt"])
def test_refused_allocation_raises_memory_error(method: str) -> None:
    words = [sys.executable, "-c", PROGRAM, method]
    done = subprocess.run(words, check=False, capture_output=True, text=True, cwd=ROOT, timeout=60)
    assert done.stdout == "MemoryError from SSLError\n", done.stderr


def test_invalid_bytes_are_no_lack_of_memory() -> None:
    with pytest.raises(ssl.SSLError):
        TlsSession(SecretCredentials(bytes(32)), is_dialling=False).feed(b"GET / HTTP/1.1\r\n\r\n")
