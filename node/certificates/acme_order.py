"""The requests to an ACME CA (RFC 8555). Import it only for an order: the library is large."""

import contextlib
import datetime as dt
import math
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import requests
from acme import challenges, client, crypto_util, errors, messages
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from josepy.jwa import ES256
from josepy.jwk import JWK
from urllib3.exceptions import InvalidHeader
from urllib3.util import Retry

from node.certificates.acme_store import AcmeError
from node.certificates.client import trusting_context
from node.certificates.files import parse_certificates
from node.certificates.issuing import create_key, hosts_in
from node.util.http_client import HttpError, Limits, fetch
from raft.network.certificates import key_pem

_LIMITS = Limits(deadline_s=30.0, body_bytes=256 * 1024)
_ISSUE_TIME_MAX = dt.timedelta(minutes=3)
_REQUESTS_MAX = 500
"""Limit for one order. With ``Retry-After: 0``, the library polls without a pause."""
_REPEAT_PAUSES_S = (1, 2, 4, 8, 15, 30)
_REPEAT_PAUSE_S_MAX = 60
"""If the CA asks for a longer pause, the order fails, and the next one waits for that long."""


class _Network(client.ClientNetwork):
    """Sends the library's requests with ``fetch``. Its own session limits neither their time nor their size."""

    def __init__(self, key: JWK | None, ca: Path | None, timeout_s: float) -> None:
        super().__init__(key, alg=ES256)
        self._tls = trusting_context(ca)
        self._ends_s = time.monotonic() + timeout_s
        self._request_count = 0
        self.retry_after_s = 0.0
        """The pause that the last response asked for (RFC 8555 section 6.6). The library's errors lack it."""
        self._is_failure_temporary = False

    def post(self, url: str, body: Any, **options: Any) -> requests.Response:
        """Send a signed request, and repeat it after a temporary failure. A new order would count against limits."""
        # The CA may have placed an order whose response was lost. All other requests have their effect only once.
        for pause_s in () if isinstance(body, messages.NewOrder) else _REPEAT_PAUSES_S:
            try:
                return super().post(url, body, **options)
            except (HttpError, errors.Error) as error:
                is_bad_nonce = isinstance(error, messages.Error) and error.code == "badNonce"
                if not (self._is_failure_temporary or is_bad_nonce) or self.retry_after_s > _REPEAT_PAUSE_S_MAX:
                    raise
            time.sleep(max(pause_s, self.retry_after_s))
        return super().post(url, body, **options)

    def _send_request(self, method: str, url: str, *_arguments: Any, **options: Any) -> requests.Response:
        self._request_count += 1
        self.retry_after_s = 0.0
        self._is_failure_temporary = False
        if time.monotonic() > self._ends_s or self._request_count > _REQUESTS_MAX:
            raise errors.TimeoutError
        if not url.lower().startswith("https://"):  # RFC 8555 section 6.1
            raise AcmeError("the CA refers to a URL without HTTPS")
        headers = options.get("headers")
        body = options.get("data")
        self._is_failure_temporary = True  # if no response arrives
        response = fetch(method, url, _LIMITS, headers=headers, body=body, tls=self._tls)
        self._is_failure_temporary = response.status_code == 429 or response.status_code >= 500
        response.encoding = "utf-8"
        with contextlib.suppress(InvalidHeader):
            self.retry_after_s = _read_retry_after(response.headers.get("Retry-After", "0"))
        return response


def _read_retry_after(text: str) -> float:
    """Return the seconds for a number or a date. Raises ``InvalidHeader``."""
    retry = Retry()
    retry.retry_after_max = 2**31  # urllib3 would shorten a pause of days to some hours
    return retry.parse_retry_after(text)


class AcmeOrder:
    """An order with DNS-01 challenges. The constructor and ``finish`` block, and raise ``AcmeError`` or ``OSError``."""

    def __init__(
        self, directory: str, ca: Path | None, account_key: bytes, names: Sequence[str], timeout_s: float
    ) -> None:
        """Place the order. ``account_key`` is a P-256 key in PEM. No request begins after ``timeout_s``."""
        self._account_key = JWK.load(account_key)
        self._network = _Network(self._account_key, ca, timeout_s)
        self._key = key_pem(create_key())
        self._challenges: list[messages.ChallengeBody] = []
        self.records: list[tuple[str, str]] = []
        """The names that the CA has yet to validate, each with the text of its TXT record."""
        with _explaining_errors(self._network):
            self._client = _connect(directory, self._network)
            self._log_in()
            self._order = self._client.new_order(crypto_util.make_csr(self._key, list(names)))
            if len(self._order.authorizations) > len(names):  # each one costs two log entries
                raise AcmeError("the CA asks for more challenges than the order has names")
            for authorization in self._order.authorizations:
                if authorization.body.status != messages.STATUS_VALID:
                    self._add_challenge(authorization.body, names)

    def finish(self) -> bytes:
        """Let the CA validate the ``records``. Return the certificate chain and its new key, in PEM."""
        with _explaining_errors(self._network):
            for challenge in self._challenges:
                if challenge.status == messages.STATUS_PENDING:  # a CA may continue an interrupted order
                    self._client.answer_challenge(challenge, challenge.response(self._account_key))
            deadline = dt.datetime.now() + _ISSUE_TIME_MAX  # noqa: DTZ005 - the library uses local time
            order = self._client.poll_and_finalize(self._order, deadline)
            chain = parse_certificates(order.fullchain_pem.encode(), "the response of the CA")
            if not hosts_in(chain[0]):
                raise AcmeError("the CA has issued a certificate without names")
            # A private key in the response must not take the place of ours (RFC 8555 section 11.4).
            return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in chain) + self._key

    def _log_in(self) -> None:
        try:
            self._client.new_account(messages.NewRegistration.from_data(terms_of_service_agreed=True))
        except errors.ConflictError as existing:
            self._network.account = messages.RegistrationResource(
                uri=existing.location, body=messages.Registration()
            )

    def _add_challenge(self, authorization: messages.Authorization, names: Sequence[str]) -> None:
        name = authorization.identifier.value
        if name not in names and f"*.{name}" not in names:
            raise AcmeError(f"the CA asks for a challenge of {name}, which is not in the order")
        for challenge in authorization.challenges:
            if isinstance(challenge.chall, challenges.DNS01):
                self._challenges.append(challenge)
                self.records.append((name, challenge.chall.validation(self._account_key)))
                return
        raise AcmeError(f"the CA offers no DNS-01 challenge for {name}")


def ask_renewal_time(directory: str, ca: Path | None, certificate: x509.Certificate) -> tuple[float, float]:
    """Return the time at which the CA advises a renewal, and the seconds until it wants to be asked again.

    The time is infinite if the CA gives no advice (RFC 9773). This blocks, and raises ``AcmeError`` or ``OSError``.
    """
    network = _Network(None, ca, 2 * _LIMITS.deadline_s)
    with _explaining_errors(network):
        advised, ask_again = _connect(directory, network).renewal_time(certificate.public_bytes(Encoding.PEM))
        return advised.timestamp() if advised else math.inf, ask_again.timestamp() - time.time()


def _connect(directory: str, network: _Network) -> client.ClientV2:
    return client.ClientV2(client.ClientV2.get_directory(directory, network), network)


@contextlib.contextmanager
def _explaining_errors(network: _Network) -> Iterator[None]:
    try:
        yield
    except AcmeError, OSError, MemoryError:
        raise
    except Exception as error:  # the library does not check responses, so it can raise anything
        raise AcmeError(_explain(error), network.retry_after_s) from None


def _explain(error: Exception) -> str:
    match error:
        case HttpError():
            return f"cannot reach the CA: {error}"
        case errors.TimeoutError():
            return "the CA did not finish the order in time"
        case errors.ValidationError():
            failed = error.failed_authzrs[0].body
            details = "; ".join(
                str(challenge.error.detail) for challenge in failed.challenges if challenge.error
            )
            return (
                f"the CA could not validate {failed.identifier.value} "
                f"(is its zone delegated to this cluster?): {details}"
            )
        case errors.IssuanceError():
            return _explain(error.error)
        case errors.ARIError() if isinstance(error.__cause__, Exception):
            return _explain(error.__cause__)
        case messages.Error():
            return f"the CA refuses: {error.detail or error}"
        case _:
            return f"the response of the CA is not valid ACME: {error}"
