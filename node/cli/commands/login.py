"""The commands ``qdns login`` and ``qdns logout``."""

import hashlib
import ssl
import sys
import warnings
from pathlib import Path
from tempfile import NamedTemporaryFile
from urllib.parse import urlsplit

import click
import requests
from urllib3.exceptions import InsecureRequestWarning

from node.certificates.files import BadCertificate, parse_certificates
from node.cli import api_address
from node.cli.api_errors import UNTRUSTED, reason_of
from node.cli.client import Client
from node.cli.errors import ExitCode, Failure, usage
from node.cli.main import Command
from node.cli.options import NO_COLOR, VERBOSE, Duration, read_secret, setting_option
from node.cli.session import Session
from node.cli.stored_login import delete_login, login_path, write_login
from node.util.addresses import is_loopback

_CA_BYTES_MAX = 65_536
_CA_HINT = "copy tls/ca.pem from a node, and use --ca FILE"


@click.command(
    cls=Command,
    takes_secret=True,
    example=(
        "qdns login https://192.0.2.1:7380\n"
        "qdns login https://192.0.2.1:7380,https://192.0.2.2:7380 --ca tls/ca.pem --token-file admin-token"
    ),
)
@click.argument("addresses", metavar="URL[,URL]")
@setting_option(
    "--token-file",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="File with the API token, or - for standard input (QDNS_TOKEN_FILE, QDNS_TOKEN, a prompt).",
)
@setting_option(
    "--ca", type=click.Path(path_type=Path), metavar="FILE", help="CA certificates for the API (QDNS_CA)."
)
@click.option("--fingerprint", metavar="SHA256", help="Fingerprint of the CA, to trust it without a prompt.")
@setting_option("--timeout", type=Duration(), metavar="TIME", help="Timeout for requests to a node (5s).")
@NO_COLOR
@VERBOSE
@click.pass_obj
def login(session: Session, addresses: str, fingerprint: str | None) -> None:
    """Store the address, CA and token of a cluster.

    Later commands use them. The token is sent only to these URLs, so list all nodes that you want to reach.
    """
    urls = tuple(map(_read_url, addresses.split(",")))
    path = login_path(session.environ)
    if path is None:
        raise usage("there is no home directory to store the token in", "set HOME or XDG_CONFIG_HOME")
    ca = _choose_ca(session, urls, fingerprint)
    token = _read_token(session)
    _ask_status(session, urls, token, ca)
    write_login(path, urls, token, ca)
    session.out.line(f"logged in to {', '.join(urls)}; the token is in {path}")
    for url in urls:
        if url.startswith("http:") and not is_loopback(urlsplit(url).hostname or ""):
            session.warnings.append(f"{url} does not use HTTPS, so others on the network can read the token")
    for variable in ("QDNS_API", "CONF"):
        if session.environ.get(variable):
            session.warnings.append(f"{variable} is set, and takes priority over this login")
    if api_address.has_config_here() and not {*urls} & {*api_address.api_urls(None, None, {})}:
        session.warnings.append("in this directory, cluster.toml takes priority over this login")


@click.command(cls=Command, example="qdns logout")
@NO_COLOR
@VERBOSE
@click.pass_obj
def logout(session: Session) -> None:
    """Delete the stored login.

    The token stays valid. To revoke it, use qdns token delete.
    """
    path = login_path(session.environ)
    was_logged_in = path is not None and delete_login(path)
    session.out.line("logged out; the token stays valid" if was_logged_in else "not logged in")


def _read_url(text: str) -> str:
    """Parse a base URL; ``ns1`` is ``https://ns1:7380``. Errors do not repeat the text: it may have a secret."""
    has_scheme = "://" in text
    url = (text if has_scheme else f"https://{text}").strip().rstrip("/")
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        raise usage("the URL has an invalid host or port", "example: https://192.0.2.1:7380") from None
    if parts.scheme not in ("http", "https") or not parts.hostname or any(char in url for char in "@?#"):
        raise usage("the URL must have the form https://HOST:PORT, without a user, token or query")
    return url if has_scheme or port or parts.path else f"{url}:{api_address.API_PORT}"


def _read_token(session: Session) -> str:
    path = session.settings.token_file
    if path != Path("-") and (token := api_address.token(path, session.environ)):
        return token
    return api_address.checked_token(read_secret(path, "--token-file", "Token").strip(), "the input")


def _ask_status(session: Session, urls: tuple[str, ...], token: str | None, ca: bytes | None) -> None:
    """Send a request as later commands will. Raises ``Failure``."""
    with NamedTemporaryFile() as ca_file:
        ca_file.write(ca or b"")
        ca_file.flush()
        ca_path = ca_file.name if ca else None
        client = Client(urls, token=token, timeout_s=session.timeout_s, environ=session.environ, ca=ca_path)
        client.get("/v1/status", scope="local")


def _choose_ca(session: Session, urls: tuple[str, ...], fingerprint: str | None) -> bytes | None:
    """Return the CA certificates to trust, in PEM; None for those of the system. Raises ``Failure``."""
    secure = [url for url in urls if url.startswith("https:")]
    path = api_address.given_ca(session.settings.ca, session.environ)
    if not secure:
        if session.settings.ca or fingerprint:
            raise usage("--ca and --fingerprint need a URL with https")
        return None
    if path is not None:
        certificates = _by_fingerprint(Path(path).read_bytes(), path)
    elif fingerprint or _has_unknown_ca(session, secure[0]):
        certificates = _by_fingerprint(_download_ca(secure[0], session.timeout_s), f"{secure[0]}/ca.pem")
    else:
        return None
    if fingerprint:
        # Only the certificate that matches is trusted: an attacker could have added another one to the real CA.
        wanted = fingerprint.replace(":", "").upper()
        certificates = {key: pem for key, pem in certificates.items() if key.replace(":", "") == wanted}
        if not certificates:
            raise Failure("the CA does not match this fingerprint", ExitCode.FORBIDDEN, hint=_CA_HINT)
    elif path is None:
        _confirm_ca(secure[0], list(certificates))
    return "".join(certificates.values()).encode()


def _has_unknown_ca(session: Session, url: str) -> bool:
    """Return whether the system does not trust the server. Raises ``Failure`` if it cannot be reached."""
    try:
        _ask_status(session, (url,), None, None)
    except Failure as failure:
        if any(UNTRUSTED in fact for fact in failure.facts):
            return True
        if failure.code is ExitCode.UNREACHABLE:
            raise
    return False


def _download_ca(url: str, timeout_s: float) -> bytes:
    """Download the certificate that a server claims is its CA. Raises ``Failure``.

    No token is sent, because the server is not verified yet.
    """
    try:
        with requests.Session() as http, warnings.catch_warnings():
            warnings.simplefilter("ignore", InsecureRequestWarning)
            http.trust_env = False  # no proxy and no ~/.netrc
            response = http.get(
                f"{url}/ca.pem", verify=False, timeout=timeout_s, allow_redirects=False, stream=True
            )
            with response:
                if response.status_code == requests.codes.ok:
                    return bytes(next(response.iter_content(_CA_BYTES_MAX), b""))
                reason = f"status {response.status_code}"
    except OSError as error:
        reason = reason_of(error)
    raise Failure(f"cannot get the CA certificate from {url}: {reason}", ExitCode.UNREACHABLE, hint=_CA_HINT)


def _by_fingerprint(content: bytes, source: str) -> dict[str, str]:
    """Return the certificates in PEM, by their SHA-256 as OpenSSL prints it. Raises ``Failure``."""
    from cryptography.hazmat.primitives.serialization import Encoding

    try:
        encoded = [
            certificate.public_bytes(Encoding.DER) for certificate in parse_certificates(content, source)
        ]
    except BadCertificate as error:
        raise usage(str(error), _CA_HINT) from None
    return {hashlib.sha256(der).digest().hex(":").upper(): ssl.DER_cert_to_PEM_cert(der) for der in encoded}


def _confirm_ca(url: str, fingerprints: list[str]) -> None:
    facts = [f"SHA-256 {fingerprint}" for fingerprint in fingerprints]
    message = f"the CA of {url} is not trusted yet"
    compare = "on a node: openssl x509 -noout -fingerprint -sha256 -in /etc/quorumdns/tls/ca.pem"
    if not sys.stdin.isatty():
        hint = f"use --ca FILE, or --fingerprint with the result {compare}"
        raise Failure(message, ExitCode.USAGE, facts=facts, hint=hint)
    click.echo("\n  ".join((f"{message}:", *facts)), err=True)
    click.echo(f"Compare it with the result {compare}", err=True)
    if not click.confirm("Do all fingerprints match?", err=True):
        raise usage("the CA was not confirmed", _CA_HINT)
