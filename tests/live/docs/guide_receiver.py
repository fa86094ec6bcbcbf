"""Stand in for the chat service of a guide: accept every POST on port 8080, in the background."""

import os
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer


class AcceptingHandler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()


if __name__ == "__main__":
    server = TCPServer(("127.0.0.1", 8080), AcceptingHandler)
    if os.fork() == 0:
        server.serve_forever()
