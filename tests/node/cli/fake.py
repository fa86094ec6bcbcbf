"""A fake of a node's API. It records requests and answers them from a JSON file."""

import json
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import msgspec

DATA = Path(__file__).parent / "data"


@dataclass
class Request:
    method: str
    target: str
    headers: dict[str, str]
    body: Any


@dataclass
class FakeNode:
    """Answers by ``METHOD path?query``, then by ``METHOD path``, else with not_found."""

    answers: dict[str, Any]
    requests: list[Request] = field(default_factory=list)

    def __post_init__(self) -> None:
        node = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def _serve(self) -> None:
                length = int(self.headers.get("Content-Length") or 0)
                text = self.rfile.read(length)
                headers = {key.lower(): value for key, value in self.headers.items()}
                body = json.loads(text) if headers.get("content-type") == "application/json" else None
                node.requests.append(Request(self.command, self.path, headers, body))
                answer = node.answer(self.command, self.path)
                if self.command in ("PUT", "PATCH") and "/rrsets/" in self.path and "index" in answer["body"]:
                    written = node.requests[-1].body
                    rdatas = [each for key in ("rdatas", "add", "remove") for each in written.get(key, ())]
                    answer = answer | {"body": answer["body"] | {"rdatas": rdatas}}
                reply = answer.get("body")
                is_write = self.command != "GET" and "dry_run=true" not in self.path
                if is_write and isinstance(reply, dict) and reply.get("changed"):
                    answer = {"headers": {"Qdns-Undo": str(reply["index"])}} | answer
                if answer.get("drop"):
                    self.close_connection = True
                    return
                self._send(answer)

            def _send(self, answer: dict[str, Any]) -> None:
                body = answer["body"]
                data = body if isinstance(body, bytes) else json.dumps(body).encode()
                data = body.encode() if isinstance(body, str) else data
                status = answer.get("status", 200)
                kind = "application/json" if status < 400 else "application/problem+json"
                self.send_response(status)
                self.send_header("Content-Type", answer.get("type", kind))
                self.send_header("Content-Length", str(len(data)))
                for key, value in answer.get("headers", {}).items():
                    self.send_header(key, value)
                self.end_headers()
                self.wfile.write(data)

            do_GET = do_PUT = do_DELETE = do_PATCH = do_POST = _serve  # noqa: N815

            def log_message(self, *_: object) -> None:
                """Suppress the request log."""

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.daemon_threads = True
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.003,))
        self._thread.start()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._server.server_address[1]}"

    @property
    def writes(self) -> list[Request]:
        return [each for each in self.requests if each.method != "GET"]

    def answer(self, method: str, target: str) -> dict[str, Any]:
        path = target.partition("?")[0]
        for key in (f"{method} {target}", f"{method} {path}"):
            if key in self.answers:
                response = self.answers[key]
                return response if "body" in response or "drop" in response else {"body": response}
        return problem(404, "not_found", f"no such path: {path}")

    def stop(self) -> None:
        self._server.shutdown()
        self._thread.join(5)
        self._server.server_close()


def problem(status: int, code: str, detail: str, hint: str = "", **more: Any) -> dict[str, Any]:
    """Return an error response of the API."""
    body = {
        "type": "about:blank",
        "title": code,
        "status": status,
        "code": code,
        "detail": detail,
        "hint": hint,
    }
    return {"status": status, "body": body | more}


def complete(shape: type[msgspec.Struct], **given: Any) -> dict[str, Any]:
    """Return the JSON of a response with the given fields, and empty values in the other required ones."""
    fields = msgspec.inspect.type_info(shape).fields
    return {field.name: _empty(field.type) for field in fields if field.required} | given


def _empty(info: msgspec.inspect.Type) -> Any:
    match info:
        case msgspec.inspect.Metadata():
            return _empty(info.type)
        case msgspec.inspect.StructType():
            return complete(info.cls)
        case msgspec.inspect.LiteralType():
            return info.values[0]
        case msgspec.inspect.UnionType():
            return None if info.includes_none else _empty(info.types[0])
    return {
        msgspec.inspect.BoolType: False,
        msgspec.inspect.IntType: 0,
        msgspec.inspect.FloatType: 0.0,
        msgspec.inspect.StrType: "",
        msgspec.inspect.DictType: {},
    }.get(type(info), [])


def scene(name: str) -> dict[str, Any]:
    """Read a file of responses. ``@`` names a file that it extends."""
    answers = json.loads((DATA / f"{name}.json").read_text("utf-8"))
    base = answers.pop("@", None)
    return {**(scene(base) if base else {}), **answers}


Serve = Callable[[Any], FakeNode]
"""The type of the fixture ``serve``, which starts a fake node."""
