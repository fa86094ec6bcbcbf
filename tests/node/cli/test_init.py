"""``qdns init``: new clusters and certificates."""

import datetime as dt
import hashlib
import stat
import subprocess
from pathlib import Path

import pytest
from cryptography import x509

from node.certificates.issuing import create_ca, hosts_in, issue
from node.cli.machine.atomic_files import NewFile, write_new
from node.cli.machine.ca import CaDirectory
from node.config.reader import load
from node.state.machine import apply_entry
from node.state.model.command import Entry
from node.state.name_servers import default_name_servers, node_rrset
from node.state.state import State
from node.zone.name import from_text, to_text
from raft.identity import NodeIdentity
from raft.network.tls import check_files, read_revoked
from tests.support.cli.init import THREE, certificate_end, files_of, print_of
from tests.support.cli.results import Qdns

SECRETS = {
    "tls/ns1.key",
    "tls/ns2.key",
    "tls/ns3.key",
    "tls/api/ns1.key",
    "tls/api/ns2.key",
    "tls/api/ns3.key",
    "secrets/nodes",
    "secrets/encryption",
    "admin-token",
    "offline/ca.key",
}


def files_with_modes() -> dict[str, int]:
    return {str(path): stat.S_IMODE(path.stat().st_mode) for path in Path().rglob("*") if path.is_file()}


@pytest.fixture(name="cluster")
def fixture_cluster(qdns: Qdns) -> Qdns:
    """A cluster of three machines in this directory."""
    assert qdns("init", "--cluster", "prod", *THREE, "--zone", "example.com.").code == 0
    return qdns


def test_init(cluster: Qdns) -> None:
    for node in ("ns1", "ns2", "ns3"):
        result = cluster("config", "check", "--node", node)
        assert result.code == 0
        assert result.err == ""
        assert certificate_end(node) > dt.datetime.now(dt.UTC) + dt.timedelta(days=800)
    config = load("cluster.toml", {}, "ns3")
    assert config.cluster.name == "prod"
    assert [each.raft for each in config.nodes] == ["192.0.2.1:7300", "192.0.2.2:7400", "[2001:db8::3]:7300"]
    assert config.node.dns == ("[2001:db8::3]:53",)
    names = [to_text(name) for name in config.zones[0].settings.nameservers]
    assert names == ["ns1.example.com.", "ns2.example.com.", "ns3.example.com."]


def test_secrets_have_mode_0600(cluster: Qdns) -> None:
    del cluster
    modes = files_with_modes()
    assert {path for path, mode in modes.items() if mode == 0o600} == SECRETS
    assert set(modes.values()) == {0o600, 0o644}
    assert stat.S_IMODE(Path("offline").stat().st_mode) == 0o700


def test_commands_for_distribution(cluster: Qdns, tmp_path: Path) -> None:
    """Each machine gets its own key only."""
    (tmp_path / "other").mkdir()
    result = cluster("init", "--cluster", "prod", *THREE, "--out", "other/new folder")
    lines = [line.strip() for line in result.out.splitlines() if line.strip().startswith("tar ")]
    assert len(lines) == 3
    for number, line in enumerate(lines, 1):
        words = [word for word in line.split() if word.startswith("tls/ns")]
        assert words == [f"tls/ns{number}.pem", f"tls/ns{number}.key"]
        of_api = [word for word in line.split() if word.startswith("tls/api/")]
        assert of_api == [f"tls/api/ns{number}.pem", f"tls/api/ns{number}.key"]
        assert "offline" not in line
        packing = line.partition(" | ")[0]
        packed = subprocess.run(
            f"{packing} | tar -t", shell=True, check=True, capture_output=True, text=True
        ).stdout
        assert f"tls/ns{number}.key" in packed.splitlines()
        contents = subprocess.run(packing, shell=True, check=True, capture_output=True).stdout
        token = Path("other/new folder/admin-token").read_bytes().strip()
        assert token not in contents
        assert hashlib.sha256(token).hexdigest().encode() in contents
    assert "Store other/new folder/offline/ca.key offline" in result.out


def test_nothing_is_overwritten(cluster: Qdns) -> None:
    before = {path: Path(path).read_bytes() for path in files_with_modes()}
    result = cluster("init", "--cluster", "other", "--node", "ns9=192.0.2.9")
    assert result.code == 7
    assert "not be overwritten" in result.err
    assert "  cluster.toml" in result.err
    assert {path: Path(path).read_bytes() for path in files_with_modes()} == before


def test_no_files_are_left_after_an_error(tmp_path: Path) -> None:
    (tmp_path / "b").write_text("a file where a folder is needed")
    with pytest.raises(Exception, match="cannot write"):
        write_new({tmp_path / "a": NewFile(b"1"), tmp_path / "b" / "c": NewFile(b"2")})
    assert [path.name for path in tmp_path.iterdir()] == ["b"]


@pytest.mark.parametrize("count", [1, 3])
def test_local_nodes_share_a_secret(qdns: Qdns, count: int) -> None:
    nodes = [word for n in range(1, count + 1) for word in ("--node", f"n{n}=127.0.0.{n}")]
    result = qdns("init", "--cluster", "prod", *nodes)
    assert result.code == 0
    assert "qdns cluster up" in result.out
    config = load("cluster.toml", {}, "n1")
    assert Path.cwd() / "data/n1" == config.data_dir
    assert config.node.dns == ("127.0.0.1:9000",)
    assert config.warnings == ()
    assert {path.name for path in Path("secrets").iterdir()} == {"nodes", "encryption"}
    assert config.cluster.secret is not None
    certificate_end("n1")


def test_nodes_with_host_names(qdns: Qdns) -> None:
    nodes = ("--node", "ns1=A.example.net.", "--node", "ns2=b.example.net:7400", "--node", "ns3=192.0.2.3")
    assert qdns("init", "--cluster", "prod", *nodes, "--zone", "example.com").code == 0
    config = load("cluster.toml", {}, "ns1")
    assert [node.raft for node in config.nodes] == [
        "a.example.net.:7300",
        "b.example.net:7400",
        "192.0.2.3:7300",
    ]
    assert config.node.api == "https://a.example.net:7380"
    assert config.warnings == ()
    assert '["a.example.net", "b.example.net", "ns3.example.com"]' in Path("cluster.toml").read_text()
    assert hosts_in(x509.load_pem_x509_certificate(Path("tls/api/ns1.pem").read_bytes())) == (
        "a.example.net",
        "ns1",
    )
    assert qdns("config", "check", "--node", "ns2").code == 0


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("--zone", "example.com"), "--zone needs --node"),
        (("--node", "ns1=192.0.2.1", "--dns-port", "5353"), "cannot be combined with --node"),
        (("--address", "192.0.2.77"), "behind NAT, add --bind"),
        (("--address", "127.0.0.1", "--name", "a b"), "not a valid node name"),
        (("--address", "192.0.2.77", "--bind", "eth0"), "not an IP address"),
    ],
)
def test_wrong_options_for_this_machine(qdns: Qdns, words: tuple[str, ...], message: str) -> None:
    result = qdns("init", "--out", "node", *words)
    assert result.code == 2
    assert message in result.err
    assert files_with_modes() == {}


def test_dns_addresses_are_printed_before_the_start(qdns: Qdns, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.cli.commands.init.more_dns_addresses", lambda *_: ["11.0.0.1:53"])
    result = qdns("init", "--out", ".", "--name", "ns1", "--address", "127.0.0.9", "--no-start")
    assert "listens for DNS on 127.0.0.9:53, 11.0.0.1:53;" in result.out


def test_first_node_behind_nat(qdns: Qdns) -> None:
    words = (
        "init",
        "--out",
        ".",
        "--name",
        "ns1",
        "--address",
        "192.0.2.77",
        "--bind",
        "127.0.0.9",
        "--no-start",
    )
    assert qdns(*words).code == 0
    node = load("cluster.toml", {}).node
    assert node.raft == "192.0.2.77:7300"
    assert node.api == "https://192.0.2.77:7380"
    assert node.bind == "127.0.0.9:7300"
    assert node.api_listen == "127.0.0.9:7380"
    assert node.dns == ("127.0.0.9:53",)
    check = qdns("config", "check")
    assert check.code == 0
    assert check.err == ""
    files = files_with_modes()
    again = qdns(*words)
    assert again.code == 7
    assert "already has a node" in again.err
    assert files_with_modes() == files


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("--node", "ns1"), 'example: "ns1=192.0.2.1"'),
        (("--node", "ns1=192.0.2.256"), "is not an address"),
        (
            ("--node", "ns1=ns1.example.com", "--zone", "example.com"),
            "needs the IP address of its name server ns1",
        ),
        (("--node", "ns1=ns1", "--zone", "example.com"), "needs the IP address of its name server ns1"),
        (("--node", "ns1=0.0.0.0"), "not an address that other nodes can reach"),
        (("--node", "ns/1=192.0.2.1"), "is not a valid name"),
        (("--node", "a=192.0.2.1", "--node", "a=192.0.2.2"), "two nodes have the name a"),
        (("--node", "a=127.0.0.1:1", "--node", "b=127.0.0.1:2"), "a and b have the same address 127.0.0.1"),
        (("--node", "a=127.0.0.1", "--node", "b=192.0.2.2"), "a has a loopback address"),
        (("--node", "a=192.0.2.1", "--cluster", "../x"), "is not a valid name"),
        (("--node", "a=192.0.2.1", "--zone", "exa mple..com"), "exa mple..com"),
    ],
)
def test_invalid_options(qdns: Qdns, words: tuple[str, ...], message: str) -> None:
    result = qdns("init", *words, *(() if "--cluster" in words else ("--cluster", "prod")))
    assert result.code in (2, 3)
    assert message in result.err
    assert files_with_modes() == {}


def test_issue(cluster: Qdns) -> None:
    result = cluster("cert", "issue", "ns4")
    assert result.code == 0
    assert "qdns node create ns4" in result.out
    certificate_end("ns4")
    assert cluster("cert", "issue", "ns4").code == 7


def test_role_in_certificate(cluster: Qdns) -> None:
    steps = cluster("cert", "issue", "edge", "--replica").out
    for text in ('with role = "replica"', "qdns node replica-secret FILE", "--replica"):
        assert text in steps
    for _ in range(2):
        check_files(files_of("edge"), NodeIdentity("prod", "edge", "replica"))
        assert cluster("cert", "renew", "edge").code == 0
    text = Path("cluster.toml").read_text()
    role = '[[nodes]]\nname = "far"\nraft = "192.0.2.8:7300"\nrole = "replica"\n'
    Path("cluster.toml").write_text(text + role)
    assert cluster("cert", "issue", "far").code == 0
    assert cluster("config", "check", "--node", "far").code == 0


def test_renew(cluster: Qdns) -> None:
    before = [print_of("tls/ns1.pem")]
    for _ in range(2):
        assert cluster("cert", "renew", "ns1").code == 0
        certificate_end("ns1")
        before.append(print_of("tls/ns1.pem"))
    assert len(set(before)) == 3
    assert {print_of(str(path)) for path in Path("tls/old").glob("ns1-*.pem")} == set(before[:2])
    assert {stat.S_IMODE(path.stat().st_mode) for path in Path("tls/old").glob("*")} == {0o600}
    assert cluster("cert", "renew", "ns9").code == 6


def test_revoke(cluster: Qdns) -> None:
    cluster("cert", "renew", "ns2")
    old = {print_of("tls/ns2.pem"), *(print_of(str(path)) for path in Path("tls/old").glob("*.pem"))}
    assert "revoked 2 certificates of ns2" in cluster("cert", "revoke", "ns2").out
    assert read_revoked(Path("tls/revoked")) == old
    assert "already revoked" in cluster("cert", "revoke", "ns2").out
    listed = [line.split(",") for line in cluster("cert", "list", "-o", "csv").out.splitlines()]
    assert [row[0] for row in listed if row[2] == "True"] == ["ns2"]
    cluster("cert", "renew", "ns2")
    assert print_of("tls/ns2.pem") not in read_revoked(Path("tls/revoked"))
    assert cluster("cert", "revoke", "ns9").code == 6
    assert "revoked 1 certificate of ns2" in cluster("cert", "revoke", "ns2").out


def test_new_ca(cluster: Qdns) -> None:
    old_key = Path("offline/ca.key").read_bytes()
    assert cluster("cert", "new-ca").code == 0
    for node in ("ns1", "ns2", "ns3"):
        certificate_end(node)
    result = cluster("cert", "drop-old-ca")
    assert result.code == 7
    assert "still in use: ns1, ns2, ns3" in result.err
    for node in ("ns1", "ns2", "ns3"):
        assert cluster("cert", "renew", node).code == 0
    assert cluster("cert", "drop-old-ca").code == 0
    assert Path("tls/ca.pem").read_text().count("BEGIN CERTIFICATE") == 1
    for node in ("ns1", "ns2", "ns3"):
        certificate_end(node)
    assert [path.read_bytes() for path in Path("offline/old").iterdir()] == [old_key]


def test_missing_or_wrong_ca_key(cluster: Qdns, tmp_path: Path) -> None:
    key = Path("offline/ca.key").rename(tmp_path / "safe.key")
    result = cluster("cert", "renew", "ns1")
    assert result.code == 6
    assert "where the key is stored" in result.err
    assert cluster("cert", "renew", "ns1", "--ca-key", str(key)).code == 0
    key.write_bytes(create_ca("prod").key)
    result = cluster("cert", "renew", "ns1", "--ca-key", str(key))
    assert result.code == 7
    assert "does not match the CA certificate" in result.err


def test_renew_in_other_directory(qdns: Qdns) -> None:
    result = qdns("cert", "renew", "ns1")
    assert result.code == 2
    assert "run this in the directory that qdns init created" in result.err


def _damage(damage: str) -> None:
    key = Path("tls/ns1.key")
    certificate = Path("tls/ns1.pem")
    authority = CaDirectory(load("cluster.toml", {}, "ns1"), None)._pair()
    long_ago = dt.datetime(2001, 1, 1, tzinfo=dt.UTC)
    if damage == "open":
        key.chmod(0o644)
    elif damage == "gone":
        key.unlink()
    elif damage == "mixed":
        key.write_bytes(Path("tls/ns2.key").read_bytes())
    elif damage == "other node":
        certificate.write_bytes(Path("tls/ns2.pem").read_bytes())
    else:
        identity = NodeIdentity("other" if damage == "other cluster" else "prod", "ns1", "voter")
        issuer = create_ca("prod") if damage == "other authority" else authority
        days, now = {"expired": (1, lambda: long_ago), "ends": (9, lambda: dt.datetime.now(dt.UTC))}.get(
            damage, (100, lambda: dt.datetime.now(dt.UTC))
        )
        pair = issue(issuer, identity, days=days, now=now)
        certificate.write_bytes(pair.certificate)
        key.write_bytes(pair.key)


@pytest.mark.parametrize(
    ("damage", "code", "message"),
    [
        ("open", 0, "all users of this machine can read the key"),
        ("gone", 0, "ns1 cannot start without it"),
        ("ends", 0, "expires in 8 days"),
        ("mixed", 3, "does not match the certificate"),
        ("other node", 3, "belongs to the voter 'ns2'"),
        ("other cluster", 3, "of cluster 'other', and this is the voter 'ns1' of 'prod'"),
        ("other authority", 3, "was not issued by the CA"),
        ("expired", 0, "qdns cert renew"),
    ],
)
def test_config_check_of_certificates(cluster: Qdns, damage: str, code: int, message: str) -> None:
    _damage(damage)
    result = cluster("config", "check", "--node", "ns1")
    assert result.code == code
    assert message in result.err


def test_zones_share_the_name_servers_of_the_first_public_one(qdns: Qdns) -> None:
    assert (
        qdns("init", *THREE, "--zone", "a.internal", "--zone", "example.com", "--zone", "example.net").code == 0
    )
    first, *others = load("cluster.toml", {}, "ns1").zones
    assert node_rrset(from_text("ns1.example.com"), "ns1", "192.0.2.1") in first.rrsets
    assert [(zone.settings.nameservers, zone.rrsets) for zone in others] == [
        (first.settings.nameservers, ())
    ] * 2
    state = apply_entry(State(), 1, Entry(load("cluster.toml", {}, "ns1").seed(), at_ms=0)).state
    second = from_text("second.com")
    assert first.settings.nameservers == default_name_servers(state, second, has_tenant=lambda _name: False)
    assert default_name_servers(state, second, has_tenant=lambda _name: True) == ()
