"""Creates keys, the cluster's CA, and the certificates of nodes and their APIs. It does no I/O."""

import datetime as dt
import ipaddress
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, cast

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from raft.identity import NodeIdentity, Role
from raft.network.certificates import KeyPair, identity_uri, key_pem

AUTHORITY_DAYS: Final = 3650
NODE_DAYS: Final = 825
_BACKDATED: Final = dt.timedelta(hours=1)
"""Certificates are valid from a little earlier, because the nodes' clocks differ."""
_COMMON_NAME_LENGTH_MAX: Final = 64
_NO_HOST: Final = "node.invalid"
"""For certificates without a host name (RFC 6761 section 6.4). OpenSSL would take their common name as one."""


@dataclass(frozen=True, slots=True)
class Validity:
    """The period in which a certificate is valid."""

    begins: dt.datetime
    ends: dt.datetime

    @classmethod
    def starting(cls, now: dt.datetime, days: int) -> "Validity":
        """Return the period of a certificate that is issued now."""
        return cls(now - _BACKDATED, now + dt.timedelta(days=days))


def _now() -> dt.datetime:
    return dt.datetime.now(dt.UTC)


def create_key() -> ec.EllipticCurvePrivateKey:
    """Create the key of a CA, a node or a server (ECDSA P-256)."""
    return ec.generate_private_key(ec.SECP256R1())


def signing_request(key: ec.EllipticCurvePrivateKey, name: str, hosts: Sequence[str] = ()) -> bytes:
    """Return a certificate signing request in PEM (RFC 2986). Raises ``ValueError`` for an invalid host."""
    builder = x509.CertificateSigningRequestBuilder().subject_name(_name(name))
    if hosts:
        builder = builder.add_extension(x509.SubjectAlternativeName(map(_host, hosts)), critical=False)
    return builder.sign(key, SHA256()).public_bytes(serialization.Encoding.PEM)


def create_ca(cluster: str, *, days: int = AUTHORITY_DAYS, now: Callable[[], dt.datetime] = _now) -> KeyPair:
    """Create the CA of a new cluster. Its key can issue any certificate."""
    key = create_key()
    name = _name(f"{cluster} authority")
    builder = _begin(name, name, key.public_key(), Validity.starting(now(), days))
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    builder = builder.add_extension(_usage(signs=True), critical=True)
    return KeyPair(builder.sign(key, SHA256()).public_bytes(serialization.Encoding.PEM), key_pem(key))


def issue(
    authority: KeyPair,
    who: NodeIdentity,
    *,
    days: int = NODE_DAYS,
    now: Callable[[], dt.datetime] = _now,
) -> KeyPair:
    """Create a node's key and certificate. Raises ``ValueError`` if the CA's PEM cannot be read."""
    key = create_key()
    return KeyPair(certify_node(authority, who, key.public_key(), Validity.starting(now(), days)), key_pem(key))


def issue_server_certificate(
    authority: KeyPair,
    name: str,
    hosts: Sequence[str],
    *,
    role: Role | None = None,
    days: int = NODE_DAYS,
    now: Callable[[], dt.datetime] = _now,
) -> KeyPair:
    """Create key and certificate of a server with these host names and addresses. Raises ``ValueError``."""
    key = create_key()
    validity = Validity.starting(now(), days)
    return KeyPair(certify_server(authority, name, hosts, key.public_key(), validity, role), key_pem(key))


def certify_node(
    authority: KeyPair, who: NodeIdentity, key: CertificatePublicKeyTypes, validity: Validity
) -> bytes:
    """Return a node's certificate for its key, in PEM. Raises ``ValueError`` if the CA's PEM cannot be read."""
    usages = (ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH)
    uri = identity_uri(who)
    return _certify(authority, _name(who.node), [x509.UniformResourceIdentifier(uri)], usages, key, validity)


def certify_server(
    authority: KeyPair,
    name: str,
    hosts: Sequence[str],
    key: CertificatePublicKeyTypes,
    validity: Validity,
    role: Role | None,
) -> bytes:
    """Return a PEM certificate for a server with these host names and addresses.

    The certificate cannot be used between nodes, because it has no node URI and is not a client certificate.
    ``role`` becomes the organizational unit of the subject, which lets a client tell a voter from a replica
    that has claimed the same host. Raises ``ValueError`` if there is no host, or if one is not valid.
    """
    if not hosts:
        raise ValueError(f"no name or address of {name} is given")
    unit = [x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, role)] if role else []
    subject = x509.Name([*unit, *_name(name)])
    return _certify(authority, subject, [*map(_host, hosts)], (ExtendedKeyUsageOID.SERVER_AUTH,), key, validity)


def hosts_in(certificate: x509.Certificate | x509.CertificateSigningRequest) -> tuple[str, ...]:
    """Return the addresses and host names in a server's certificate or signing request."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound, ValueError:
        return ()
    addresses = names.get_values_for_type(x509.IPAddress)
    host_names = (name for name in names.get_values_for_type(x509.DNSName) if name != _NO_HOST)
    return (*map(str, addresses), *host_names)


def role_in(certificate: x509.Certificate) -> str:
    """Return the role in a server's certificate; empty if it has none."""
    units = certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATIONAL_UNIT_NAME)
    return str(units[0].value) if units else ""


def _host(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        return x509.DNSName(text)


def _certify(
    authority: KeyPair,
    subject: x509.Name,
    names: list[x509.GeneralName],
    usages: tuple[x509.ObjectIdentifier, ...],
    key: CertificatePublicKeyTypes,
    validity: Validity,
) -> bytes:
    issuer = x509.load_pem_x509_certificate(authority.certificate)
    issuer_key = cast(
        "ec.EllipticCurvePrivateKey", serialization.load_pem_private_key(authority.key, password=None)
    )
    builder = _begin(subject, issuer.subject, key, validity)
    if not any(isinstance(name, x509.DNSName) for name in names):
        names = [*names, x509.DNSName(_NO_HOST)]
    for extension, critical in (
        (x509.BasicConstraints(ca=False, path_length=None), True),
        (_usage(signs=False), True),
        (x509.SubjectAlternativeName(names), False),
        (x509.ExtendedKeyUsage(usages), False),
        (x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()), False),
    ):
        builder = builder.add_extension(extension, critical=critical)
    return builder.sign(issuer_key, SHA256()).public_bytes(serialization.Encoding.PEM)


def _begin(
    subject: x509.Name,
    issuer: x509.Name,
    key: CertificatePublicKeyTypes,
    validity: Validity,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(validity.begins)
        .not_valid_after(validity.ends)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text[:_COMMON_NAME_LENGTH_MAX])])


def _usage(*, signs: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs,
        key_cert_sign=signs,
        crl_sign=signs,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
