"""Serves a stand-in for a chat service over HTTP."""

from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from tests.support.notify.chat_services import ChatRequest, ChatService


class ChatHandler(BaseHTTPRequestHandler):
    server: "ChatServer"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        reply = self.server.service.respond(ChatRequest(self.command, self.path, body, dict(self.headers)))
        self.send_response(reply.status)
        for name, value in reply.headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(reply.body)

    def do_PUT(self) -> None:
        self.do_POST()

    def do_GET(self) -> None:
        self.do_POST()

    def log_message(self, *_: object) -> None:
        pass


class ChatServer(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True

    def __init__(
        self,
        service: ChatService,
        address: tuple[str, int] = ("127.0.0.1", 0),
        handler: type[ChatHandler] = ChatHandler,
    ) -> None:
        super().__init__(address, handler)
        self.service = service
        self.address = f"{address[0]}:{self.server_address[1]}"
