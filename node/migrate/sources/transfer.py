"""Zone transfers from running servers (RFC 5936)."""

from collections.abc import Iterator
from pathlib import Path

import dns.exception
import dns.name
import dns.query
import dns.rcode
import dns.rrset
import dns.tsig
import dns.xfr

from node.cli.errors import Failure, os_reason, usage
from node.migrate.sources.named_conf import parse
from node.migrate.sources.source import Found, Skipped, SourceOptions, SourceZone, read_key_file
from node.util.addresses import parse_endpoint
from node.zone.files.zone_file import RECORDS_MAX

MESSAGE_TIMEOUT_S = 10.0
TRANSFER_TIMEOUT_S = 600.0

Address = tuple[str, int]


def read_key(path: Path | None) -> dns.tsig.Key | None:
    """Read a TSIG key in the format of BIND, as for ``dig -k``. Raises ``Failure``."""
    return None if path is None else parse_key(read_key_file(path), path)


def parse_key(text: str, path: Path) -> dns.tsig.Key:
    """Return the first key clause in the text of a file. Raises ``Failure``."""
    try:
        key = next(statement for statement in parse(text, path) if statement.keyword == "key")
        values = {statement.keyword: statement.words[1] for statement in key.block}
        written = values.get("algorithm", "hmac-sha256").lower()
        algorithm = dns.tsig.HMAC_MD5 if written == "hmac-md5" else dns.name.from_text(written)
        tsig_key = dns.tsig.Key(key.value, values["secret"], algorithm)
    except (Failure, LookupError, StopIteration, TypeError, ValueError, dns.exception.DNSException):
        hint = f"tsig-keygen NAME > {path}"
        raise usage(
            f'{path} is not a TSIG key: key "NAME" {{ algorithm hmac-sha256; secret "..."; }};', hint
        ) from None
    if algorithm not in dns.tsig.mac_sizes:
        raise usage(f"the key in {path} has an unknown algorithm", f"tsig-keygen NAME > {path}")
    return tsig_key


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
