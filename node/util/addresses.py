"""IP addresses, networks, ports and API URLs: parse and format."""

import contextlib
import errno
import ipaddress
import re
import socket
from collections.abc import Iterable
from functools import lru_cache
from urllib.parse import urlsplit

API_PORT = 7380
IPV6_PREFIX_BITS = 64
"""Prefix length that identifies an IPv6 client, which can use any address of its network (RFC 6177)."""
NAT64 = ipaddress.ip_network("64:ff9b::/96")
"""IPv4 addresses in the form that a translator in the local network forwards (RFC 6052)."""
_BRACKETED = re.compile(r"\[([^\]]*)\](?::([0-9]{1,5}))?")
_PLAIN = re.compile(r"([^:\[\]]*)(?::([0-9]{1,5}))?")
_HOST_NAME = re.compile(
    r"(?=.{1,253}\.?$)([a-z0-9_][a-z0-9_-]{0,62}\.)*(?![0-9]+\.?$)[a-z0-9_][a-z0-9_-]{0,62}\.?"
)
"""The last label is not a number, so that a mistyped IP address is no name. Containers may have underscores."""


def parse_endpoint(text: str, default_port: int | None = None) -> tuple[str, int]:
    """Read ``192.0.2.1:53`` or ``[2001:db8::1]:53`` as canonical address and port.

    Raises ``ValueError`` with a sentence that shows how to write it.
    """
    match = _BRACKETED.fullmatch(text) or _PLAIN.fullmatch(text)
    if match is None and default_port is not None and _is_address(text):
        return write_address(ipaddress.ip_address(text)), default_port
    if match is None or not _is_address(match[1]):
        raise ValueError(f'{text!r} is not an address; write "192.0.2.1:53" or "[2001:db8::1]:53"')
    return write_address(ipaddress.ip_address(match[1])), _port(text, match, default_port)


def parse_node_address(text: str, default_port: int | None = None) -> str:
    """Read ``ns1.example.net:7300`` or an IP address with a port as canonical ``host:port``. Raises ``ValueError``."""
    match = _PLAIN.fullmatch(text)
    if match is not None and _HOST_NAME.fullmatch(match[1].lower()):
        return join(match[1].lower(), _port(text, match, default_port))
    if match is not None and not _is_address(match[1]):
        raise ValueError(
            f'{text!r} is not an address; write "ns1.example.net:7300", "192.0.2.1:7300" or "[2001:db8::1]:7300"'
        )
    host, port = parse_endpoint(text, default_port)
    if is_any(host):
        raise ValueError(
            f"{text!r} is not an address that other nodes can reach; use bind to listen on all addresses"
        )
    return join(host, port)


def _port(text: str, match: re.Match[str], default_port: int | None) -> int:
    if match[2] is None and default_port is None:
        raise ValueError(f"{text!r} has no port; write {join(match[1], 1234)!r} with the right number")
    port = int(match[2]) if match[2] is not None else default_port or 0
    if not 1 <= port <= 65_535:
        raise ValueError(f"{text!r}: a port is a number from 1 to 65535")
    return port


def parse_server(text: str, *, is_tls: bool = False) -> str:
    """Read the address of a name server, by default on port 53 or 853, as ``ip:port``. Raises ``ValueError``."""
    return join(*parse_endpoint(text, 853 if is_tls else 53))


def is_server(text: str) -> bool:
    """Return whether a text is the ``ip:port`` of one server."""
    try:
        address = ipaddress.ip_address(parse_endpoint(text)[0])
    except ValueError:
        return False
    return bool(int(address))


def join(host: str, port: int) -> str:
    """Write address and port, an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def host_of(endpoint: str) -> str:
    """Return the address of a canonical ``address:port`` text."""
    return endpoint.rpartition(":")[0].strip("[]")


def port_of(endpoint: str) -> int:
    """Return the port of a canonical ``address:port`` text."""
    return int(endpoint.rpartition(":")[2])


def node_hosts(name: str, raft_address: str, api_url: str) -> list[str]:
    """Return the hosts of a node, and its name; ``api_url`` may be empty."""
    hosts = [host_of(raft_address), host_of(api_url.partition("://")[2]) if api_url else "", name]
    return list(dict.fromkeys(host.removesuffix(".") for host in hosts if host))


def certified_hosts(name: str, role: str, raft_address: str, api_url: str) -> list[str]:
    """Return the hosts for the API certificate of a node.

    A replica chooses its name when it joins. That may be the name of a site, such as ``intranet``, so it is left out.
    """
    return node_hosts("" if role == "replica" else name, raft_address, api_url)


def parse_url(text: str) -> str:
    """Read ``https://pdns.example.net:8081/base`` as a URL without a final slash.

    Raises ``ValueError``, whose text does not have the URL: that of a webhook can be a secret.
    """
    wrong = 'this is not a URL; write "https://host.example.net:8081"'
    if not re.fullmatch(r"[!-~]+", text):  # ``urlsplit`` would normalize other characters in quadratic time
        raise ValueError(wrong)
    try:
        parts = urlsplit(text)
        host = parts.hostname
        _ = parts.port
    except ValueError:
        raise ValueError(wrong) from None
    if parts.username or parts.password or parts.query or parts.fragment:
        raise ValueError("the URL must not have a password, query or fragment")
    if parts.scheme not in ("http", "https") or not host:
        raise ValueError(wrong)
    return text.rstrip("/")


def is_loopback(host: str) -> bool:
    """Return whether an address, or the name ``localhost``, can be reached from this machine only."""
    return host == "localhost" or (_is_address(host) and read_plain(host).is_loopback)


def is_host_name(host: str) -> bool:
    """Return whether the host of an address is a name, not an IP address."""
    return not _is_address(host)


def is_any(host: str) -> bool:
    """Return whether the address stands for every address of the machine (``0.0.0.0`` or ``::``)."""
    return _is_address(host) and read_plain(host).is_unspecified


def _is_address(text: str) -> bool:
    try:
        return not getattr(ipaddress.ip_address(text), "scope_id", None)
    except ValueError:
        return False


Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Address = ipaddress.IPv4Address | ipaddress.IPv6Address


def read_plain(address: str | bytes) -> Address:
    """Parse an IP address from text or bytes. An IPv4-mapped IPv6 address counts as IPv4."""
    parsed = ipaddress.ip_address(address)
    if isinstance(parsed, ipaddress.IPv6Address) and parsed.ipv4_mapped is not None:
        return parsed.ipv4_mapped
    return parsed


def write_address(address: Address) -> str:
    """Write an address as RFC 5952 says. Python before 3.13 writes ``::ffff:192.0.2.1`` as ``::ffff:c000:201``."""
    if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
        return f"::ffff:{address.ipv4_mapped}"
    return str(address)


def is_in(address: str, networks: Iterable[Network]) -> bool:
    """Return whether an IP address lies in one of the networks."""
    parsed = read_plain(address)
    return any(parsed in network for network in networks)


def prefix_of(address: Address, ipv4_prefix: int, ipv6_prefix: int) -> bytes:
    """Return an address with all bits behind its prefix cleared."""
    prefix = ipv4_prefix if address.version == 4 else ipv6_prefix
    host_bits = address.max_prefixlen - prefix
    return (int(address) >> host_bits << host_bits).to_bytes(address.max_prefixlen // 8, "big")


CHARACTERS_MAX = 300
"""Maximum length of an API URL; a host name has 253 characters at most."""
_HOST = re.compile(r"[0-9A-Za-z._:-]{1,253}")
_SHOWN_CHARACTERS = 80


@lru_cache(maxsize=256)
def client_network(client: str) -> str:
    """Return the /64 network of an IPv6 address, and any other client as it is."""
    try:
        address = ipaddress.ip_address(client.partition("%")[0])
    except ValueError:
        return client  # a client of the Unix socket has no IP address
    if isinstance(address, ipaddress.IPv4Address):
        return client
    if address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    return str(ipaddress.ip_network((int(address), IPV6_PREFIX_BITS), strict=False))


def parse_api_url(text: str, default_scheme: str | None = "http") -> str:
    """Read ``http://10.0.0.1:7380``, and ``10.0.0.1:7380`` where there is a default scheme, as a URL without path.

    Raises ``ValueError`` with a sentence that shows how to write it.
    """
    wrong = f'{text[:_SHOWN_CHARACTERS]!r} is not an API address; write "http://10.0.0.1:7380"'
    given = text if "://" in text or default_scheme is None else f"{default_scheme}://{text}"
    if len(given) > CHARACTERS_MAX:
        raise ValueError(wrong)
    try:
        parts = urlsplit(given)
        host = parts.hostname
        port = parts.port
    except ValueError:
        raise ValueError(wrong) from None
    extra = parts.path.strip("/") or parts.query or parts.fragment or parts.username or parts.password
    if parts.scheme not in ("http", "https") or not host or not port or extra:
        raise ValueError(wrong)
    if not _HOST.fullmatch(host):
        raise ValueError(wrong)
    return f"{parts.scheme}://{join(host, port)}"


def socket_family(host: str) -> socket.AddressFamily:
    """Return ``AF_INET6`` for an IPv6 address, and ``AF_INET`` for an IPv4 address or a host name."""
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def is_assigned(address: str) -> bool:
    """Return whether this machine has an IP address now, or permits others with ``ip_nonlocal_bind``.

    An IPv6 address is not assigned during duplicate address detection.
    """
    family = socket_family(address)
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as trial:
            trial.bind((address, 0))
    except OSError as error:
        return error.errno not in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
    return True


_IPV6_ADDR_PREFERENCES = 72  # Linux (RFC 5014)
_IPV6_PREFER_SRC_PUBLIC = 2


def source_address(destination: str) -> str | None:
    """Return the address from which this machine can reach a host, None without a route. Nothing is sent.

    A lasting IPv6 address is preferred to a temporary one, which ends within days (RFC 8981).
    """
    try:
        family, kind, _, _, address = socket.getaddrinfo(destination, API_PORT, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind) as probe:
            with contextlib.suppress(OSError):  # IPv4 sockets and some systems do not have the option
                probe.setsockopt(socket.IPPROTO_IPV6, _IPV6_ADDR_PREFERENCES, _IPV6_PREFER_SRC_PUBLIC)
            probe.connect(address)
            return str(probe.getsockname()[0])
    except OSError:
        return None


_IP_FREEBIND = 15  # Linux, also for IPv6 sockets


def allow_unassigned(unbound: socket.socket) -> None:
    """Let a socket bind an address that the machine does not have yet.

    The socket receives packets as soon as the address is assigned.
    """
    with contextlib.suppress(OSError):
        unbound.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
