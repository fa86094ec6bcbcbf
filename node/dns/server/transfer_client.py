"""Transfers a zone from a primary: IXFR (RFC 1995) or AXFR (RFC 5936), with TSIG, over TCP or TLS (RFC 9103)."""

import asyncio
import os
import ssl
from collections.abc import Iterator, Mapping

from node.dns.query import IN
from node.dns.tsig import SharedKey
from node.state.apply.quotas import Excess, zone_size
from node.state.apply.zone_import import IMPORT_RRSETS_MAX
from node.state.memory import NO_LIMIT, MemoryUse, data_bytes, zone_bytes
from node.state.model.command_types import Change, DeleteRRset, PutRRset
from node.state.model.quota_types import DEFAULTS
from node.util.addresses import host_of, port_of
from node.zone.name import Name, format_name, is_within
from node.zone.rdata_text import dnspython_name
from node.zone.rrset import (
    GENERATED_TYPES,
    RRSIG,
    SOA,
    TTL_MAX,
    RRset,
    lowercase_names,
    make_rrset,
    type_to_text,
)
from node.zone.serial import is_newer
from node.zone.zone import Zone, serial_of

CONNECT_S = 5.0
MESSAGE_S = 30.0
TRANSFER_S = 1_800.0
"""Maximum time for a whole transfer, like ``max-transfer-time-in`` of BIND."""
UNSIGNED_MESSAGES_MAX = 99
_SHORT_BYTES = 1024
"""Longer messages are read in a thread."""


class TransferFailed(Exception):
    """The zone could not be transferred; the message says why."""


class Unreachable(TransferFailed):
    """The primary did not start to answer in time."""


class BadTransferResponse(TransferFailed):
    """The primary answered with an error, or with records that do not fit. AXFR may work where IXFR does not."""


class IncomingTransfer:
    """The records of one transfer so far. Unless ``is_forced``, it ends at once if the serial is not newer.

    ``limits`` is the zone's quota: the transfer ends as soon as it is too large for that, or for ``memory``.
    """

    def __init__(
        self,
        zone: Zone,
        key: SharedKey | None,
        *,
        is_whole: bool,
        is_forced: bool = False,
        limits: Mapping[str, int] = DEFAULTS["zone"],
        memory: MemoryUse = NO_LIMIT,
    ) -> None:
        import dns.message  # noqa: PLC0415 - few nodes need its memory
        import dns.rrset  # noqa: PLC0415
        import dns.tsig  # noqa: PLC0415

        self.zone = zone
        self.serial = zone.serial
        """The serial of the primary."""
        self.is_done = self.has_version = False
        self._is_whole = is_whole
        self._is_forced = is_forced
        self._is_deleting = False
        self._reached = zone.serial
        """The serial that the differences have led to."""
        self._records = self._unsigned = 0
        self._limits = limits
        self._present = zone_size(zone)
        self._memory = memory
        self._present_bytes = zone_bytes(zone)
        self._received = {"records": 0, "bytes": 0}
        self._rrsets: dict[tuple[Name, int], tuple[int, dict[bytes, bytes]]] = {}
        """TTL and records of each RRset that the transfer touched; the keys of records ignore case."""
        self._previous: dns.message.Message | None = None
        self.query = dns.message.make_query(dnspython_name(zone.name), "AXFR" if is_whole else "IXFR", flags=0)
        if not is_whole:
            soa = dns.rrset.from_text(dnspython_name(zone.name), 0, "IN", "SOA", f". . {zone.serial} 0 0 0 0")
            self.query.authority.append(soa)
        if key is not None:
            self.query.use_tsig(
                dns.tsig.Key(dnspython_name(key.name), key.secret, dnspython_name(key.algorithm))
            )

    def read(self, packet: bytes) -> None:
        """Add the next message. Raises ``TransferFailed``."""
        import dns.message  # noqa: PLC0415 - few nodes need its memory

        query = self.query
        previous = self._previous
        try:
            response = self._previous = dns.message.from_wire(
                packet,
                query.keyring,
                query.mac,
                tsig_ctx=previous.tsig_ctx if previous else None,
                multi=True,
                one_rr_per_rrset=True,
            )
        except (dns.exception.DNSException, ValueError) as error:
            raise TransferFailed(f"its response is unusable: {error}") from None
        if response.id != query.id or response.rcode() != dns.rcode.NOERROR:
            fault = dns.rcode.to_text(response.rcode()) if response.rcode() else "with another ID"
            raise BadTransferResponse(f"it answers {fault}")
        if not response.answer:
            raise BadTransferResponse("it answers without records")
        for record in response.answer:
            if record.rdclass != IN or not record:
                raise BadTransferResponse(f"{record.name} has a record that is not of class IN")
            if not self.is_done:
                name = Name(record.name.to_digestable())
                self._add(RRset(name, int(record.rdtype), record.ttl, (record[0].to_wire(),)))
        # Messages in between need no signature: the next one covers them (RFC 8945 section 5.3.1).
        self._unsigned = 0 if query.keyring is None or response.had_tsig else self._unsigned + 1
        is_first_or_last = previous is None or self.is_done
        if self._unsigned > (0 if is_first_or_last else UNSIGNED_MESSAGES_MAX):
            raise TransferFailed("its response has no TSIG signature")

    def _add(self, record: RRset) -> None:
        self._records += 1
        if self._records > IMPORT_RRSETS_MAX:
            raise TransferFailed(f"the zone has more than {IMPORT_RRSETS_MAX} records")
        is_soa = (record.name, record.type) == (self.zone.name, SOA)
        if self._records == 1:
            if not is_soa:
                raise BadTransferResponse("the transfer does not start with the SOA record")
            self.serial = serial_of(record)
            self.has_version = self._is_forced or is_newer(self.serial, self.zone.serial)
            self.is_done = not self.has_version
            self._rrsets[record.name, SOA] = record.ttl, {b"": record.rdatas[0]}
        elif is_soa:
            self._handle_soa(serial_of(record))
        else:
            # A primary may answer IXFR with the whole zone. Then the second record is no SOA (RFC 1995 section 4).
            if self._records == 2:
                self._is_whole = True
            if is_within(record.name, self.zone.name):
                self._count(record)
                self._change(record)

    def _count(self, record: RRset) -> None:
        if record.type not in GENERATED_TYPES:
            self._received["records"] += 1
        self._received["bytes"] += len(record.name) + len(record.rdatas[0])
        # After ``BadTransferResponse`` the caller tries AXFR: the zone may be smaller than its differences.
        error = TransferFailed if self._is_whole else BadTransferResponse
        for limit, amount in self._received.items():
            if amount > self._limits[limit] and amount > self._present[limit]:
                raise error(Excess(self.zone.name, limit, amount, self._limits[limit]).detail)
        received_bytes = data_bytes(len(self._rrsets), self._received["records"], self._received["bytes"])
        if refusal := self._memory.refusal(received_bytes - self._present_bytes):
            raise error(refusal)

    def _handle_soa(self, serial: int) -> None:
        """Handle an SOA after the first: it ends the transfer, or starts the deleted or added records of a difference.

        An IXFR from serial 1 to 3 is: SOA 3; SOA 1, deleted, SOA 2, added; SOA 2, deleted, SOA 3, added; SOA 3.
        """
        if self._is_deleting:
            self._is_deleting = False
            self._reached = serial
        elif serial != (self.serial if self._is_whole else self._reached):
            raise BadTransferResponse(f"serial {serial} does not fit the records before it")
        elif serial == self.serial:
            self.is_done = True
        else:
            self._is_deleting = True

    def _change(self, record: RRset) -> None:
        place = (record.name, record.type)
        (rdata,) = record.rdatas
        if place not in self._rrsets:
            old = None if self._is_whole else self.zone.get(*place)
            if old:
                old_rdatas = {lowercase_names(old.type, old_rdata): old_rdata for old_rdata in old.rdatas}
                self._rrsets[place] = old.ttl, old_rdatas
            else:
                self._rrsets[place] = record.ttl, {}
        ttl, rdatas = self._rrsets[place]
        key = lowercase_names(record.type, rdata)
        if not self._is_deleting:
            rdatas[key] = rdata
            is_lowest = self._is_whole or record.type == RRSIG  # RFC 2181 section 5.2
            self._rrsets[place] = min(ttl, record.ttl) if is_lowest else record.ttl, rdatas
        elif rdatas.pop(key, None) is None:
            raise BadTransferResponse(
                f"it deletes a record of {format_name(record.name)} {type_to_text(record.type)} that is not there"
            )

    def iter_changes(self) -> Iterator[Change]:
        """Yield the changes that turn the zone into the primary's version. Call this only once.

        Deletions come first, because they may make way for a CNAME.
        """
        zone = self.zone
        rrsets = self._rrsets
        if not self.has_version:
            return
        if self._is_whole:
            for name, node in zone.nodes.items():
                for rrset in node.rrsets:
                    if (name, rrset.type) not in rrsets:
                        yield DeleteRRset(name, rrset.type)
        yield from (DeleteRRset(*place) for place, (_, rdatas) in rrsets.items() if not rdatas)
        while rrsets:  # freeing them all at once would stop other threads
            place, (ttl, rdatas) = rrsets.popitem()
            rrset = make_rrset(*place, ttl if ttl <= TTL_MAX else 0, list(rdatas.values()))
            if rdatas and rrset != zone.get(*place):
                yield PutRRset(rrset)


async def receive(
    transfer: IncomingTransfer, primary: str, tls: ssl.SSLContext | None, tls_name: str
) -> IncomingTransfer:
    """Run a transfer from ``ip:port`` to its end. Raises ``TransferFailed``."""
    writer = packet = None
    try:
        async with asyncio.timeout(CONNECT_S):
            reader, writer = await asyncio.open_connection(
                host_of(primary), port_of(primary), ssl=tls, server_hostname=tls_name or None
            )
        writer.write(transfer.query.to_wire(prepend_length=True))
        async with asyncio.timeout(TRANSFER_S):
            while not transfer.is_done:
                async with asyncio.timeout(MESSAGE_S):
                    packet = await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
                if len(packet) > _SHORT_BYTES:
                    await asyncio.to_thread(transfer.read, packet)
                else:
                    transfer.read(packet)
                    await asyncio.sleep(0)
    except TimeoutError:
        if packet:
            raise TransferFailed("timed out") from None
        raise Unreachable("timed out") from None
    except EOFError:
        raise BadTransferResponse("it closed the connection before the end") from None
    except ssl.SSLError as error:
        raise TransferFailed(f"TLS failed: {getattr(error, 'verify_message', None) or error.reason}") from None
    except OSError as error:
        raise TransferFailed(
            os.strerror(error.errno).lower() if error.errno else "the connection failed"
        ) from None
    finally:
        if writer is not None:
            writer.transport.abort()
    return transfer
