"""Zone transfers from running servers (RFC 5936)."""

from collections.abc import Iterator

import dns.exception
import dns.name
import dns.query
import dns.rcode
import dns.rrset
import dns.tsig
import dns.xfr

from node.cli.errors import os_reason
from node.cli.key_files import read_key
from node.migrate.sources.source import Found, Skipped, SourceOptions, SourceZone
from node.util.addresses import parse_endpoint
from node.zone.files.zone_file import RECORDS_MAX

MESSAGE_TIMEOUT_S = 10.0
TRANSFER_TIMEOUT_S = 600.0

Address = tuple[str, int]


def read_transfers(address: Address, options: SourceOptions) -> Found:
    """Transfer the wanted zones. Raises ``Failure`` for an invalid key."""
    key = read_key(options.key)
    for zone in options.zones:
        try:
            yield SourceZone(zone, transfer(address, zone, key))
        except (dns.exception.DNSException, OSError, EOFError, ValueError) as error:
            yield Skipped(zone, f"cannot be transferred: {transfer_error(error)}")


def transfer(address: Address, zone: str, key: dns.tsig.Key | None) -> str:
    """Return a zone as text. Raises the errors of ``iter_transfer``."""
    return "".join(f"{rrset.to_text()}\n" for rrset in iter_transfer(address, zone, key))


def iter_transfer(address: Address, zone: str, key: dns.tsig.Key | None) -> Iterator[dns.rrset.RRset]:
    """Transfer a zone. Raises ``DNSException``, ``OSError``, ``EOFError`` and ``ValueError``."""
    messages = dns.query.xfr(
        address[0],
        dns.name.from_text(zone),
        port=address[1],
        keyring=key,  # type: ignore[arg-type]  # the library takes a key, too
        relativize=False,
        timeout=MESSAGE_TIMEOUT_S,
        lifetime=TRANSFER_TIMEOUT_S,
    )
    records = 0
    for message in messages:
        yield from message.answer
        records += sum(map(len, message.answer))
        if records > RECORDS_MAX:
            raise ValueError(f"it has more than {RECORDS_MAX} records")


def transfer_error(error: Exception) -> str:
    """Return the reason of a failed transfer."""
    if isinstance(error, dns.xfr.TransferError):
        return f"the server answered {dns.rcode.to_text(error.rcode)}; allow this address or use --key"
    if isinstance(error, dns.exception.Timeout):
        return "timed out"
    if isinstance(error, OSError):
        return os_reason(error)
    return str(error) or type(error).__name__


def read_address(text: str) -> Address | None:
    """Return IP address and port of a server, None if it is no address."""
    try:
        return parse_endpoint(text, 53)
    except ValueError:
        return None
