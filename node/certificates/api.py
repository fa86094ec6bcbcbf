"""The certificates of the API: the node's own, and a public one for browsers."""

import ssl
from collections.abc import Collection

from node.certificates.files import BadCertificate, CertificateFiles, read_certificates
from node.certificates.issuing import hosts_in
from node.certificates.server import HTTP, Certificate
from node.util.addresses import is_host_name
from node.util.faults import Fault, faults


class ApiCertificate(Certificate):
    """A certificate that knows its hosts. The constructor raises ``BadCertificate``."""

    def __init__(self, files: CertificateFiles, purpose: str) -> None:
        super().__init__(files, alpn=HTTP, purpose=purpose)
        self.hosts = _read_hosts(files)
        self.public: ApiCertificate | None = None
        """The certificate that browsers get in place of this one."""

    def find_public_host(self) -> str:
        """Return a name for which clients get the public certificate, or an empty text."""
        hosts = () if self.public is None else self.public.hosts
        names = (host for host in hosts if "*" not in host and is_host_name(host))
        return min((name for name in names if not _covers(self.hosts, name)), default="")

    def reload(self, files: CertificateFiles | None = None) -> bool:
        """Load the certificate and its hosts again; return False and keep the old ones if it is invalid."""
        try:
            hosts = _read_hosts(files or self.files)
        except BadCertificate:
            hosts = self.hosts  # the base class reports the file
        is_loaded = super().reload(files)
        if is_loaded:
            self.hosts = hosts
        return is_loaded


def choose_by_server_name(own: ApiCertificate, public: ApiCertificate) -> None:
    """Make ``own.context`` show the public certificate to clients that ask for it.

    A client does so by sending one of the certificate's names (RFC 6066 section 3). Other nodes and ``qdns`` trust
    only the cluster's CA, and they ask for a host of ``own`` or for no name at all. These hosts therefore take
    precedence: ``ns1.example.net`` keeps the node's certificate even if the public one covers ``*.example.net``.
    """

    def choose(connection: ssl.SSLObject, name: str | None, _context: ssl.SSLContext) -> None:
        is_public = name is not None and _covers(public.hosts, name) and not _covers(own.hosts, name)
        (public if is_public else own).present_to(connection)

    own.context.sni_callback = choose
    own.public = public


def report_unused(own: ApiCertificate, public: ApiCertificate) -> None:
    """Report a fault while no client can get the public certificate."""
    if public.hosts - own.hosts:
        faults.end("public_certificate_unused")
        return
    text = f"no client gets {public.files.cert}: it needs a name that is not in {own.files.cert}"
    faults.begin(Fault("public_certificate_unused", "warning", text))


def report_hidden_names(own: ApiCertificate, names: Collection[str]) -> None:
    """Report a fault while clients get the node's own certificate for one of the names of ``[api] acme``."""
    if hidden := ", ".join(name for name in names if _covers(own.hosts, name)):
        text = f"clients get {own.files.cert} for {hidden}, not the public certificate; use another name in [api] acme"
        faults.begin(Fault("public_certificate_unused", "warning", text))
    else:
        faults.end("public_certificate_unused")


def _read_hosts(files: CertificateFiles) -> frozenset[str]:
    return frozenset(host.lower() for host in hosts_in(read_certificates(files.cert)[0]))


def _covers(hosts: Collection[str], name: str) -> bool:
    """Return whether one of the hosts matches a name; a wildcard stands for one label (RFC 9525 section 6.3)."""
    name = name.lower().removesuffix(".")
    return name in hosts or f"*.{name.partition('.')[2]}" in hosts
