"""The binary zone files of Technitium DNS Server 13 to 15, as its backups have them.

A file has the zone's settings, history and private keys, then the records. No section states its length, so
none can be skipped. Records are in wire format without compression. Other numbers are little-endian, and each
text is preceded by a length byte.
"""

from collections.abc import Container
from pathlib import Path

import dns.exception
import dns.wire

from node.migrate.sources.source import SECONDARY, Loss, Skipped, SourceZone, SourceZoneBuilder
from node.zone.files.zone_file_entries import DISABLED
from node.zone.rrset import NS, SOA, rdata_to_text, type_to_text

HEAD = b"DZ\4"
_PRIMARY = 1
_OTHER_KINDS = {
    2: SECONDARY,
    3: "stub zone",
    4: "forwarder zone",
    5: "forwarder zone",
    6: "catalog zone",
    7: "catalog zone",
}
_ANAME = 65280
_OWN_TYPES = {65281: "FWD", 65282: "APP", 65357: "ALIAS"}
_RESTRICTED = "the old server restricts queries, but anyone can query the cluster"
_EXPIRING = "expiring records would become permanent"
_COMPUTED = "Technitium apps and forwarders are not supported"
_TYPED_ALIAS = "Technitium's ALIAS type is not converted: replace it with ANAME or plain records"
_DENY, _ALLOW = 0, 1
_TIME_BYTES = 8
_CURVE_KEY_PARTS = {13: 3, 14: 3, 15: 1, 16: 1}
"""The number of parts of a private key, by DNSSEC algorithm. All other algorithms are RSA."""
_RSA_KEY_PARTS = 8


def read_technitium(path: Path, content: bytes) -> SourceZone | Skipped:
    """Read a file that starts with ``HEAD``; ``path`` stands for the zone if the file is damaged."""
    try:
        return _ZoneReader(path, content).read()
    except (dns.exception.DNSException, ValueError):
        return Skipped(
            path.stem, "it is damaged or not from Technitium 13 to 15; export the zone, or transfer it"
        )


class _ZoneReader:
    """Reads one file. All methods raise ``DNSException`` or ``ValueError`` for other formats."""

    def __init__(self, path: Path, content: bytes) -> None:
        self._wire = dns.wire.Parser(content, len(HEAD))
        self._place = str(path)
        self._zone = SourceZoneBuilder("")

    def read(self) -> SourceZone | Skipped:
        self._version((12, 13, 14))
        name, kind = self._text() or ".", self._number()
        self._skip(_TIME_BYTES)
        if self._number():
            return Skipped(name, "it is disabled", is_error=False)
        if kind in _OTHER_KINDS:
            return Skipped(name, _OTHER_KINDS[kind], is_error=False)
        self._zone.name = name
        self._read_settings()
        for _ in range(self._number()):
            self._skip_key()
        for _ in range(self._number(4)):
            self._add_record()
        if kind != _PRIMARY or self._wire.remaining():
            raise ValueError("unknown format")
        return self._zone.build()

    def _read_settings(self) -> None:
        """Note the settings that are not imported."""
        catalog, has_own_access = self._text(), self._number()
        self._skip(2)
        is_public = self._access() == _ALLOW
        if catalog and not has_own_access:
            self._add_loss(_RESTRICTED, f"the catalog {catalog} decides who may query")
        elif not is_public:
            self._add_loss(_RESTRICTED, "Query Access")
        if self._access() != _DENY:
            self._zone.notes.append(
                "the old server allows zone transfers: see [dns] allow_transfer and [settings] also_notify"
            )
        for _ in range(self._number()):  # TSIG keys for transfers
            self._text()
        for _ in range(self._number(4)):  # history for IXFR
            self._record()
            if self._number():
                self._skip(2 + _TIME_BYTES)
        self._skip(1)
        for _ in range(self._number()):  # receivers of NOTIFY
            self._skip_address()
        if self._access() != _DENY:
            self._zone.notes.append("the old server allows dynamic updates: add a TSIG key with a grant")
        for _ in range(self._number(4)):  # TSIG keys for updates, with names and types
            self._text()
            for _ in range(self._number()):
                self._text()
                self._skip(2 * self._number())

    def _access(self) -> int:
        """Return who has access, and skip the list of networks."""
        access = self._number()
        for _ in range(self._number()):
            self._skip(1)
            self._skip_address()
            self._skip(1)
        return access

    def _skip_address(self) -> None:
        self._skip(4 if self._version((1, 2)) == 1 else 16)

    def _skip_key(self) -> None:
        self._skip(2)
        times, algorithm = self._version((1, 2)), self._number()
        self._skip(5 + times * _TIME_BYTES + (0 if algorithm in _CURVE_KEY_PARTS else 4))
        for _ in range(_CURVE_KEY_PARTS.get(algorithm, _RSA_KEY_PARTS)):
            length = self._number()
            if length >= 0x80:  # as in DER, 0x82 means that the next two bytes have the length
                length = int.from_bytes(self._wire.get_bytes(length - 0x80))
            self._skip(length)

    def _add_loss(self, kind: str, detail: str) -> None:
        self._zone.losses.append(Loss(kind, self._place, detail))

    def _add_record(self) -> None:
        """Add the next record and its glue."""
        type_, record = self._record()
        self._version((9,))
        self._version((2,))
        prefix = DISABLED if self._number() else ""
        comment = " ".join(self._text().split())
        self._skip(_TIME_BYTES)
        if self._number(4) and not prefix:
            self._add_loss(_EXPIRING, record)
        if type_ not in _OWN_TYPES:
            note = f" ; {comment}" if comment else ""
            self._zone.add(f"{prefix}{record}{note}", self._place)
        elif prefix:
            self._zone.notes.append("disabled records of Technitium's own types are left out")
        else:
            self._add_loss(_TYPED_ALIAS if _OWN_TYPES[type_] == "ALIAS" else _COMPUTED, record)
        # Some types have further data with its own version; 0 means that there is none.
        if not self._version((0, 2 if type_ == SOA else 1)):
            return
        if type_ == NS:
            for _ in range(self._number()):
                self._zone.add(f"{prefix}{self._record()[1]}", self._place)
        else:
            self._skip(1 if type_ == SOA else 2)  # scheme of the serial, or automatic hints of SVCB and HTTPS

    def _record(self) -> tuple[int, str]:
        """Return type and text of the next record."""
        name = self._wire.get_name()
        type_, _, ttl = self._wire.get_struct("!HHI")
        rdata = self._wire.get_counted_bytes(2)
        if type_ == _ANAME:
            return type_, f"{name} {ttl} IN ALIAS {dns.wire.Parser(rdata).get_name()}"
        if type_ in _OWN_TYPES:
            return type_, f"{name} {_OWN_TYPES[type_]}"
        return type_, f"{name} {ttl} IN {type_to_text(type_)} {rdata_to_text(type_, rdata)}"

    def _version(self, supported: Container[int]) -> int:
        version = self._number()
        if version not in supported:
            raise ValueError("unknown version")
        return version

    def _number(self, size: int = 1) -> int:
        return int.from_bytes(self._wire.get_bytes(size), "little")

    def _text(self) -> str:
        return self._wire.get_counted_bytes().decode(errors="replace")

    def _skip(self, size: int) -> None:
        self._wire.get_bytes(size)
