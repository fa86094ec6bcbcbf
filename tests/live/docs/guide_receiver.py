"""Stand in for the receiver of a guide on port 8080, in the background: ntfy, or a webhook that accepts every event.

If the argument names a file, it gets a line for each alert: the body for the webhook, and ``TOPIC: TITLE`` for ntfy.
"""

import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[3]))

from tests.support.notify.chat_server import ChatServer
from tests.support.notify.chat_services import ChatReply, ChatRequest, Ntfy


def append_to_inbox(line: str) -> None:
    if len(sys.argv) > 1:
        with Path(sys.argv[1]).open("a", encoding="utf-8") as inbox:
            inbox.write(f"{line}\n")


class GuideReceiver(Ntfy):
    def respond(self, request: ChatRequest) -> ChatReply:
        if "Qdns-Event" in request.headers:
            append_to_inbox(request.body.decode())
            return ChatReply(200)
        append_to_inbox(f"{request.fields['topic']}: {request.fields.get('title', '')}")
        return super().respond(request)


if __name__ == "__main__":
    server = ChatServer(GuideReceiver(), ("127.0.0.1", 8080))
    if os.fork() == 0:
        server.serve_forever()
