"""Webhooks, scripts and mail."""

import asyncio
import dataclasses
import email
import email.policy
import hashlib
import hmac
import json
import socket
import socketserver
import ssl
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import msgspec
import pytest
import requests
import trustme
from urllib3.exceptions import InsecureRequestWarning

from node.dns.worker.process import start_ticks
from node.notify import chat, chat_requests, mail, program, webhook
from node.notify.chat import is_supported, send_chat
from node.notify.mail import build_message, send_mail
from node.notify.program import run_script
from node.notify.retry_after import read_asked_wait_s
from node.notify.settings import Chat, Mail, Script, Webhook
from node.notify.webhook import send_webhook
from node.state.notification import Notification, NotificationError, PartlyAcceptedError, local_event
from node.state.state import Event
from node.util.http_client import HttpError, Limits, fetch
from tests.support.notify.chat_server import ChatServer
from tests.support.notify.chat_services import Ntfy
from tests.support.notify.mail_server import LISTED_DOMAIN, MailServer
from tests.support.probe.virtual_time import run_virtually
from tests.support.wait import wait_until

DOWN = Event(
    48_190,
    2,
    1_700_000_000_000,
    "verdict.changed",
    "www.example.com 192.0.2.10",
    {"service": "www.example.com.", "endpoint": "192.0.2.10", "before": "up", "after": "down"}
    | {"votes": "2", "voters": "3", "evidence": "connection refused"},
)
NOTIFICATION = Notification("prod", DOWN)
SECRET = b"a secret that nobody knows"


# --- webhook --------------------------------------------------------------------------------------


class WebhookServer:
    """A web server with a fixed response."""

    def __init__(self, status: int = 204, headers: dict[str, str] | None = None, body: bytes = b"") -> None:
        self.requests: list[tuple[dict[str, str], bytes]] = []
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                data = self.rfile.read(int(self.headers["Content-Length"]))
                receiver.requests.append(({key.lower(): value for key, value in self.headers.items()}, data))
                self.send_response(status)
                for key, value in {"Content-Length": str(len(body)), **(headers or {})}.items():
                    self.send_header(key, value)
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_address[1]}/hook?key=hidden"


@contextmanager
def serving(server: socketserver.BaseServer) -> Iterator[None]:
    thread = threading.Thread(target=server.serve_forever, args=(0.003,))
    thread.start()
    try:
        yield
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def test_webhook() -> None:
    receiver = WebhookServer()
    with serving(receiver.server):
        for _ in range(2):
            asyncio.run(
                send_webhook(Webhook(receiver.url, SECRET), NOTIFICATION, "ns1", lambda: 1_700_000_007.9)
            )
    (headers, body), (repeated_headers, repeated) = receiver.requests
    assert tuple(headers[key] for key in ("idempotency-key", "qdns-event", "qdns-node")) == (
        "48190-2-1700000000000",
        "endpoint.down",
        "ns1",
    )
    digest = hmac.new(SECRET, b"1700000007." + body, hashlib.sha256).hexdigest()
    assert headers["qdns-signature"] == f"t=1700000007,v1={digest}"
    reply = json.loads(body)
    assert tuple(reply[key] for key in ("index", "event", "severity", "phase", "at")) == (
        48190,
        "endpoint.down",
        "warning",
        "problem",
        "2023-11-14T22:13:20.000+00:00",
    )
    assert reply["data"] == DOWN.data
    assert body == repeated
    assert headers["idempotency-key"] == repeated_headers["idempotency-key"]


@pytest.mark.parametrize(
    ("status", "is_permanent"),
    [(400, True), (404, False), (422, True), (429, False), (500, False), (302, False)],
)
def test_webhook_errors(status: int, is_permanent: bool) -> None:
    """Redirects are not followed."""
    other_server = WebhookServer()
    receiver = WebhookServer(status, {"Location": other_server.url}, b"because\x1b[31m of\nthis")
    with serving(other_server.server), serving(receiver.server), pytest.raises(NotificationError) as caught:
        asyncio.run(send_webhook(Webhook(receiver.url), NOTIFICATION, "ns1"))
    assert caught.value.is_permanent == is_permanent
    assert other_server.requests == []
    assert str(caught.value) == f"the receiver answered HTTP {status}: because [31m of this"
    assert "hidden" not in str(caught.value)


@pytest.mark.parametrize(
    ("status", "header", "wait_s"), [(429, "30", 30), (503, "86400", 300), (429, "soon", 0), (404, "30", 0)]
)
def test_webhook_asks_for_a_wait(status: int, header: str, wait_s: int) -> None:
    receiver = WebhookServer(status, {"Retry-After": header}, b"slow down")
    with serving(receiver.server), pytest.raises(NotificationError) as caught:
        asyncio.run(send_webhook(Webhook(receiver.url), NOTIFICATION, "ns1"))
    assert read_asked_wait_s(str(caught.value)) == wait_s


def test_unreachable_webhook(monkeypatch: pytest.MonkeyPatch) -> None:
    """The error has no part of the URL, which may be secret."""
    monkeypatch.setattr(webhook, "READ_TIMEOUT_S", 0.1)

    class Silent(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            self.request.recv(65_536)
            done.wait(5)

    done = threading.Event()
    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Silent)
    address = f"http://127.0.0.1:{server.server_address[1]}/hidden"
    with serving(server):
        with pytest.raises(NotificationError, match="did not respond in time") as silent:
            asyncio.run(send_webhook(Webhook(address), NOTIFICATION, "ns1"))
        done.set()
    with pytest.raises(NotificationError, match="cannot be reached") as closed:
        asyncio.run(send_webhook(Webhook(address), NOTIFICATION, "ns1"))
    assert "hidden" not in str(silent.value) + str(closed.value)


# --- chat -----------------------------------------------------------------------------------------


class RedirectingServer(ThreadingHTTPServer):
    """Answers its first requests with these redirects, and all later ones with 200."""

    def __init__(self, *statuses: int) -> None:
        remaining = list(statuses)
        bodies: list[bytes] = []

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                bodies.append(self.rfile.read(int(self.headers.get("Content-Length", 0))))
                self.send_response(remaining.pop(0) if remaining else 200)
                self.send_header("Location", "/elsewhere")
                self.end_headers()

            def do_GET(self) -> None:
                self.do_POST()

            def do_PUT(self) -> None:
                self.do_POST()

            def log_message(self, *_: object) -> None:
                pass

        super().__init__(("127.0.0.1", 0), Handler)
        self.bodies = bodies
        self.address = f"127.0.0.1:{self.server_address[1]}"


@pytest.mark.parametrize("statuses", [(301,), (302,), (303,), (307, 302), (308, 307, 301), (302, 307)])
def test_chat_fails_at_a_redirect_that_drops_the_message(statuses: tuple[int, ...]) -> None:
    server = RedirectingServer(*statuses)
    with serving(server), pytest.raises(NotificationError, match=r"HTTP 30[123]"):
        asyncio.run(send_chat(Chat(f"ntfy://{server.address}/topic"), NOTIFICATION))


@pytest.mark.parametrize("statuses", [(307,), (308,), (307, 308)])
def test_chat_follows_a_redirect_that_keeps_the_message(statuses: tuple[int, ...]) -> None:
    server = RedirectingServer(*statuses)
    with serving(server):
        asyncio.run(send_chat(Chat(f"ntfy://{server.address}/topic"), NOTIFICATION))
    assert [b"192.0.2.10" in body for body in server.bodies] == [True] * (len(statuses) + 1)


@pytest.mark.parametrize(("method", "status"), [("get", 200), ("put", 301)])
def test_only_a_lookup_of_a_chat_service_may_lose_its_body(method: str, status: int) -> None:
    """Matrix sends a body even with the GET that looks for its server, and sends its messages with PUT."""
    server = RedirectingServer(301)
    with serving(server):
        response = chat_requests._exchange(
            method, f"http://{server.address}/", time.monotonic() + 30, {"data": "null"}
        )
    assert response.status_code == status


def test_chat_is_not_sent_after_a_lookup_that_outlasts_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first attempt cannot be stopped, and the second waits for it. Both are given up, and so are never sent."""
    server = ChatServer(Ntfy())
    channel = Chat(f"ntfy://{server.address}/topic")
    session = chat.get_session(channel)
    hangs = threading.Event()
    answers = threading.Event()
    look_up = socket.getaddrinfo

    def hang_once(*arguments: Any, **options: Any) -> Any:
        if not hangs.is_set():
            hangs.set()
            answers.wait(60)
        return look_up(*arguments, **options)

    async def send(cluster: str) -> None:
        await send_chat(channel, dataclasses.replace(NOTIFICATION, cluster=cluster))

    async def main() -> None:
        with monkeypatch.context() as patch:
            patch.setattr(chat, "TIMEOUT_S", 0.3)
            for cluster in ("first", "second"):
                with pytest.raises(NotificationError, match="did not respond in time"):
                    await send(cluster)
        answers.set()
        await send("third")

    assert session._services  # the import of Apprise must not use up the first attempt
    monkeypatch.setattr(chat, "TIMEOUT_S", 60)
    monkeypatch.setattr(socket, "getaddrinfo", hang_once)
    with serving(server):
        asyncio.run(main())
    assert [message.split()[-1] for message in server.service.messages] == ["third"]


def test_wait_for_the_previous_chat_message_is_no_part_of_the_attempt(monkeypatch: pytest.MonkeyPatch) -> None:
    async def send_slowly(*_: object) -> str:
        async with service:
            await asyncio.sleep(9)
        return "ntfy"

    async def main() -> list[str]:
        return await asyncio.gather(*(send_chat(Chat("ntfy://chat.test/slow"), NOTIFICATION) for _ in range(2)))

    service = asyncio.Lock()
    monkeypatch.setattr(chat, "run_in_own_thread", send_slowly)
    assert run_virtually(main) == ["ntfy", "ntfy"]


def test_chat_message_with_several_notifications() -> None:
    with serving(server := ChatServer(Ntfy())):
        asyncio.run(send_chat(Chat(f"ntfy://{server.address}/dns"), *[NOTIFICATION] * 100))
    (request,) = server.service.requests
    body = request.fields
    assert body["title"] == f"{NOTIFICATION.title} (and 99 more)"
    assert body["message"].startswith("Decided by 2 of 3 nodes\nAlso:\n" + f"{NOTIFICATION.title}\n" * 20)
    assert "For the rest, see qdns status" in body["message"]
    assert len(body["title"] + body["message"]) < 2_000


def test_chat(tmp_path: Path) -> None:
    """The text has the cause. Errors have no part of the URL, and a URL cannot name what the node reads."""
    server = ChatServer(Ntfy())
    address = server.address
    with serving(server):
        assert asyncio.run(send_chat(Chat(f"ntfy://{address}/hidden-topic"), NOTIFICATION)) == "ntfy"
    body = server.service.requests[0].fields
    assert body["title"] == "www.example.com: 192.0.2.10 is down (connection refused)"
    assert body["message"] == "Decided by 2 of 3 nodes\nCluster: prod"
    with pytest.raises(NotificationError, match="connection refused") as closed:
        asyncio.run(send_chat(Chat(f"ntfy://{address}/hidden-topic"), NOTIFICATION))
    assert "hidden" not in str(closed.value)
    (tmp_path / "file").write_text("{}")
    assert is_supported("workflows://host.test/workflow/signature/")
    for url in (
        f"workflows://host.test/workflow/signature/?template={tmp_path}/file",
        "workflows://host.test/workflow/signature/?template=http://127.0.0.1/",
        "syslog://",
        "https://x.test/",
    ):
        assert not is_supported(url)


# --- script ---------------------------------------------------------------------------------------


def python_script(code: str, *words: str) -> Script:
    return Script((sys.executable, "-c", code, *words))


def test_script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OUR_SECRET", "hunter2")
    out = tmp_path / "out"
    code = (
        "import os,sys,json; json.dump([dict(os.environ), "
        "json.load(sys.stdin), sys.argv[1:]], open(sys.argv[1],'w'))"
    )
    assert asyncio.run(run_script(python_script(code, str(out), "$(touch x); *"), NOTIFICATION)) == "exit 0"
    environment, body, words = json.loads(out.read_text())
    assert "OUR_SECRET" not in environment
    expected = ("endpoint.down", "warning", "problem", "48190-2-1700000000000", "192.0.2.10")
    keys = ("QDNS_EVENT", "QDNS_SEVERITY", "QDNS_PHASE", "QDNS_ID", "QDNS_ENDPOINT")
    assert tuple(environment[key] for key in keys) == expected
    assert environment["QDNS_ENDPOINT_NAME"] == body["endpoint_name"]
    assert NOTIFICATION.body() == body
    assert words == [str(out), "$(touch x); *"]


def test_script_errors() -> None:
    with pytest.raises(NotificationError, match="exited with code 3: no way out"):
        asyncio.run(
            run_script(python_script("print('no way\\n out' + ' '*100000); raise SystemExit(3)"), NOTIFICATION)
        )
    with pytest.raises(NotificationError, match="cannot be run: No such file"):
        asyncio.run(run_script(Script(("/nowhere/at/all",)), NOTIFICATION))


def test_script_timeout_kills_child_processes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program, "DEADLINE_S", 1.0)
    out = tmp_path / "pid"
    script = Script(("/bin/sh", "-c", f"sleep 60 & echo $! > {out}; wait"))
    with pytest.raises(NotificationError, match="did not finish within 1 s"):
        asyncio.run(run_script(script, NOTIFICATION))
    child = int(out.read_text())
    wait_until(lambda: not start_ticks(child), "the child is killed", timeout_s=30)  # less than it sleeps


# --- mail -----------------------------------------------------------------------------------------


def test_mail() -> None:
    """An event cannot add a header."""
    evil = Notification(
        "prod",
        local_event(
            "notification.abandoned", 7, 1_700_000_000_000, "x\r\nBcc: evil@test", "k", detail="a\n\n.\nb"
        ),
    )
    with serving(server := MailServer()):
        assert asyncio.run(send_mail(server.channel(), [evil, NOTIFICATION])) == "2 in a mail"
        asyncio.run(send_mail(server.channel(), [evil, NOTIFICATION]))
    first, second = server.messages
    assert first == second
    message = email.message_from_bytes(first, policy=email.policy.default)
    assert message["Subject"] == "[prod] x Bcc: evil@test: a . b and 1 more"
    assert None is message["Bcc"]
    assert message["From"] == "dns@example.net"
    assert message["To"] == "ops@example.net, b@example.net"
    assert message["Auto-Submitted"] == "auto-generated"
    assert message.get_content().splitlines() == [
        "2023-11-14T22:13:20.000+00:00  notification.abandoned",
        "",
        "www.example.com: 192.0.2.10 is down (connection refused)",
        "Decided by 2 of 3 nodes",
        "2023-11-14T22:13:20.000+00:00  endpoint.down",
    ]
    assert sorted(line for line in server.lines if line.startswith(b"RCPT")) == sorted(
        [b"RCPT TO:<ops@example.net>\r\n", b"RCPT TO:<b@example.net>\r\n"] * 2
    )


@pytest.mark.parametrize(
    ("rejected", "text"),
    [
        ("GREETING", "the mail server said 421: 4.3.2 closing [0m"),
        ("MAIL", "the mail server said 550: 5.7.1 not you"),
        (
            "RCPT",
            "the mail server rejected ops@example.net (550: 5.7.1 not you), b@example.net (550: 5.7.1 not you)",
        ),
        (
            "RCPT TO:<b@example.net>",
            "the mail server rejected b@example.net (550: 5.7.1 not you), but accepted the other recipients",
        ),
        ("DATA", "the mail server said 550: 5.7.1 not you"),
        ("AUTH", "the mail server said 550: 5.7.1 not you"),
    ],
)
def test_mail_errors(rejected: str, text: str) -> None:
    fields = {"user": "u", "password": "hunter2hunter2"} if rejected == "AUTH" else {}
    with serving(server := MailServer(rejected, "AUTH PLAIN")), pytest.raises(NotificationError) as caught:
        asyncio.run(send_mail(server.channel(**fields), [NOTIFICATION]))
    assert str(caught.value) == text


@pytest.mark.parametrize("refusal", ["550 no such mailbox", "450 try later"])
@pytest.mark.parametrize(
    ("rejected", "kind", "mails"),
    [("RCPT TO:<b@example.net>", PartlyAcceptedError, 1), ("RCPT", NotificationError, 0)],
)
def test_rejected_recipients(refusal: str, rejected: str, kind: type, mails: int) -> None:
    server = MailServer(rejected)
    server.refusal = refusal
    with serving(server), pytest.raises(NotificationError) as caught:
        asyncio.run(send_mail(server.channel(), [NOTIFICATION]))
    assert type(caught.value) is kind
    assert not caught.value.is_permanent
    assert len(server.messages) == mails


@pytest.mark.parametrize(
    ("rejected", "refusal", "is_permanent"),
    [("DATA", "451 try later", False), ("MAIL", "550 not you", False), ("MAIL", "552 too large", True)],
)
def test_only_a_refusal_of_the_mail_itself_is_permanent(
    rejected: str, refusal: str, is_permanent: bool
) -> None:
    server = MailServer(rejected)
    server.refusal = refusal
    with serving(server), pytest.raises(NotificationError) as caught:
        asyncio.run(send_mail(server.channel(), [NOTIFICATION]))
    assert caught.value.is_permanent == is_permanent


def test_filter_accepts_a_refused_mail_without_its_text() -> None:
    listed = Notification("prod", local_event("node.down", 7, 0, LISTED_DOMAIN, "key", detail=LISTED_DOMAIN))
    with serving(server := MailServer()):
        with pytest.raises(NotificationError, match="554") as caught:
            asyncio.run(send_mail(server.channel(), [listed]))
        asyncio.run(send_mail(server.channel(), [dataclasses.replace(listed, is_withheld=True)]))
    assert caught.value.is_permanent
    assert len(server.messages) == 1


def test_long_text_in_another_script_keeps_to_the_limits_of_smtp() -> None:
    event = local_event("problem.started", 7, 0, "code", "key", detail="\N{GREEK SMALL LETTER OMEGA}" * 2_000)
    with serving(server := MailServer()):
        asyncio.run(send_mail(server.channel(), [Notification("prod", event)]))
    assert len(server.messages) == 1


@pytest.mark.parametrize("event", [DOWN, local_event("events.missed", 7, 0, "cluster", "1")])
def test_id_does_not_repeat_after_a_restore(event: Event) -> None:
    later = msgspec.structs.replace(event, at_ms=event.at_ms + 1)
    assert Notification("prod", event).key != Notification("prod", later).key


def test_quoted_replies_are_short_and_printable() -> None:
    server = MailServer("RCPT")
    server.refusal = f"550-no\x1b[2J\r\n550 {'x' * 5_000}"
    recipients = tuple(f"user{number}@example.net" for number in range(10))
    with serving(server), pytest.raises(NotificationError) as caught:
        asyncio.run(send_mail(dataclasses.replace(server.channel(), to=recipients), [NOTIFICATION]))
    text = str(caught.value)
    assert text.isprintable()
    assert len(text) < 700
    assert [recipient for recipient in recipients if recipient not in text] == []


def test_no_password_without_tls() -> None:
    server = MailServer()
    channel = dataclasses.replace(server.channel(user="u", password="hunter2hunter2"), tls="starttls")
    with serving(server), pytest.raises(NotificationError, match="cannot be used"):
        asyncio.run(send_mail(channel, [NOTIFICATION]))
    assert not any(b"AUTH" in line for line in server.lines)


def test_untrusted_mail_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its certificate is named. The own host name is not looked up in DNS, which can be what fails."""
    monkeypatch.setattr(socket, "getfqdn", lambda: pytest.fail("looked up"))
    server = MailServer()
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    trustme.CA().issue_cert("127.0.0.1").configure_cert(context)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    channel = dataclasses.replace(server.channel(), tls="implicit")
    with serving(server), pytest.raises(NotificationError, match="certificate cannot be verified"):
        asyncio.run(send_mail(channel, [NOTIFICATION]))


def test_timeout_of_slow_mail_server(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mail, "DEADLINE_S", 0.5)
    ended = threading.Event()

    class SlowServer(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            try:
                while not ended.wait(0.05):
                    self.wfile.write(b"220-more\r\n")
            except OSError:
                ended.set()

    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), SlowServer)
    server.daemon_threads = True
    channel = Mail("127.0.0.1", server.server_address[1], "none", "a@b", ("c@d",))
    with serving(server), pytest.raises(NotificationError, match="did not respond in time"):
        asyncio.run(send_mail(channel, [NOTIFICATION]))
    wait_until(ended.is_set, "the connection is closed")


@pytest.mark.parametrize(
    ("kinds", "worst"),
    [
        (("quorum.restored", "node.down"), 1),
        (("node.down", "quorum.lost", "node.down"), 1),
        (("node.down", "node.down"), 0),
        (("node.up", "quorum.restored"), 0),
    ],
)
def test_subject_names_the_worst_problem(kinds: tuple[str, ...], worst: int) -> None:
    notifications = [
        Notification("prod", local_event(kind, 7, 0, f"ns{number}", "key", detail=f"about ns{number}"))
        for number, kind in enumerate(kinds)
    ]
    message = build_message(Mail("127.0.0.1", 25, "none", "a@b", ("c@d",)), notifications)
    assert message["Subject"] == f"[prod] {notifications[worst].title} and {len(kinds) - 1} more"
    for notification in notifications:
        assert notification.title in message["Subject"] + message.get_content()


def test_subject_of_single_event() -> None:
    channel = Mail("127.0.0.1", 25, "none", "a@b", ("c@d",))
    assert build_message(channel, [NOTIFICATION])["Subject"].endswith("192.0.2.10 is down (connection refused)")


@pytest.mark.parametrize(
    ("kind", "is_observation"), [("problem.started", True), ("node.down", True), ("zone.deleted", False)]
)
def test_node_that_noticed_an_event_is_not_its_author(kind: str, is_observation: bool) -> None:
    event = Event(7, 0, 1_700_000_000_000, kind, "subject", {"detail": "failover is frozen"}, "ns3")
    notification = Notification("prod", event)
    with serving(server := ChatServer(Ntfy())):
        asyncio.run(send_chat(Chat(f"ntfy://{server.address}/dns"), notification))
    (chat_text,) = server.service.messages
    mail_text = build_message(Mail("127.0.0.1", 25, "none", "a@b", ("c@d",)), [notification]).get_content()

    for text in (chat_text, mail_text):
        assert ("Reported by ns3" if is_observation else "By ns3") in text.splitlines()
    assert notification.body()["actor"] == "ns3"


def test_body_repeats_only_a_title_that_was_cut_off() -> None:
    detail = "failover is frozen"
    notification = Notification("prod", local_event("problem.started", 1, 1, "frozen", "key", detail=detail))
    assert notification.lines_below(f"[prod] {detail}") == ["Problem: frozen"]
    assert notification.lines_below("failover is ...") == [detail, "Problem: frozen"]


def test_only_chat_gains_the_cas_of_the_system(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    authority = trustme.CA()
    path = tmp_path / "ca.pem"
    system = ssl.get_default_verify_paths()._replace(openssl_cafile=str(path), openssl_capath="")
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: system)
    server_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    cluster_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.issue_cert("127.0.0.1").configure_cert(server_tls)
    trustme.CA().configure_trust(cluster_tls)
    server = ChatServer(Ntfy())
    server.socket = server_tls.wrap_socket(server.socket, server_side=True)
    chat_url = f"ntfys://{server.address}/alerts?mode=private"
    url = f"https://{server.address}/"

    with serving(server):
        with pytest.warns(InsecureRequestWarning):
            asyncio.run(send_chat(Chat(f"{chat_url}&verify=no"), NOTIFICATION))
        with pytest.raises(NotificationError, match="invalid certificate"):
            asyncio.run(send_chat(Chat(chat_url), NOTIFICATION))
        authority.cert_pem.write_to_path(path)
        assert asyncio.run(send_chat(Chat(chat_url), NOTIFICATION)) == "ntfy"

        with pytest.raises(HttpError, match="invalid certificate"):  # as nodes send requests to each other
            fetch("POST", url, Limits(30, 1024), body=b"{}", tls=cluster_tls)
        with pytest.raises(requests.exceptions.SSLError):
            requests.post(url, data=b"{}", timeout=30)
    assert len(server.service.messages) == 2
