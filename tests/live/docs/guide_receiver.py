"""Stand in for the chat service of a guide: accept every POST on port 8080, in the background.

If the argument names a file, each body is appended to it as a line.
"""

import os
import sys
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import TCPServer


class AcceptingHandler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if len(sys.argv) > 1:
            with Path(sys.argv[1]).open("ab") as inbox:
                inbox.write(body + b"\n")
        self.send_response(200)
        self.end_headers()


if __name__ == "__main__":
    server = TCPServer(("127.0.0.1", 8080), AcceptingHandler)
    if os.fork() == 0:
        server.serve_forever()
