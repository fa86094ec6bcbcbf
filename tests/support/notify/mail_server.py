"""A stand-in for a mail server.

Source: RFC 5321. It enforces the order of commands (section 4.1.4), 7-bit data (2.4), and the smallest limits that a
server may have (4.5.3.1). The RFC has no rates.
"""

import socketserver
from dataclasses import dataclass, field
from typing import Any

from node.notify.settings import Mail

LISTED_DOMAIN = "listed.test"
"""A filter of the content refuses each mail that names it."""


@dataclass
class SmtpDialog:
    """The state of one connection."""

    extension: str = ""
    messages: list[bytes] = field(default_factory=list)
    _is_greeted: bool = False
    _recipients: int | None = None
    """None before ``MAIL``."""
    _data: list[bytes] | None = None

    @property
    def is_in_data(self) -> bool:
        return self._data is not None

    def respond(self, line: bytes) -> str:
        """Return the reply to a line; an empty text within the data."""
        if self._data is not None:
            if line != b".\r\n":
                self._data.append(line.removeprefix(b"."))
                return ""
            lines = self._data
            self._data = None
            self._recipients = None
            return self._take(lines)
        if len(line) > 512:
            return "500 line too long"
        return self._run(line[:4].upper())

    def _run(self, command: bytes) -> str:
        if command in (b"EHLO", b"HELO"):
            self._is_greeted = True
            self._recipients = None
            return f"250-here\r\n250-{self.extension}\r\n250 SIZE" if self.extension else "250 here"
        if command == b"MAIL" and self._is_greeted and self._recipients is None:
            self._recipients = 0
            return "250 ok"
        if command == b"RCPT" and self._recipients is not None:
            self._recipients += 1
            return "250 ok" if self._recipients <= 100 else "452 too many recipients"
        if command == b"DATA" and self._recipients:
            self._data = []
            return "354 go on"
        if command == b"RSET":
            self._recipients = None
        replies = {b"RSET": "250 ok", b"AUTH": "235 hello", b"STAR": "220 go on", b"QUIT": "221 bye"}
        return replies.get(command, "503 bad sequence of commands")

    def _take(self, lines: list[bytes]) -> str:
        data = b"".join(lines)
        if any(len(line) > 1_000 for line in lines) or not data.isascii():
            return "500 a line is too long, or not ASCII"
        if len(data) > 64 * 1024:
            return "552 too much mail data"
        if LISTED_DOMAIN.encode() in data:
            return "554 5.7.1 the text names a listed domain"
        self.messages.append(data)
        return "250 taken"


class MailServer(socketserver.ThreadingTCPServer):
    """Accepts mail, or rejects a command: with any arguments, or only with the given ones."""

    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, rejected: str = "", extension: str = "") -> None:
        self.messages: list[bytes] = []
        self.lines: list[bytes] = []
        """The commands that it got."""
        self.refusal = "550 5.7.1 not you"
        owner = self

        class Handler(socketserver.StreamRequestHandler):
            def handle(self) -> None:
                dialog = SmtpDialog(extension, owner.messages)
                self.reply("220 here" if rejected != "GREETING" else "421 4.3.2 closing\x1b[0m")
                while line := self.rfile.readline():
                    if not dialog.is_in_data:
                        owner.lines.append(line)
                        if rejected in (line.split()[0].upper().decode(), line.strip().decode()):
                            self.reply(owner.refusal)
                            continue
                    if reply := dialog.respond(line):
                        self.reply(reply)

            def reply(self, text: str) -> None:
                self.wfile.write(text.encode() + b"\r\n")

        super().__init__(("127.0.0.1", 0), Handler)

    def channel(self, **fields: Any) -> Mail:
        port = self.server_address[1]
        return Mail(
            "127.0.0.1", port, "none", "dns@example.net", ("ops@example.net", "b@example.net"), **fields
        )
