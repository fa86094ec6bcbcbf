"""Stands in for Let's Encrypt, in place of ``fetch``, for what Pebble cannot do: limits, outages and renewal advice.

The sources are RFC 8555 for the protocol, RFC 9773 for the renewal information, and
https://letsencrypt.org/docs/rate-limits/ for the limits.
"""

import datetime as dt
import io
import json
import secrets
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import requests
from acme import challenges, jws
from cryptography import x509
from josepy import b64

from node.certificates.issuing import Validity, certify_server, create_ca, hosts_in
from node.util.http_client import HttpError

URL = "https://ca.test"
_LIMITS = {
    "new orders": (300, 3 * 3600),
    "failed validations": (5, 3600),
    "certificates for these names": (5, 7 * 86_400),
}
"""How many of each are allowed in how many seconds. Each limit refuses new orders."""
_ADVICE_PAUSE_S = 6 * 3600


class _AcmeProblem(Exception):
    def __init__(self, status: int, code: str, detail: str, retry_after_s: float = 0) -> None:
        super().__init__(detail)
        body = {"type": f"urn:ietf:params:acme:error:{code}", "detail": detail}
        self.response = make_response(status, body, {"Retry-After": str(int(retry_after_s))})


@dataclass
class _Order:
    name: str
    token: bytes
    status: str = "pending"
    chain: bytes = b""


def make_response(status: int, body: object, headers: dict[str, str] | None = None) -> requests.Response:
    response = requests.Response()
    response.status_code = status
    response.headers.update(headers or {})
    response.raw = io.BytesIO(body if isinstance(body, bytes) else json.dumps(body).encode())
    return response


class AcmeServer:
    """A CA with one account, whose orders have one name."""

    def __init__(self, now_s: Callable[[], float], has_record: Callable[[str], bool]) -> None:
        """``has_record`` says whether the name servers answer with the text of a TXT record."""
        self._now_s = now_s
        self._has_record = has_record
        self._authority = create_ca("public")
        self._nonces: set[bytes] = set()
        self._account_key: Any = None
        self._uses: dict[str, list[float]] = defaultdict(list)
        self.orders: list[_Order] = []
        self.paths: list[str] = []
        self.failures: dict[str, list[HttpError | requests.Response | None]] = defaultdict(list)
        """What the next requests for a path get. An ``HttpError`` loses the response; None is no failure."""
        self.offers_advice = True
        self.advised_s: float | None = None
        """The start of the window for renewals, if it is not the usual one."""

    def fetch(self, method: str, url: str, _limits: object, **options: Any) -> requests.Response:
        path = url.removeprefix(URL).split("/")[1]
        self.paths.append(path)
        failure = self.failures[path].pop(0) if self.failures[path] else None
        if isinstance(failure, requests.Response):
            return failure
        try:
            response = self._post(url, path, options) if method == "POST" else self._get(path)
        except _AcmeProblem as problem:
            response = problem.response
        if failure is not None:
            raise failure
        nonce = secrets.token_bytes(12)
        self._nonces.add(nonce)
        response.headers["Replay-Nonce"] = b64.b64encode(nonce).decode()
        return response

    def _get(self, path: str) -> requests.Response:
        if path == "directory":
            keys = ["newNonce", "newAccount", "newOrder"] + ["renewalInfo"] * self.offers_advice
            return make_response(200, {key: f"{URL}/{key}" for key in keys})
        if path == "newNonce":
            return make_response(200, b"")
        if path != "renewalInfo":
            raise _AcmeProblem(405, "malformed", "use POST-as-GET")
        issued_s = self._uses["certificates for these names"][-1]
        start = dt.datetime.fromtimestamp(self.advised_s or issued_s + 59 * 86_400, dt.UTC)
        window = {"start": start.isoformat(), "end": (start + dt.timedelta(hours=1)).isoformat()}
        return make_response(200, {"suggestedWindow": window}, {"Retry-After": str(_ADVICE_PAUSE_S)})

    def _post(self, url: str, path: str, options: dict[str, Any]) -> requests.Response:
        if options["headers"]["Content-Type"] != "application/jose+json":
            raise _AcmeProblem(415, "malformed", "wrong media type")
        request = jws.JWS.json_loads(options["body"])
        header = request.signature.combined
        if header.nonce not in self._nonces:
            raise _AcmeProblem(400, "badNonce", "the nonce is unknown or used")
        self._nonces.remove(header.nonce)
        if header.url != url or not request.verify(header.jwk if path == "newAccount" else self._account_key):
            raise _AcmeProblem(401, "unauthorized", "the signature or its URL is wrong")

        if path == "newAccount":
            status = 200 if self._account_key == header.jwk else 201
            self._account_key = header.jwk
            return make_response(status, {"status": "valid"}, {"Location": f"{URL}/account"})
        payload = json.loads(request.payload or "null")
        if path == "newOrder":
            self._require_within_limits()
            self._uses["new orders"].append(self._now_s())
            self.orders.append(_Order(payload["identifiers"][0]["value"], secrets.token_bytes(32)))
            return make_response(201, self._describe("order"), {"Location": f"{URL}/order"})
        if path == "challenge":
            self._validate(self.orders[-1])
        if path == "finalize":
            self._issue(self.orders[-1], x509.load_der_x509_csr(b64.b64decode(payload["csr"])))
        return make_response(200, self._describe(path), {"Link": f'<{URL}/authorization>;rel="up"'})

    def _require_within_limits(self) -> None:
        for what, (count_max, period_s) in _LIMITS.items():
            ends = [at_s + period_s for at_s in self._uses[what] if at_s + period_s > self._now_s()]
            if len(ends) >= count_max:
                raise _AcmeProblem(429, "rateLimited", f"too many {what}", ends[0] - self._now_s())

    def _validate(self, order: _Order) -> None:
        if order.status != "pending":
            return
        if self._has_record(challenges.DNS01(token=order.token).validation(self._account_key)):
            order.status = "ready"
        else:
            order.status = "invalid"
            self._uses["failed validations"].append(self._now_s())

    def _issue(self, order: _Order, request: x509.CertificateSigningRequest) -> None:
        if order.status != "ready":
            raise _AcmeProblem(403, "orderNotReady", f"the order is {order.status}")
        if hosts_in(request) != (order.name,):
            raise _AcmeProblem(400, "badCSR", "the names differ from those of the order")
        validity = Validity.starting(dt.datetime.fromtimestamp(self._now_s(), dt.UTC), 90)
        order.chain = certify_server(
            self._authority, "public", [order.name], request.public_key(), validity, None
        )
        order.status = "valid"
        self._uses["certificates for these names"].append(self._now_s())

    def _describe(self, path: str) -> object:
        order = self.orders[-1]
        identifier = {"type": "dns", "value": order.name}
        validation = "valid" if order.status == "ready" else order.status
        challenge: dict[str, object] = {
            "type": "dns-01",
            "url": f"{URL}/challenge",
            "token": b64.b64encode(order.token).decode(),
            "status": validation,
        }
        if validation == "invalid":
            challenge["error"] = {"type": "urn:ietf:params:acme:error:unauthorized", "detail": "no TXT record"}
        body = {
            "status": order.status,
            "identifiers": [identifier],
            "authorizations": [f"{URL}/authorization"],
            "finalize": f"{URL}/finalize",
        }
        if order.chain:
            body["certificate"] = f"{URL}/certificate"
        return {
            "challenge": challenge,
            "authorization": {"identifier": identifier, "status": validation, "challenges": [challenge]},
            "certificate": order.chain,
        }.get(path, body)
