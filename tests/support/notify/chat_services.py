"""Stand-ins for chat and paging services. Each enforces the rates, limits and errors of the source that it names.

None has been compared with a running service. A docstring says what is only assumed. Each rate is a bucket that refills
evenly, although some services count in fixed windows.

This module needs only the standard library, because the tests of guides run it on machines of their own.
"""

import json
import re
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from html import unescape
from math import ceil
from typing import Any, ClassVar
from urllib.parse import parse_qsl, unquote, urlsplit


@dataclass(frozen=True)
class ChatRequest:
    method: str
    url: str
    body: bytes = b""
    headers: Mapping[str, str] = field(default_factory=dict)

    @property
    def path(self) -> str:
        return unquote(urlsplit(self.url).path)

    @property
    def fields(self) -> Any:
        """The body, which is JSON or a form."""
        text = self.body.decode()
        return json.loads(text) if text.startswith("{") else dict(parse_qsl(text))


@dataclass(frozen=True)
class ChatReply:
    status: int
    content: object = ""
    headers: Mapping[str, str] = field(default_factory=dict)

    @property
    def body(self) -> bytes:
        return (self.content if isinstance(self.content, str) else json.dumps(self.content)).encode()


class ChatService:
    """What all services have in common."""

    RATES: ClassVar[dict[str, tuple[int, float]]] = {}
    """For each pattern of paths, the requests that are allowed at once, and the seconds until one more is."""
    NAMES_WAIT = True
    """Whether a 429 has the header ``Retry-After``."""

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        self.requests: list[ChatRequest] = []
        self.messages: list[str] = []
        """What a reader sees of each message."""
        self._clock_s = clock_s
        self._refilled_at_s: dict[str, float] = {}

    def respond(self, request: ChatRequest) -> ChatReply:
        self.requests.append(request)
        now_s = self._clock_s()
        for pattern, (burst, interval_s) in self.RATES.items():
            if not re.search(pattern, request.path):
                continue
            refilled_at_s = max(self._refilled_at_s.get(pattern, now_s), now_s) + interval_s
            wait_s = refilled_at_s - now_s - burst * interval_s
            if wait_s > 0.001:
                headers = {"Retry-After": str(ceil(wait_s))} if self.NAMES_WAIT else {}
                return ChatReply(429, self.describe_wait(wait_s), headers)
            self._refilled_at_s[pattern] = refilled_at_s
        return self.handle(request)

    def describe_wait(self, _wait_s: float) -> object:
        return "too many requests"

    def handle(self, request: ChatRequest) -> ChatReply:
        raise NotImplementedError

    def post(self, text: str, content: object, status: int = 200) -> ChatReply:
        self.messages.append(text)
        return ChatReply(status, content)


class Discord(ChatService):
    """Source: discord.com/developers/docs, "Execute Webhook" and "Opcodes and Status Codes".

    The size is confirmed only by client libraries that quote that page. Discord publishes its rates only in the headers
    of responses, so five requests in two seconds are assumed.
    """

    RATES: ClassVar = {"": (5, 0.4)}
    HARMFUL_LINK = "listed.test"

    def handle(self, request: ChatRequest) -> ChatReply:
        text = request.fields["content"]
        if len(text) > 2_000:
            return ChatReply(400, {"code": 50035, "message": "Invalid Form Body"})
        if self.HARMFUL_LINK in text:
            return ChatReply(400, {"code": 240000, "message": "Message blocked by harmful links filter"})
        return self.post(text, "", 204)


class GoogleChat(ChatService):
    """Source: developers.google.com/workspace/chat, "Usage limits": 60 writes a minute in each space.

    Some versions of that page mention further limits for webhooks, which are not enforced here. The size, the body of
    the error and the lack of ``Retry-After`` are assumed.
    """

    RATES: ClassVar = {"": (60, 1.0)}
    NAMES_WAIT = False

    def handle(self, request: ChatRequest) -> ChatReply:
        if len(request.body) > 32_000:
            return ChatReply(400, {"error": {"code": 400, "status": "INVALID_ARGUMENT"}})
        return self.post(request.fields["text"], {"name": "spaces/space/messages/1"})


class Gotify(ChatService):
    """Source: ``model/message.go`` of github.com/gotify/server, which requires a message and limits no size.

    The body of the error and the lack of rates are assumed.
    """

    def handle(self, request: ChatRequest) -> ChatReply:
        fields = request.fields
        if not fields.get("message"):
            return ChatReply(400, {"error": "Bad Request", "errorCode": 400})
        return self.post(f"{fields['title']}\n{fields['message']}", {"id": 1, "message": fields["message"]})


class Matrix(ChatService):
    """Source: spec.matrix.org, "Client-Server API", with the rates in Synapse's ``config/ratelimiting.py``."""

    RATES: ClassVar = {"/login$": (5, 1 / 0.003), "/send/": (10, 5.0), "/join/": (10, 10.0)}
    TOKEN = "syt_token_of_one_device"
    ROOM_ID = "!" + "Room_of-version_12" * 2 + "0123456"

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        super().__init__(clock_s)
        self.devices = {self.TOKEN: "TOKEN"}
        """The device of each valid token."""
        self.signing_keys: dict[str, set[str]] = {}
        """All keys that each device has had. Clients ignore a device with more than one."""
        self.is_encrypted = False
        self.is_member = False
        self._transactions: set[tuple[str, str]] = set()

    def describe_wait(self, wait_s: float) -> object:
        return {"errcode": "M_LIMIT_EXCEEDED", "retry_after_ms": ceil(1000 * wait_s)}

    def handle(self, request: ChatRequest) -> ChatReply:
        path = request.path
        if "/.well-known/" in path:
            return ChatReply(404, {"errcode": "M_NOT_FOUND"})
        if path.endswith("/register"):
            return ChatReply(403, {"errcode": "M_FORBIDDEN"})
        if path.endswith("/login"):
            token = f"token{len(self.requests)}"
            self.devices[token] = request.fields.get("device_id", token.upper())
            session = {"access_token": token, "user_id": "@dns:example.test", "device_id": self.devices[token]}
            return ChatReply(200, session)
        device = self.devices.get(request.headers.get("Authorization", "").removeprefix("Bearer "))
        if device is None:
            return ChatReply(401, {"errcode": "M_UNKNOWN_TOKEN"})
        if "/rooms/" in path:
            return self._handle_room(request, device)
        if path.endswith("/keys/upload") and "device_keys" in request.fields:
            key = request.fields["device_keys"]["keys"][f"ed25519:{device}"]
            self.signing_keys.setdefault(device, set()).add(key)
        if "/join/" in path:
            if path.partition("/join/")[2] not in ("#dns:example.test", self.ROOM_ID):
                return ChatReply(404, {"errcode": "M_NOT_FOUND"})
            self.is_member = True
        return ChatReply(200, {"user_id": "@dns:example.test", "device_id": device, "room_id": self.ROOM_ID})

    def _handle_room(self, request: ChatRequest, device: str) -> ChatReply:
        if not self.is_member:
            return ChatReply(403, {"errcode": "M_FORBIDDEN"})
        if request.path.endswith("/state/m.room.encryption"):
            if self.is_encrypted:
                return ChatReply(200, {"algorithm": "m.megolm.v1.aes-sha2"})
            return ChatReply(404, {"errcode": "M_NOT_FOUND"})
        if request.method == "GET":
            return ChatReply(200, {"joined": {}})
        if len(request.body) > 65_536:
            return ChatReply(413, {"errcode": "M_TOO_LARGE"})
        if (device, request.path) in self._transactions:  # the same ID marks a retransmission
            return ChatReply(200, {"event_id": "$1"})
        self._transactions.add((device, request.path))
        return self.post(request.fields.get("body", "encrypted"), {"event_id": "$1"})


class Mattermost(ChatService):
    """Source: developers.mattermost.com, "Incoming webhooks". By default, it has no rates."""

    def handle(self, request: ChatRequest) -> ChatReply:
        text = request.fields.get("text")
        if not text:
            return ChatReply(400, {"id": "web.incoming_webhook.text.app_error", "status_code": 400})
        self.messages += [text[start : start + 16_383] for start in range(0, len(text), 16_383)]
        return ChatReply(200, "ok")


class Ntfy(ChatService):
    """Source: docs.ntfy.sh/publish, "Limitations". A longer message would be an attachment, which is off by default."""

    RATES: ClassVar = {"": (60, 5.0)}
    NAMES_WAIT = False

    def handle(self, request: ChatRequest) -> ChatReply:
        fields = request.fields
        if len(fields["message"].encode()) > 4_096 or len(fields.get("title", "").encode()) > 1_024:
            return ChatReply(400, {"http": 400, "error": "invalid request"})
        return self.post(f"{fields.get('title', '')}\n{fields['message']}", {"event": "message", **fields})


class PagerDuty(ChatService):
    """Source: github.com/PagerDuty/developer-docs, "Events API v2".

    Its rate varies; 120 in a minute are assumed. It processes events asynchronously, and it is assumed that they keep
    their order. A service with "dynamic notifications" can also raise the urgency of an open incident, unlike this one.
    """

    RATES: ClassVar = {"": (120, 0.5)}
    NAMES_WAIT = False

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        super().__init__(clock_s)
        self.open_incidents: set[str] = set()
        self.pages: list[str] = []
        """The severity with which each incident was opened. Another trigger only adds a line to its log."""

    def handle(self, request: ChatRequest) -> ChatReply:
        fields = request.fields
        key = fields["dedup_key"]
        payload = fields.get("payload", {})
        if len(fields["routing_key"]) != 32 or len(key) > 255 or len(payload.get("summary", "")) > 1_024:
            return ChatReply(400, {"status": "invalid event", "errors": ["a field has the wrong length"]})
        if fields["event_action"] == "resolve":
            self.open_incidents.discard(key)
        elif key not in self.open_incidents:
            self.open_incidents.add(key)
            self.pages.append(payload["severity"])
            self.messages.append(payload["summary"])
        return ChatReply(202, {"status": "success", "dedup_key": key})


class Pushover(ChatService):
    """Source: pushover.net/api, "Limitations". It allows 10,000 messages a month."""

    RATES: ClassVar = {"": (10_000, 260.0)}
    NAMES_WAIT = False

    def handle(self, request: ChatRequest) -> ChatReply:
        fields = request.fields
        if len(fields["message"]) > 1_024 or len(fields["title"]) > 250:
            return ChatReply(400, {"status": 0, "errors": ["message is too long"]})
        return self.post(f"{fields['title']}\n{fields['message']}", {"status": 1})


class RocketChat(ChatService):
    """Source: the defaults of Rocket.Chat's settings ``Message_MaxAllowedSize`` and ``API_Enable_Rate_Limiter_*``.

    They allow 5,000 characters, and 10 calls a minute. It is assumed that each path has its own rate and that webhooks
    have none. So are the body of the error and the lack of ``Retry-After``.
    """

    RATES: ClassVar = {"/login$": (10, 6.0), "/chat.postMessage$": (10, 6.0)}
    NAMES_WAIT = False

    def handle(self, request: ChatRequest) -> ChatReply:
        if request.path.endswith(("/login", "/logout")):
            return ChatReply(200, {"status": "success", "data": {"authToken": "token", "userId": "dns"}})
        if len(request.fields["text"]) > 5_000:
            return ChatReply(400, {"success": False, "error": "error-message-size-exceeded"})
        return self.post(request.fields["text"], {"success": True})


class Signal(ChatService):
    """Source: ``api.go`` and ``client.go`` of github.com/bbernhard/signal-cli-rest-api, for "POST /v2/send".

    They confirm the statuses and the form of the replies. Signal's own rates and sizes are unknown, and not enforced.
    """

    has_lost_member = False
    """Whether a member of the group has left Signal. The others still get the message."""

    def handle(self, request: ChatRequest) -> ChatReply:
        if not request.fields.get("recipients"):
            return ChatReply(400, {"error": "please provide at least one recipient"})
        errors = (
            {"errors": {"recipients": [{"reason": "UNREGISTERED_FAILURE"}]}} if self.has_lost_member else {}
        )
        return self.post(request.fields["message"], {"timestamp": "1", **errors}, 201)


class Slack(ChatService):
    """Source: docs.slack.dev, "Rate limits" and "Truncating content". The size of its "short bursts" is not given.

    The size is confirmed only by quotations of that page, and for the field ``text``. For an attachment, it is assumed.
    By the changelog of 13 July 2026, a phone's notification has only that field.
    """

    RATES: ClassVar = {"": (1, 1.0)}

    def handle(self, request: ChatRequest) -> ChatReply:
        (attachment,) = request.fields["attachments"]
        lines = (request.fields["text"][:40_000], attachment.get("title"), attachment["text"][:40_000])
        return self.post(unescape("\n".join(filter(None, lines))), "ok")


class Teams(ChatService):
    """Source: learn.microsoft.com, "Create an Incoming Webhook", and adaptivecards.io, "TextBlock"."""

    RATES: ClassVar = {"": (4, 0.25)}
    NAMES_WAIT = False

    def handle(self, request: ChatRequest) -> ChatReply:
        if len(request.body) > 28_000:
            return ChatReply(413)
        blocks = request.fields["attachments"][0]["content"]["body"]
        # Without ``wrap``, a text is clipped to one line, which is short on a phone.
        lines = [block["text"][: None if block.get("wrap") else 30] for block in blocks if "text" in block]
        return self.post("\n".join(lines), "", 202)


class Telegram(ChatService):
    """Source: core.telegram.org/bots/api, "sendMessage", and /bots/faq: a group gets 20 messages a minute."""

    RATES: ClassVar = {"": (20, 3.0)}

    def handle(self, request: ChatRequest) -> ChatReply:
        if request.path.endswith("/getUpdates"):  # they are kept for a day
            return ChatReply(200, {"ok": True, "result": []})
        text = unescape(re.sub("<[^>]*>", "", request.fields["text"]))
        if len(text) > 4_096:
            return ChatReply(400, {"ok": False, "description": "Bad Request: message is too long"})
        return self.post(text, {"ok": True, "result": {}})


class Webex(ChatService):
    """Source: developer.webex.com, "Create a Message" and "Rate Limiting and the Webex API".

    The latter confirms ``Retry-After``, and says that the rates vary; 300 in a minute are assumed. The size is
    confirmed only by client libraries that quote the former.
    """

    RATES: ClassVar = {"": (300, 0.2)}

    def handle(self, request: ChatRequest) -> ChatReply:
        if len(request.fields["markdown"].encode()) > 7_439:
            return ChatReply(400, {"message": "the message is too long"})
        return self.post(request.fields["markdown"], "", 204)


class Zulip(ChatService):
    """Source: the default of ``RATE_LIMITING_RULES`` in older versions of Zulip's server, 200 requests a minute.

    It is assumed that Zulip cuts a topic at 60 characters and a message at 10,000, and that it sends ``Retry-After``.
    """

    RATES: ClassVar = {"": (200, 0.3)}

    def handle(self, request: ChatRequest) -> ChatReply:
        fields = request.fields
        topic = fields["topic"][:60] if fields["type"] == "stream" else ""
        return self.post(f"{topic}\n{fields['content'][:10_000]}", {"result": "success", "msg": "", "id": 1})
