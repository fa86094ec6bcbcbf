"""TSIG keys in the form that dnspython needs."""

import base64

import dns.message
import dns.name
import dns.rcode
import dns.tsig

from node.dns.tsig import SharedKey


def dnspython_key(key_: SharedKey) -> dns.tsig.Key:
    algorithm = dns.name.from_wire(key_.algorithm, 0)[0]
    return dns.tsig.Key(dns.name.from_wire(key_.name, 0)[0], base64.b64encode(key_.secret).decode(), algorithm)
