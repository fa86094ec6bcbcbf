"""A running node follows the TSIG keys of the cluster at once, after a reload and after a restart."""

import base64
from pathlib import Path

import dns.message
import dns.query
import dns.tsig
import pytest
import requests

from tests.support.process import Process

pytestmark = [pytest.mark.live, pytest.mark.safety]

FIRST, SECOND, OF_FILE = (base64.b64encode(letter * 32).decode() for letter in (b"a", b"b", b"c"))
CONFIG = """
[dns]
listen = ["127.0.0.1:{port}"]

[encryption]
secret = "file:encryption"
"""
KEY_IN_FILE = """
[[tsig]]
name   = "xfr"
secret = "file:tsig"
"""


def accepted_secrets(node: Process) -> set[str]:
    """Return the secrets with which the key xfr can sign a query."""
    accepted = set()
    for secret in (FIRST, SECOND, OF_FILE):
        query = dns.message.make_query("example.org.", "SOA")
        query.use_tsig(dns.tsig.Key("xfr.", secret))
        try:
            dns.query.udp(query, "127.0.0.1", timeout=10, port=node.port)
        except dns.tsig.PeerBadKey, dns.tsig.PeerBadSignature:
            continue
        accepted.add(secret)
    return accepted


def test_only_the_present_key_is_accepted(tmp_path: Path) -> None:
    node = Process(tmp_path, CONFIG, {"encryption": "0a" * 32, "tsig": OF_FILE})
    url = f"http://127.0.0.1:{node.api}/v1/tsig/xfr"
    with node:
        for secret in (FIRST, SECOND):
            requests.put(url, json={"secret": secret, "transfer": True}, timeout=30).raise_for_status()
            assert accepted_secrets(node) == {secret}
        node.reload(CONFIG + KEY_IN_FILE)
        assert accepted_secrets(node) == {OF_FILE}
        node.reload(CONFIG)
        assert accepted_secrets(node) == {SECOND}
    with node:
        assert accepted_secrets(node) == {SECOND}
        requests.delete(url, timeout=30).raise_for_status()
        assert accepted_secrets(node) == set()
