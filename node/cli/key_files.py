"""Reads the files of keys that commands get, such as TSIG keys in the format of BIND."""

from pathlib import Path

import dns.exception
import dns.name
import dns.tsig

from node.cli.bind_syntax import parse
from node.cli.errors import Failure, os_reason, usage
from node.util.windows_text import decode_text

_KEY_BYTES_MAX = 1024 * 1024


def read_key_file(path: Path) -> str:
    """Read the file of --key, which may be a pipe. Raises ``Failure``."""
    try:
        with path.open("rb") as opened:
            return decode_text(opened.read(_KEY_BYTES_MAX))
    except OSError as error:
        raise usage(f"cannot read {path}: {os_reason(error)}") from None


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
    except Failure, LookupError, StopIteration, TypeError, ValueError, dns.exception.DNSException:
        hint = f"tsig-keygen NAME > {path}"
        raise usage(
            f'{path} is not a TSIG key: key "NAME" {{ algorithm hmac-sha256; secret "..."; }};', hint
        ) from None
    if algorithm not in dns.tsig.mac_sizes:
        raise usage(f"the key in {path} has an unknown algorithm", f"tsig-keygen NAME > {path}")
    return tsig_key
