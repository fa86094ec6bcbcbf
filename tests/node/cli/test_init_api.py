"""Certificates of the HTTP API that ``qdns init`` creates."""

import datetime as dt
import hashlib
import re
import ssl
from pathlib import Path

import pytest
from cryptography import x509

from node.certificates.issuing import create_ca, hosts_in, issue_server_certificate
from node.cli.machine.ca import CaDirectory
from node.config.reader import load
from raft.errors import RaftError, Refusal
from raft.identity import NodeIdentity
from raft.network.tls import FileCredentials, check_files
from raft.settings import TlsFiles
from tests.support.cli.init import THREE, certificate_end, files_of, print_of
from tests.support.cli.results import NOW_S, Qdns

API_1 = TlsFiles(Path("tls/ca.pem"), Path("tls/api/ns1.pem"), Path("tls/api/ns1.key"), None)
OWN = NodeIdentity("prod", "ns1", "voter")


@pytest.fixture(name="cluster")
def fixture_cluster(qdns: Qdns) -> Qdns:
    """A cluster of three machines in this directory."""
    assert qdns("init", "--cluster", "prod", *THREE).code == 0
    return qdns


def handshake(server: ssl.SSLContext, client: ssl.SSLContext, host: str | None = None) -> ssl.SSLObject:
    """Do a TLS handshake in memory; return the client's side."""
    to_client = ssl.MemoryBIO()
    to_server = ssl.MemoryBIO()
    dialling = client.wrap_bio(to_client, to_server, server_hostname=host)
    accepting = server.wrap_bio(to_server, to_client, server_side=True)
    for _ in range(6):
        for side in (dialling, accepting):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
    return dialling


def context_with(kind: int, files: TlsFiles) -> ssl.SSLContext:
    context = ssl.SSLContext(kind)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(files.certificate, files.key)
    return context


@pytest.mark.parametrize(
    ("host", "is_good"), [("192.0.2.1", True), ("ns1", True), ("192.0.2.2", False), ("ns2", False)]
)
def test_certificate_is_valid_for_own_node_only(cluster: Qdns, host: str, is_good: bool) -> None:
    del cluster
    client = ssl.create_default_context(cafile="tls/ca.pem")
    server = context_with(ssl.PROTOCOL_TLS_SERVER, API_1)
    if is_good:
        assert handshake(server, client, host).getpeercert()
        return
    with pytest.raises(ssl.SSLCertVerificationError, match="mismatch"):
        handshake(server, client, host)


def test_node_certificate_is_not_valid_for_api(cluster: Qdns) -> None:
    del cluster
    client = ssl.create_default_context(cafile="tls/ca.pem")
    client.hostname_checks_common_name = False  # as in qdns and browsers
    for host in ("192.0.2.1", "ns1"):
        with pytest.raises(ssl.SSLCertVerificationError, match="mismatch"):
            handshake(context_with(ssl.PROTOCOL_TLS_SERVER, files_of("ns1")), client, host)


def test_api_certificate_is_not_valid_between_nodes(cluster: Qdns) -> None:
    del cluster
    node = FileCredentials(files_of("ns2"), NodeIdentity("prod", "ns2", "voter"))
    with pytest.raises(ssl.SSLCertVerificationError, match="purpose"):
        handshake(node.accepting, context_with(ssl.PROTOCOL_TLS_CLIENT, API_1))
    session = handshake(context_with(ssl.PROTOCOL_TLS_SERVER, API_1), node.dialling)
    with pytest.raises(Refusal, match="names 0 nodes"):
        node.certified(session.getpeercert(binary_form=True) or b"")
    with pytest.raises(RaftError, match="names 0 nodes"):
        check_files(API_1, OWN)


def test_renew_keeps_hosts(cluster: Qdns) -> None:
    before = print_of("tls/api/ns1.pem")
    result = cluster("cert", "renew", "ns1", "--api-host", "ns1.example.org", "--api-host", "2001:db8::1")
    assert result.code == 0
    assert "tls/api/ns1.key for its API" in result.out
    assert cluster("cert", "renew", "ns1").code == 0
    assert print_of("tls/api/ns1.pem") != before
    assert set(hosts()) == {"192.0.2.1", "2001:db8::1", "ns1", "ns1.example.org"}
    assert len(list(Path("tls/api/old").iterdir())) == 4
    certificate_end("ns1")


def hosts(node: str = "ns1") -> tuple[str, ...]:
    """Return the hosts for which a node's API certificate is valid."""
    return hosts_in(x509.load_pem_x509_certificate(Path(f"tls/api/{node}.pem").read_bytes()))


def test_issue_needs_address_of_node(cluster: Qdns) -> None:
    result = cluster("cert", "issue", "ns4")
    assert result.code == 0
    assert "--api-host IP" in result.out
    assert not Path("tls/api/ns4.pem").exists()
    assert cluster("cert", "renew", "ns4", "--api-host", "192.0.2.4").code == 0
    assert hosts("ns4") == ("192.0.2.4", "ns4")
    text = Path("cluster.toml").read_text()
    Path("cluster.toml").write_text(text + '\n[[nodes]]\nname = "ns5"\nraft = "192.0.2.5:7300"\n')
    assert cluster("cert", "issue", "ns5").code == 0
    assert hosts("ns5") == ("192.0.2.5", "ns5")


@pytest.mark.parametrize(
    "words",
    [
        ("renew", "ns1", "--api-host", ""),
        ("renew", "ns1", "--api-host", "a b"),
        ("renew", "ns1", "--api-host", "*.example.org"),
        ("renew", "ns1", "--api-host", "x" * 300),
        ("revoke", "ns1", "--api-host", "a"),
    ],
)
def test_invalid_hosts(cluster: Qdns, words: tuple[str, ...]) -> None:
    before = print_of("tls/ns1.pem")
    assert cluster("cert", *words).code == 2
    assert print_of("tls/ns1.pem") == before


def test_certificates_of_other_ca_are_not_replaced(cluster: Qdns) -> None:
    foreign = create_ca("elsewhere").certificate
    Path("tls/api/ns1.pem").write_bytes(foreign)
    result = cluster("cert", "renew", "ns1")
    assert result.code == 0
    assert Path("tls/api/ns1.pem").read_bytes() == foreign
    text = Path("cluster.toml").read_text()
    Path("cluster.toml").write_text(text.replace('ca = "tls/ca.pem" }', 'ca = "tls/other.pem" }'))
    before = print_of("tls/api/ns2.pem")
    assert cluster("cert", "renew", "ns2").code == 0
    assert print_of("tls/api/ns2.pem") == before
    result = cluster("cert", "renew", "ns2", "--api-host", "a")
    assert result.code == 2
    assert "needs [api] tls with certificates of this CA" in result.err


def test_old_ca_is_kept_while_api_certificate_needs_it(cluster: Qdns) -> None:
    assert cluster("cert", "new-ca").code == 0
    old_files = {name: Path(f"tls/api/ns1.{name}").read_bytes() for name in ("pem", "key")}
    for node in ("ns1", "ns2", "ns3"):
        assert cluster("cert", "renew", node).code == 0
    renewed = {name: Path(f"tls/api/ns1.{name}").read_bytes() for name in old_files}
    for name, data in old_files.items():
        Path(f"tls/api/ns1.{name}").write_bytes(data)
    result = cluster("cert", "drop-old-ca")
    assert result.code == 7
    assert "still in use: ns1" in result.err
    for name, data in renewed.items():
        Path(f"tls/api/ns1.{name}").write_bytes(data)
    assert cluster("cert", "drop-old-ca").code == 0


def test_nodes_on_loopback_have_https_and_a_token(qdns: Qdns) -> None:
    result = qdns("init", "--node", "ns1=127.0.0.1")
    api = load("cluster.toml", {}, "ns1").api
    assert api.tls.cert.exists()
    assert [token.name for token in api.tokens] == ["admin-token"]
    assert "https://127.0.0.1:7380/setup#" in result.out


@pytest.mark.parametrize(
    ("days", "message"),
    [(9, "API certificate of ns1 expires in 8 days"), (-9, "API certificate of ns1 expired on")],
)
def test_config_check_warns_before_expiry(cluster: Qdns, days: int, message: str) -> None:
    authority = CaDirectory(load("cluster.toml", {}, "ns1"), None)._pair()
    day = dt.datetime.now(dt.UTC) - (dt.timedelta(days=20) if days < 0 else dt.timedelta())
    pair = issue_server_certificate(
        authority, "ns1", ("192.0.2.1",), days=11 if days < 0 else days, now=lambda: day
    )
    API_1.certificate.write_bytes(pair.certificate)
    API_1.key.write_bytes(pair.key)
    result = cluster("config", "check", "--node", "ns1")
    assert result.code == 0
    assert message in result.err
    assert "qdns cert renew ns1" in result.err


def test_files_have_only_hash_of_setup_link(qdns: Qdns) -> None:
    output = qdns("init", "--cluster", "prod", *THREE).out
    (code,) = re.findall(r"https://192.0.2.1:7380/setup#(\w{32}_\d+)\n", output)
    assert int(code.partition("_")[2]) == NOW_S + 7 * 86_400
    assert hashlib.sha256(code.encode()).hexdigest() == load("cluster.toml", {}, "ns1").api.setup_sha256
    assert not any(code in path.read_text() for path in Path().rglob("*") if path.is_file())
