"""Our HTTP check, curl and the Prometheus blackbox exporter test the same servers. Each difference has a reason."""

import asyncio
import contextlib
import json
import re
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import requests
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from node.config.schema import CredentialsTable
from node.config.secret import Secret
from node.health.check import Check
from node.probe.checks import ProbeResources, run
from node.probe.credential_sources import credential_sources
from node.zone.name import from_text
from tests.live.interop.odd_http_servers import CASES, OTHER_HOST, PASSWORD, TOKEN, USER, Case
from tests.support.ports import free_port
from tests.support.probe.faulty_servers import listening, server_tls
from tests.support.wait import wait_until

EXPORTER = "prometheus-blackbox-exporter"
TIMEOUT_S = 8
"""Only the servers that never finish need it, and they run at the same time."""
CONCURRENT_MAX = 12

pytestmark = [
    pytest.mark.live,
    pytest.mark.xdist_group("http checks"),
    pytest.mark.skipif(
        not (shutil.which("curl") and shutil.which(EXPORTER)), reason=f"needs curl and {EXPORTER}"
    ),
]


class Verdict(NamedTuple):
    up: bool
    evidence: str


def without_alternative_names(authority: trustme.CA, model: trustme.LeafCert) -> trustme.LeafCert:
    """Return a certificate with the model's key that has only a common name; trustme issues none."""
    original = x509.load_pem_x509_certificate(model.cert_chain_pems[0].bytes())
    authority_key = serialization.load_pem_private_key(authority.private_key_pem.bytes(), None)
    assert isinstance(authority_key, ec.EllipticCurvePrivateKey)
    certificate = (
        x509.CertificateBuilder(issuer_name=original.issuer, public_key=original.public_key(), serial_number=1)
        .subject_name(x509.Name.from_rfc4514_string("CN=localhost"))
        .not_valid_before(original.not_valid_before_utc)
        .not_valid_after(original.not_valid_after_utc)
        .sign(authority_key, hashes.SHA256())
    )
    return trustme.LeafCert(
        model.private_key_pem.bytes(), certificate.public_bytes(serialization.Encoding.PEM), []
    )


def server_contexts(folder: Path) -> dict[str, ssl.SSLContext]:
    """Return the servers' TLS settings by kind; write ca.pem and client.pem."""
    authority = trustme.CA()
    now = datetime.now(UTC)
    day = timedelta(days=1)
    authority.cert_pem.write_to_path(folder / "ca.pem")
    authority.issue_cert("probe.test").private_key_and_cert_chain_pem.write_to_path(folder / "client.pem")
    (folder / "client.pem").chmod(0o600)
    good = authority.issue_cert("localhost")
    chained, unchained = (authority.create_child_ca().issue_cert("localhost") for _ in range(2))
    unchained.private_key_and_cert_chain_pem = trustme.Blob(
        unchained.private_key_pem.bytes() + unchained.cert_chain_pems[0].bytes()
    )
    certificates = {
        "good": good,
        "mutual": good,
        "chain": chained,
        "broken chain": unchained,
        "expired": authority.issue_cert("localhost", not_before=now - 2 * day, not_after=now - day),
        "future": authority.issue_cert("localhost", not_before=now + day),
        "other name": authority.issue_cert("other.test"),
        "address": authority.issue_cert("127.0.0.1"),
        "unknown CA": trustme.CA().issue_cert("localhost"),
        "common name": without_alternative_names(authority, good),
        "common and other name": authority.issue_cert("other.test", common_name="localhost"),
    }
    contexts = {kind: server_tls(certificate) for kind, certificate in certificates.items()}
    contexts |= {kind: server_tls(good, ssl.TLSVersion.TLSv1_2) for kind in ("version 1.2", "mutual 1.2")}
    for kind in ("mutual", "mutual 1.2"):
        contexts[kind].verify_mode = ssl.CERT_REQUIRED
        authority.configure_trust(contexts[kind])
    return contexts


def check_of(case: Case, port: int = 80) -> Check:
    return Check("https" if case.tls else "http", port, **case.options)


def our_resources(folder: Path) -> ProbeResources:
    client = folder / "client.pem"
    tables = {
        "password": CredentialsTable(["*"], user=USER, password=Secret("env:PASSWORD")),
        "token": CredentialsTable(["*"], token=Secret("env:TOKEN")),
        "certificate": CredentialsTable(["*"], cert=client, key=Secret(f"file:{client}")),
    }
    sources = credential_sources(tables, {"PASSWORD": PASSWORD, "TOKEN": TOKEN})
    return ProbeResources(folder / "ca.pem", credentials=sources)


async def ask_curl(check: Check, url: str, folder: Path) -> Verdict:
    arguments = ["-q", "-sS4", "--noproxy", "*", "--compressed", "--max-time", str(TIMEOUT_S)]
    arguments += ["--cacert", str(folder / "ca.pem"), "--write-out", "%{http_code}"]
    arguments += {"GET": [], "HEAD": ["--head"], "POST": ["--data-binary", check.body]}[check.method]
    arguments += {
        "": [],
        "password": ["--user", f"{USER}:{PASSWORD}"],
        "token": ["--oauth2-bearer", TOKEN],
        "certificate": ["--cert", str(folder / "client.pem")],
    }[check.credentials]
    for name, value in check.headers:
        arguments += ["--header", f"{name}: {value}"]
    if check.follow_redirects:
        arguments += ["--location", "--max-redirs", "10"]
    if not check.verify:
        arguments.append("--insecure")
    curl = await asyncio.create_subprocess_exec(
        "curl", *arguments, url, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )
    output, errors = await curl.communicate()
    body = output[:-3]
    status = int(output[-3:])
    up = (
        curl.returncode == 0 and 200 <= status < 400 and re.search(check.expect_body.encode(), body) is not None
    )
    return Verdict(up, f"{status} {errors.decode().strip()}")


def exporter_module(case: Case, folder: Path) -> dict[str, Any]:
    check = check_of(case)
    client = str(folder / "client.pem")
    tls = {"ca_file": str(folder / "ca.pem"), "insecure_skip_verify": not check.verify}
    http = {
        "preferred_ip_protocol": "ip4",
        "valid_status_codes": list(range(200, 400)),
        "method": check.method,
        "body": check.body,
        "headers": dict(check.headers),
        "follow_redirects": check.follow_redirects,
        "compression": case.compression,
        "fail_if_body_not_matches_regexp": [check.expect_body] if check.expect_body else [],
        "tls_config": tls,
    }
    http |= {
        "": {},
        "password": {"basic_auth": {"username": USER, "password": PASSWORD}},
        "token": {"bearer_token": TOKEN},
        "certificate": {"tls_config": tls | {"cert_file": client, "key_file": client}},
    }[check.credentials]
    return {"prober": "http", "timeout": f"{TIMEOUT_S}s", "http": http}


@contextlib.contextmanager
def running_exporter(folder: Path) -> Iterator[int]:
    """Start the exporter with a module for each case; yield its port."""
    modules = {name: exporter_module(case, folder) for name, case in CASES.items()}
    (folder / "blackbox.yml").write_text(json.dumps({"modules": modules}))
    port = free_port()

    def is_listening() -> bool:
        assert process.poll() is None, (folder / "exporter.log").read_text()
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    command = [EXPORTER, "--config.file=blackbox.yml", f"--web.listen-address=127.0.0.1:{port}"]
    with (folder / "exporter.log").open("wb") as log:
        process = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)
    try:
        wait_until(is_listening, "the exporter listens")
        yield port
    finally:
        process.kill()
        process.wait()


def ask_exporter(port: int, module: str, url: str) -> Verdict:
    with requests.Session() as session:
        session.trust_env = False
        query = {"module": module, "target": url, "debug": "true"}
        response = session.get(f"http://127.0.0.1:{port}/probe", params=query, timeout=60)
    response.raise_for_status()
    errors = re.findall(r"level=error (.*)", response.text)
    return Verdict("\nprobe_success 1\n" in response.text, errors[0][:200] if errors else "")


async def probe_all(
    folder: Path, contexts: dict[str, ssl.SSLContext], exporter_port: int
) -> dict[str, tuple[Verdict, ...]]:
    resources = our_resources(folder)
    slots = asyncio.Semaphore(CONCURRENT_MAX)
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(CONCURRENT_MAX))

    async def probe(name: str, case: Case) -> tuple[Verdict, ...]:
        async with (
            slots,
            listening(case.handler, tls=contexts.get(case.tls)) as server,
            listening(case.handler, OTHER_HOST, port=server.port),
        ):
            check = check_of(case, server.port)
            url = f"{check.kind}://localhost:{server.port}/"
            ours, curl, exporter = await asyncio.gather(
                run(check, from_text("localhost"), "127.0.0.1", TIMEOUT_S, resources),
                ask_curl(check, url, folder),
                asyncio.to_thread(ask_exporter, exporter_port, name, url),
            )
        assert ours.tried, (name, ours.evidence)
        return Verdict(ours.up, ours.evidence), curl, exporter

    try:
        await resources.patterns.search("a+", "a")  # starts the worker outside of a probe's time
        verdicts = await asyncio.gather(*(probe(name, case) for name, case in CASES.items()))
    finally:
        await resources.close()
    return dict(zip(CASES, verdicts, strict=True))


@pytest.fixture(name="verdicts", scope="module")
def _verdicts(tmp_path_factory: pytest.TempPathFactory) -> dict[str, tuple[Verdict, ...]]:
    folder = tmp_path_factory.mktemp("http-checks")
    contexts = server_contexts(folder)
    with running_exporter(folder) as port, pytest.MonkeyPatch.context() as patch:
        patch.setattr("node.probe.credentials._READ_S", 30.0)  # a busy machine may delay the first reading
        return asyncio.run(probe_all(folder, contexts, port))


@pytest.mark.parametrize("name", CASES)
def test_verdicts(name: str, verdicts: dict[str, tuple[Verdict, ...]]) -> None:
    case = CASES[name]
    words = ["up" if verdict.up else "down" for verdict in verdicts[name]]
    is_unanimous = len(set(words)) == 1
    assert case.verdicts == (words[0] if is_unanimous else " ".join(words)), f"{words} {verdicts[name]}"
    assert bool(case.why) != is_unanimous, "a difference needs a reason, and only a difference"


def test_evidence_of_a_common_name(verdicts: dict[str, tuple[Verdict, ...]]) -> None:
    ours, *_ = verdicts["certificate with only a common name"]
    assert ours.evidence == "certificate has no subjectAltName; clients ignore its common name"
