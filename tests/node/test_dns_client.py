"""Plain queries and hostile responses, compared with dnspython."""

import asyncio
import contextlib
import struct
from pathlib import Path
from unittest.mock import AsyncMock

import dns.edns
import dns.message
import dns.resolver
import dns.rrset
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.dns_client import (
    BadResponse,
    LookupFailed,
    Sections,
    build_query,
    read_response,
    read_system_resolvers,
    resolve_addresses,
    resolve_parent_servers,
)
from node.zone.name import from_text
from node.zone.rrset import A

NAME = from_text("www.example.org")
FIRST_RECORD = 12 + len(NAME) + 4
FIELDS = struct.pack("!HHIH", A, 1, 60, 4) + bytes(4)


def pointer(offset: int) -> bytes:
    return (0xC000 | offset).to_bytes(2)


def read(records: bytes, count: int = 1) -> Sections:
    header = struct.pack("!6H", 0, 0x8400, 1, count, 0, 0)
    response = read_response(header + build_query(NAME, A)[12:] + records, NAME, A)
    assert response is not None
    return response.read_sections()


def test_query_with_any_bytes_and_client_subnet() -> None:
    name = from_text(r"\255\..example.org")
    query = dns.message.from_wire(build_query(name, 65, recursion=True, client="2001:db8::1"))
    assert query.question[0].name.to_wire() == name
    assert query.question[0].rdtype == 65
    assert query.flags == 0x0100
    assert list(query.options) == [dns.edns.ECSOption("2001:db8::1", 128)]


@pytest.mark.parametrize(
    ("type_", "text"),
    [
        ("CNAME", r"\255.example.org."),
        ("MX", "1 Mail.example.org."),
        ("SOA", "ns.example.org. me.ns.example.org. 1 2 3 4 5"),
        ("SRV", "1 2 3 sip.example.org."),
        ("NAPTR", '1 2 "s" "SIP+D2U" "" sip.example.org.'),
        ("TXT", '"a" "b"'),
    ],
)
def test_compressed_response_is_read_as_dnspython_wrote_it(type_: str, text: str) -> None:
    rrset = dns.rrset.from_text("WWW.example.org.", 60, "IN", type_, text)
    message = dns.message.make_response(dns.message.make_query("WWW.example.org.", type_))
    message.answer.append(rrset)
    message.use_edns(options=[dns.edns.ECSOption("192.0.2.0", 24, 20)])
    message.set_rcode(23)
    response = read_response(message.to_wire(), NAME, rrset.rdtype)
    assert response is not None
    assert response.read_sections() == Sections([(NAME, rrset.rdtype, 1, 60, rrset[0].to_wire())], [], 23, 20)


@pytest.mark.parametrize(
    ("record", "reason"),
    [
        (pointer(FIRST_RECORD) + FIELDS, "does not point backwards"),
        (b"\1a" + pointer(FIRST_RECORD) + FIELDS, "too long"),
        (b"\x40" + bytes(65) + FIELDS, "too long"),
        (pointer(12) + FIELDS[:-1], "ends within a record"),
        (pointer(12) + struct.pack("!HHIH", 5, 1, 60, 1) + pointer(12), "longer than its length field says"),
    ],
)
def test_damaged_record(record: bytes, reason: str) -> None:
    with pytest.raises(BadResponse, match=reason):
        read(record)


def test_largest_honest_response_is_read() -> None:
    assert len(read((pointer(12) + FIELDS) * 4000, 4000).answer) == 4000


def test_many_records_behind_a_chain_of_pointers_are_refused() -> None:
    """Following all of them would take 24 million steps."""
    start = FIRST_RECORD + 12
    chain = pointer(12) + b"".join(pointer(start + 2 * link) for link in range(8000))
    holder = pointer(12) + struct.pack("!HHIH", 10, 1, 60, len(chain)) + chain
    with pytest.raises(BadResponse, match="too many labels or pointers"):
        read(holder + (pointer(start + 16_000) + FIELDS) * 3000, 3001)


@given(st.sampled_from([1, 5, 6, 35, 41]), st.integers(0, 40), st.binary(max_size=60), st.integers(1, 3))
def test_any_bytes_raise_only_bad_response(type_: int, length: int, rest: bytes, count: int) -> None:
    with contextlib.suppress(BadResponse):
        assert len(read(pointer(12) + struct.pack("!HHIH", type_, 1, 0, length) + rest, count).answer) == count


@pytest.mark.parametrize(
    ("configured", "fails", "expected"),
    [
        ("127.0.0.53", True, "127.0.0.54"),
        ("127.0.0.53", False, "127.0.0.53"),
        ("192.0.2.53", True, "192.0.2.53"),
    ],
)
def test_proxy_of_systemd_resolved_is_used_only_if_its_stub_fails(
    monkeypatch: pytest.MonkeyPatch, configured: str, fails: bool, expected: str
) -> None:
    asked = []

    class Resolver:
        nameservers = [configured]  # noqa: RUF012
        timeout = 2.0

        async def resolve(self, name: object, type_: str, **_options: float) -> list[object]:
            if (str(name), type_) != ("org.", "SOA"):
                asked.append(self.nameservers[0])
            elif fails:
                raise dns.resolver.NoNameservers
            return []

    monkeypatch.setattr("node.dns_client._make_system_resolver", Resolver)
    monkeypatch.setattr("dns.asyncresolver.zone_for_name", AsyncMock())
    asyncio.run(resolve_parent_servers(NAME, 1))
    assert asked == [expected]


ODD_LINES = [
    b"nameserver 192.0.2.1,192.0.2.2",
    b"nameserver dns.example",
    b"nameserver",
    b"nameserver 192.0.2.1\x00",
    b"# ge\xe4ndert",
    b"search lan..",
    b"domain " + b"a" * 64,
    b"options timeout:0 timeout: ndots:x",
]


@pytest.fixture(name="resolv_conf")
def _resolv_conf(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "resolv.conf"
    monkeypatch.setattr("node.dns_client._RESOLV_CONF", str(path))
    return path


def find_used_resolver(monkeypatch: pytest.MonkeyPatch) -> dns.resolver.BaseResolver:
    """Return the resolver of a lookup, which sends nothing."""
    used = []

    async def resolve_name(resolver: dns.resolver.BaseResolver, _host: str) -> None:
        used.append(resolver)
        raise dns.resolver.NXDOMAIN

    monkeypatch.setattr("dns.asyncresolver.Resolver.resolve_name", resolve_name)
    asyncio.run(resolve_addresses("www.example.org"))
    return used[0]


@pytest.mark.parametrize("line", ODD_LINES)
def test_odd_line_of_resolv_conf_is_skipped(
    resolv_conf: Path, monkeypatch: pytest.MonkeyPatch, line: bytes
) -> None:
    resolv_conf.write_bytes(line + b"\nnameserver 192.0.2.53 # ours\n")
    assert read_system_resolvers(str(resolv_conf)) == [("192.0.2.53", 53)]
    assert find_used_resolver(monkeypatch).nameservers == ["192.0.2.53"]


@pytest.mark.parametrize(("text", "address"), [("127.1", "127.0.0.1"), ("fe80::1%lo", "fe80::1%lo")])
def test_resolver_address_is_read_as_in_the_c_library(resolv_conf: Path, text: str, address: str) -> None:
    resolv_conf.write_text(f"nameserver {text}\n")
    assert read_system_resolvers(str(resolv_conf)) == [(address, 53)]


@pytest.mark.parametrize(("written_s", "used_s"), [(0, 1), (4, 4)])
def test_timeout_of_resolv_conf_is_used(
    resolv_conf: Path, monkeypatch: pytest.MonkeyPatch, written_s: int, used_s: int
) -> None:
    resolv_conf.write_text(f"nameserver 192.0.2.53\noptions timeout:{written_s}\n")
    assert find_used_resolver(monkeypatch).timeout == used_s


def test_lookup_fails_without_a_name_server(resolv_conf: Path) -> None:
    resolv_conf.write_text("nameserver none\n")
    with pytest.raises(LookupFailed, match="no nameservers"):
        asyncio.run(resolve_addresses("www.example.org"))
