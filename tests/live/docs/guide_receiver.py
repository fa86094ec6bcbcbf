"""Stand in for the receiver of a guide on port 8080, in the background: ntfy, or a webhook that accepts every event.

If the argument names a file, the body of each event for the webhook is appended to it as a line.
"""

import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[3]))

from tests.support.notify.chat_server import ChatServer
from tests.support.notify.chat_services import ChatReply, ChatRequest, Ntfy


class GuideReceiver(Ntfy):
    def respond(self, request: ChatRequest) -> ChatReply:
        if "Qdns-Event" not in request.headers:
            return super().respond(request)
        if len(sys.argv) > 1:
            with Path(sys.argv[1]).open("ab") as inbox:
                inbox.write(request.body + b"\n")
        return ChatReply(200)


if __name__ == "__main__":
    server = ChatServer(GuideReceiver(), ("127.0.0.1", 8080))
    if os.fork() == 0:
        server.serve_forever()
