"""/v1/join. The live tests have the joins of real machines."""

import base64
import contextlib
import dataclasses
import hashlib
import re
import ssl
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, patch

import msgspec
import pytest
import tomli
from click.testing import CliRunner
from cryptography import x509
from msgspec.structs import replace

from node.api.context import ATTEMPTS_MAX
from node.api.v1.join import FILE_BYTES_MAX, JOINS_PER_MINUTE_MAX
from node.api_types.nodes import Admission
from node.certificates.issuing import create_key, hosts_in, signing_request
from node.cli.commands.init import init
from node.cli.commands.join import _files
from node.cli.commands.node import print_replica_secret
from node.cli.machine.installation import Installation
from node.cli.session import Session
from node.config.machine import LocalMachine, shared_files
from node.config.model import Config
from node.config.reader import load
from node.config.toml import toml_document
from node.daemon.settings import NodeSettings, StartError, node_settings
from node.monitoring.context import FileSettings
from node.state.apply.join_tokens import JOIN_TOKEN
from node.state.model.command import Member
from node.state.model.command_types import JoinToken, purpose
from node.state.state import Learner
from node.util.faults import faults
from node.zone.dnssec.keys import CannotDecrypt, Keyring
from node.zone.name import from_text
from raft.consensus.halt import Halt
from raft.formats import FORMAT
from raft.membership import RaftMember
from raft.network.certificates import key_pem
from raft.network.tls import NO_CHECK_TIME
from raft.proposal import Committed, NotCommitted, Unknown
from tests.node.api.described import Description
from tests.support.api.fake_cluster import NOW_MS, Api, Peer


@pytest.fixture(name="config")
def _config(tmp_path: Path) -> Config:
    words = ["--name", "ns1", "--address", "127.0.0.1", "--no-start", "--out", str(tmp_path / "a")]
    assert CliRunner().invoke(init, words, obj=Session(environ={})).exit_code == 0
    return load(tmp_path / "a/cluster.toml", {})


@pytest.fixture(name="voter")
def _voter(api: Api, config: Config) -> Api:
    for name, expires_ms in (("valid", NOW_MS + 3_600_000), ("old", NOW_MS - 1)):
        api.cluster.do(JOIN_TOKEN.put(JoinToken(name, hashlib.sha256(name.encode()).digest(), expires_ms)))
    return Api(
        api.cluster,
        file=FileSettings(config=config),
        cluster__change_nodes=AsyncMock(return_value=Committed(77, None)),
    )


def join(voter: Api, **changes: Any) -> Any:
    request = signing_request(create_key(), "ns9").decode()
    body = {
        "token": "valid",
        "attempt": "secret",
        "name": "ns9",
        "raft": "127.0.0.9:7300",
        "api": "https://127.0.0.9:7380",
        "raft_request": request,
        "api_request": request,
        "oldest_format": 1,
        "newest_format": FORMAT,
        "now_ms": NOW_MS,
    }
    return voter.call("POST", "/v1/join", json=body | changes)


@pytest.mark.parametrize(
    ("changes", "status", "detail"),
    [
        ({"token": "wrong"}, 403, "does not know the join token"),
        ({"token": "old"}, 403, "has expired"),
        ({"oldest_format": FORMAT + 1, "newest_format": FORMAT + 2}, 409, "the cluster has format"),
        ({"now_ms": NOW_MS - 600_000}, 409, "behind that of the cluster"),
        ({"raft": "192.0.2.9:7300", "api": "https://192.0.2.9:7380"}, 409, "only one is on loopback"),
        ({"api": "https://127.0.0.1:7380"}, 422, "must have the host of raft"),
        ({"site": "\x1b[2J"}, 422, "printable"),
        ({"name": "../x"}, 422, "not a valid node name"),
        ({"raft_request": "none"}, 422, "not valid PEM"),
        ({"raft_request": "x" * 5_000}, 413, ""),
    ],
)
def test_refusal_costs_no_log_entry(voter: Api, changes: dict[str, Any], status: int, detail: str) -> None:
    index = voter.cluster.state.index
    response = join(voter, **changes)
    assert response.status_code == status, response.text
    assert detail in response.json()["detail"], response.text
    assert voter.cluster.state.index == index


def test_responses_match_openapi(voter: Api) -> None:
    described = Description(voter.get("/openapi.json").json())
    responses = {
        ("get", "/v1/join"): voter.get("/v1/join"),
        ("post", "/v1/join"): join(voter),
        ("post", "/v1/join/cancel"): voter.call(
            "POST", "/v1/join/cancel", json={"token": "valid", "attempt": "secret"}
        ),
    }
    for (method, path), response in responses.items():
        assert response.status_code == 200, path
        assert described.faults(method, path, response.json()) == [], path
    state = voter.cluster.state
    assert state.join_tokens["valid"].node == "ns9"
    entry = state.audit.entries[max(state.audit.entries)]
    assert entry.actor == "join:valid"
    assert entry.reason == "from 127.0.0.1"


def test_wrong_tokens_are_limited(voter: Api) -> None:
    statuses = [join(voter, token="wrong").status_code for _ in range(ATTEMPTS_MAX + 1)]
    assert statuses == [403] * ATTEMPTS_MAX + [429]


def test_cluster_with_an_offline_ca_admits_no_machine(api: Api) -> None:
    response = join(api)
    assert response.status_code == 409
    assert "qdns node create" in response.json()["hint"]


def test_only_shared_files_are_sent(config: Config) -> None:
    def names(role: str) -> set[str]:
        return {str(path.relative_to(config.base)) for path in shared_files(config, role)}

    assert names("replica") == {"secrets/encryption", "secrets/nodes", "tls/ca.pem", "tls/revoked"}
    assert names("voter") - names("replica") == {"tls/ca.key"}


def test_copy_of_the_configuration_has_the_same_values() -> None:
    tables = tomli.loads((Path(__file__).parents[3] / "cluster.toml").read_text())
    tables["odd"] = {
        "a b": [{"inner": {"x": 1}, "text": 'line\n"two"'}, {}],
        "empty": [],
        "mixed": [1, {"y": 2}],
    }
    assert tomli.loads(toml_document(tables)) == tables


def test_node_that_has_joined_never_creates_a_cluster(config: Config) -> None:
    assert node_settings(config).raft.may_bootstrap
    with config.path.open("a") as file:
        file.write('[[nodes]]\nname = "ns2"\nraft = "127.0.0.2:7300"\n')
    assert not node_settings(load(config.path, {})).raft.may_bootstrap


def test_holder_of_a_token_cannot_flood_the_log(voter: Api) -> None:
    index = voter.cluster.state.index
    statuses = [join(voter, name="ns1").status_code for _ in range(JOINS_PER_MINUTE_MAX + 1)]
    assert statuses == [409] * JOINS_PER_MINUTE_MAX + [429]
    assert voter.cluster.state.index == index + JOINS_PER_MINUTE_MAX


def test_strangers_see_only_the_certificates_in_the_file_of_the_ca(voter: Api, config: Config) -> None:
    ca = config.base / "tls/ca.pem"
    certificate = ca.read_text()
    ca.write_text(f"# für alle\n{certificate}{(config.base / 'tls/ca.key').read_text()}")
    assert voter.get("/v1/join").json()["ca"] == certificate


def test_own_keys_are_not_sent_if_their_paths_have_no_placeholder(config: Config) -> None:
    config.path.write_text(config.path.read_text().replace("{node}.", "ns1."))
    names = {path.name for path in shared_files(load(config.path, {}), "replica")}
    assert names == {"encryption", "nodes", "ca.pem", "revoked"}


@pytest.mark.parametrize("secret", ["token", "key"])
def test_replica_gets_no_file_that_makes_it_a_voter(api: Api, config: Config, secret: str) -> None:
    if secret == "token":
        path = config.base / "secrets/admin"
        path.write_text(f"qdns_admin_{'0f' * 32}")
        path.chmod(0o600)
        with config.path.open("a") as file:
            file.write('[[api.tokens]]\nname = "robot"\ntoken = "file:secrets/admin"\n')
    else:
        path = config.base / "tls/ca.pem"
        path.write_text(path.read_text() + (config.base / "tls/ca.key").read_text())
    for role in ("replica", "voter"):
        digest = hashlib.sha256(role.encode()).digest()
        api.cluster.do(JOIN_TOKEN.put(JoinToken(role, digest, NOW_MS + 3_600_000, role=role)))
    voter = Api(
        api.cluster,
        file=FileSettings(config=load(config.path, {})),
        cluster__change_nodes=AsyncMock(return_value=Committed(77, None)),
    )
    refused = join(voter, token="replica")
    assert refused.status_code == 409
    assert path.name in refused.json().get("detail", "")
    assert not api.cluster.state.join_tokens["replica"].node
    assert str(path.relative_to(config.base)) in join(voter, token="voter").json()["files"]


def public_voter(api: Api, config: Config, **token: Any) -> Api:
    """Return a voter that is not on loopback, with the token "replica". The requests come from 192.0.2.9."""
    config.path.write_text(config.path.read_text().replace("127.0.0.1", "192.0.2.1"))
    body = {"sha256": hashlib.sha256(b"replica").hexdigest(), "role": "replica", **token}
    assert api.put("/v1/join-tokens/replica", json=body).is_success
    voter = Api(
        api.cluster,
        file=FileSettings(config=load(config.path, {})),
        cluster__change_nodes=AsyncMock(return_value=Committed(77, None)),
    )
    voter.client_address = "192.0.2.9"
    return voter


def join_replica(voter: Api, host: str, **changes: Any) -> Any:
    return join(voter, token="replica", raft=f"{host}:7300", api=f"https://{host}:7380", **changes)


@pytest.mark.parametrize(
    ("token", "granted"),
    [
        ({}, "192.0.2.9"),
        ({"address": "Edge.example.net"}, "edge.example.net"),
        ({"replaces": "ns9"}, "192.0.2.77"),
    ],
)
def test_replica_cannot_choose_the_host_of_its_certificate(
    api: Api, config: Config, token: dict[str, str], granted: str
) -> None:
    if "replaces" in token:
        api.cluster.state = replace(
            api.cluster.state, learners=(Learner(Member("ns9", "192.0.2.77:7300"), "replica"),)
        )
    voter = public_voter(api, config, **token)
    command = "node replace ns9 --raft" if "replaces" in token else "node join-token --replica --address"
    for host in ("www.bank.example", "198.51.100.7"):
        refused = join_replica(voter, host)
        assert refused.status_code == 403
        assert refused.json()["hint"].endswith(
            f"--address {granted}" if "address" in token else f"qdns {command} {host}"
        )
    certificate = join_replica(voter, granted).json()["api_certificate"]
    assert hosts_in(x509.load_pem_x509_certificate(certificate.encode())) == (granted,)


def is_valid_for(host: str, ca: Path, pair: Path) -> bool:
    """Return whether OpenSSL accepts a server with this certificate and key as the host."""
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(pair)
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    server = serving.wrap_bio(to_server, to_client, server_side=True)
    verifying = ssl.create_default_context(cafile=ca)
    verifying.verify_flags |= NO_CHECK_TIME
    client = verifying.wrap_bio(to_client, to_server, server_hostname=host)
    try:
        for side in (client, server, client):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLCertVerificationError:
        return False
    return client.version() is not None


def test_name_of_a_replica_is_no_host_of_its_certificates(api: Api, config: Config) -> None:
    voter = public_voter(api, config)
    key = create_key()
    pair = config.base / "pair"
    request = signing_request(key, "intranet").decode()
    admission = join_replica(
        voter, "192.0.2.9", name="intranet", raft_request=request, api_request=request
    ).json()
    for certificate in ("raft_certificate", "api_certificate"):
        pair.write_bytes(admission[certificate].encode() + key_pem(key))
        assert not is_valid_for("intranet", config.base / "tls/ca.pem", pair)
    assert is_valid_for("192.0.2.9", config.base / "tls/ca.pem", pair)


def test_replica_cannot_give_its_name_as_the_host_of_its_api(api: Api, config: Config) -> None:
    machine = {"name": "intranet", "raft": "192.0.2.9:7300", "api": "https://intranet:7380"}
    refused = join(public_voter(api, config), token="replica", **machine)
    assert "must have the host of raft" in refused.json().get("detail", "")


def test_init_shows_a_fingerprint_and_does_not_advise_an_import(tmp_path: Path) -> None:
    words = ["--name", "ns1", "--address", "127.0.0.1", "--no-start", "--out", str(tmp_path)]
    output = CliRunner().invoke(init, words, obj=Session(environ={})).output
    certificate = ssl.PEM_cert_to_DER_cert((tmp_path / "tls/api/ns1.pem").read_text())
    assert hashlib.sha256(certificate).hexdigest() in output
    assert "import " not in (output + (tmp_path / "cluster.toml").read_text()).lower()


VOTER_TABLES = """
[[tsig]]
name = "dhcp"
secret = "file:secrets/tsig"
grant = ["**.example.org"]

[[notify]]
name = "ops"
type = "webhook"
url = "https://hooks.example.net/"
secret = "file:secrets/webhook"

[checks.credentials.shop]
token = "file:secrets/check"
services = ["shop.example.org"]
"""


def joined_replica(api: Api, config: Config) -> NodeSettings:
    """Return the settings of a replica that has joined a voter with secrets of all kinds in its files."""
    for name in ("tsig", "webhook", "check"):
        (config.base / "secrets" / name).touch(0o600)
        (config.base / "secrets" / name).write_bytes(base64.b64encode(name.encode() * 16))
    config.path.write_text(config.path.read_text() + VOTER_TABLES)
    key = create_key()
    installation = Installation(config.base.with_name("replica"), {})
    request = signing_request(key, "ns9").decode()
    reply = join_replica(public_voter(api, config), "192.0.2.9", raft_request=request, api_request=request)
    machine = LocalMachine("ns9", "192.0.2.9:7300", 7380, None, "", installation.data_root, True)
    admission = msgspec.convert(reply.json(), Admission)
    admission.nodes[:] = [{"name": "ns1", "raft": "192.0.2.1:7300"}]
    installation.write(_files(installation, machine, 53, admission, key_pem(key), key_pem(key)))
    return node_settings(load(installation.config_path, {}), {})


def test_join_leaves_out_the_api_of_a_member_that_has_none(voter: Api) -> None:
    """The new node puts these tables into its configuration, where an empty URL is an error."""
    members = (Member("ns1", "127.0.0.1:7300", "https://127.0.0.1:7380"), Member("ns2", "127.0.0.2:7300"))
    voter.cluster.state = replace(voter.cluster.state, members=members)
    assert join(voter).json()["nodes"] == [
        {"name": "ns1", "raft": "127.0.0.1:7300", "api": "https://127.0.0.1:7380"},
        {"name": "ns2", "raft": "127.0.0.2:7300"},
    ]


def test_replica_gets_no_secret_of_the_voters(api: Api, config: Config) -> None:
    replica = joined_replica(api, config)
    contents = b"".join(path.read_bytes() for path in replica.config.base.rglob("*") if path.is_file())
    assert [
        path.name for path in (config.base / "secrets").iterdir() if path.read_bytes().strip() in contents
    ] == []
    assert list(faults.present()) == []
    assert replica.config.warnings == ()
    voter = node_settings(load(config.path, {}), {})
    assert voter.node_token != replica.node_token
    assert voter.secrets.tables.dns.cookie_master == replica.secrets.tables.dns.cookie_master


def test_replica_can_sign_and_cannot_decrypt(api: Api, config: Config) -> None:
    voter = node_settings(config).keyring
    secret = config.encryption.secret[0].file()
    text = joined_replica(api, config).config.encryption.secret[0].read()
    printed = CliRunner().invoke(print_replica_secret, [str(secret)], obj=Session(environ={})).output
    assert text.decode() == printed.strip()
    replica = Keyring(text)
    zone = from_text("example.org")
    key = voter.new_key(zone)
    assert voter.signer(zone, key)(b"data") == replica.signer(zone, key)(b"data")
    for kind in ("tsig", "push", "receiver", "oidc", "totp"):
        sealed = voter.encrypt(purpose(kind, "name"), b"secret")
        with pytest.raises(CannotDecrypt, match="only voters"):
            replica.decrypt(purpose(kind, "name"), sealed)
        with patch("node.zone.dnssec.keys.is_replica_secret", return_value=False), pytest.raises(CannotDecrypt):
            replica.decrypt(purpose(kind, "name"), sealed)  # an attacker leaves out the check
    secret.write_bytes(text)
    with pytest.raises(StartError, match="is for replicas"):
        node_settings(config)


def add_token(voter: Api, name: str, **fields: Any) -> None:
    digest = hashlib.sha256(name.encode()).digest()
    voter.cluster.do(JOIN_TOKEN.put(JoinToken(name, digest, NOW_MS + 3_600_000, **fields)))


def add_learner(voter: Api, role: Any) -> None:
    """Make ns9 a member that does not vote."""
    learner = Learner(Member("ns9", "127.0.0.9:7300"), role)
    voter.cluster.state = replace(voter.cluster.state, learners=(learner,))


@pytest.mark.parametrize(
    ("name", "is_connected", "status"), [("ns1", False, 409), ("ns2", True, 409), ("ns2", False, 200)]
)
def test_only_a_stopped_node_is_replaced(voter: Api, name: str, is_connected: bool, status: int) -> None:
    """ns1 is the node that gets the request."""
    peers = (Peer("ns2", connected=is_connected), Peer("ns3"))
    voter.cluster.replica = dataclasses.replace(voter.cluster.replica, peers=peers)
    add_token(voter, "replacement", replaces=name)
    response = join(voter, token="replacement", name=name)
    assert response.status_code == status, response.text


@pytest.mark.parametrize(
    ("replaces", "has_become_voter", "changes"),
    [("", False, [("remove", "ns9")]), ("", True, []), ("ns9", False, [])],
    ids=["new node", "voter", "replacement"],
)
def test_cancelled_join_removes_only_a_new_node_that_does_not_vote(
    voter: Api, replaces: str, has_become_voter: bool, changes: list[tuple[str, str]]
) -> None:
    if replaces:
        add_learner(voter, "learner")
    add_token(voter, "machine", replaces=replaces)
    join(voter, token="machine").raise_for_status()
    if has_become_voter:
        members = (*voter.cluster.state.members, Member("ns9", "127.0.0.9:7300"))
        voter.cluster.state = replace(voter.cluster.state, members=members)
    else:
        add_learner(voter, "learner")

    change_nodes = AsyncMock(return_value=Committed(78, None))
    with patch.object(voter.context.cluster, "change_nodes", change_nodes):
        voter.call("POST", "/v1/join/cancel", json={"token": "machine", "attempt": "secret"})
    assert [call.args for call in change_nodes.call_args_list] == changes


@pytest.mark.parametrize("status", [{"ready": False}, {"has_quorum": False}, {}])
def test_node_that_cannot_use_up_the_token_admits_no_machine(voter: Api, status: dict[str, Any]) -> None:
    """In the last case, the node loses its quorum during the request."""
    voter.cluster.replica = dataclasses.replace(voter.cluster.replica, **status)
    voter.cluster.refusal = None if status else Unknown("no quorum")
    assert join(voter).status_code == 503


def test_only_clients_that_are_logged_in_learn_why_a_node_has_halted(voter: Api) -> None:
    halt = Halt(6, "cannot write /srv/journal")
    voter.cluster.replica = dataclasses.replace(voter.cluster.replica, halt=halt, hears_of_majority=True)
    voter.cluster.refusal = NotCommitted("no-leader", "there is no leader")
    assert "/srv/journal" in voter.put("/v1/zones/example.net", json={}).text
    assert "/srv/journal" not in join(voter).text


def test_new_node_is_not_told_to_use_replicas(voter: Api) -> None:
    """``qdns`` sends tokens to the nodes in the configuration, and a replica must not collect them."""
    add_learner(voter, "replica")
    members = (RaftMember("ns9", "127.0.0.9:7300", "replica"),)
    voter.cluster.replica = dataclasses.replace(voter.cluster.replica, members=members)
    admission = join(voter, name="ns8", raft="127.0.0.8:7300", api="https://127.0.0.8:7380").json()
    assert [node["name"] for node in admission["nodes"]] == ["ns1", "ns2", "ns3"]


def test_replica_from_elsewhere_gets_no_certificate_for_loopback(voter: Api) -> None:
    add_token(voter, "replica", role="replica")
    voter.client_address = "192.0.2.9"
    assert join_replica(voter, "127.0.0.9").status_code == 403


@pytest.mark.parametrize(("role", "status"), [("replica", 403), ("voter", 200)])
def test_only_a_voter_may_claim_a_host_through_a_local_proxy(
    api: Api, config: Config, role: str, status: int
) -> None:
    voter = public_voter(api, config, role=role)
    voter.client_address = "127.0.0.1"
    assert join_replica(voter, "198.51.100.7").status_code == status


@pytest.mark.parametrize(
    ("token", "name", "change", "role"),
    [
        ({}, "ns9", "add", "learner"),
        ({"role": "replica"}, "ns9", "add", "replica"),
        ({"replaces": "ns3"}, "ns3", "replace", "learner"),
    ],
)
def test_token_decides_what_the_machine_becomes(
    voter: Api, token: dict[str, str], name: str, change: str, role: str
) -> None:
    """A learner becomes a voter once it has the data, so the token of a replica must not make one."""
    voter.cluster.replica = dataclasses.replace(voter.cluster.replica, peers=(Peer("ns2"),))
    add_token(voter, "machine", **token)
    change_nodes = AsyncMock(return_value=Committed(77, None))
    with patch.object(voter.context.cluster, "change_nodes", change_nodes):
        admission = join(voter, token="machine", name=name).json()
    assert change_nodes.call_args.args == (change, name)
    assert change_nodes.call_args.kwargs["role"] == role
    assert name not in [node["name"] for node in admission["nodes"]]


def test_voter_gets_the_secrets_themselves(voter: Api, config: Config) -> None:
    files = join(voter).json()["files"]
    for name in ("secrets/encryption", "secrets/nodes"):
        assert base64.b64decode(files[name]) == (config.base / name).read_bytes()


def test_node_without_the_key_of_the_ca_admits_no_machine(voter: Api, config: Config) -> None:
    config.path.write_text(re.sub(r"(?m)^ca_key .*$", "", config.path.read_text()))
    voter.context.file.config = load(config.path, {})
    assert "qdns node create" in join(voter).json()["hint"]


def test_large_files_are_not_sent(voter: Api, config: Config) -> None:
    (config.base / "tls/revoked").write_bytes(b"\n" * (FILE_BYTES_MAX + 1))
    assert "tls/revoked" not in join(voter).json()["files"]


def test_replacement_keeps_the_site_and_learns_the_urls_of_the_others(voter: Api) -> None:
    peers = (Peer("ns2", connected=False), Peer("ns3"))
    voter.cluster.replica = dataclasses.replace(voter.cluster.replica, peers=peers)
    add_token(voter, "replacement", replaces="ns2")
    admission = join(voter, token="replacement", name="ns2").json()
    assert admission["site"] == "ams"
    assert [node["api"] for node in admission["nodes"]] == ["http://127.0.0.1:380", "http://127.0.0.3:380"]


def test_cancelled_join_that_added_no_node_removes_none(voter: Api) -> None:
    response = voter.call("POST", "/v1/join/cancel", json={"token": "valid", "attempt": "secret"})
    assert response.json()["changed"] is False


def test_machine_chooses_its_site(voter: Api) -> None:
    assert join(voter, site="waw").json()["site"] == "waw"


def test_machine_uses_the_dns_port_of_the_voter(voter: Api, config: Config) -> None:
    node = dataclasses.replace(config.node, dns=("127.0.0.1:5353",))
    other = Api(voter.cluster, file=FileSettings(config=dataclasses.replace(config, node=node)))
    assert other.get("/v1/join").json()["dns_port"] == 5353


def test_replica_admits_no_machine_even_with_the_key_of_the_ca(voter: Api, config: Config) -> None:
    node = dataclasses.replace(config.node, role="replica")
    replica = Api(voter.cluster, file=FileSettings(config=dataclasses.replace(config, node=node)))
    assert "only voters admit machines" in join(replica).json()["detail"]
