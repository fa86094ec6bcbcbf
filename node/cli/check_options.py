"""Options of a health check that its URL has no place for."""

from collections.abc import Callable
from typing import Any, BinaryIO

import click

from node.cli.errors import usage
from node.cli.output import Json

_OPTIONS: tuple[tuple[str, str, dict[str, Any], str], ...] = (
    ("--method", "method", {"metavar": "METHOD"}, "HTTP method of the check (GET)."),
    ("--host", "host", {"metavar": "NAME"}, "Name for the Host header and TLS (the service's name)."),
    (
        "--header",
        "headers",
        {"metavar": "'NAME: VALUE'", "multiple": True},
        "HTTP header of the check; repeatable. For secrets, use --credentials.",
    ),
    (
        "--body-file",
        "body",
        {"type": click.File("rb"), "metavar": "FILE"},
        "File with the body of the HTTP request; - for standard input.",
    ),
    ("--expect-body", "expect_body", {"metavar": "PATTERN"}, "Regular expression that must match the body."),
    (
        "--follow-redirects",
        "follow_redirects",
        {"is_flag": True},
        "Follow redirects that stay on the endpoint.",
    ),
    (
        "--credentials",
        "credentials",
        {"metavar": "NAME"},
        "Password, token or client certificate in [checks.credentials.NAME] of each node.",
    ),
)


def check_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options to a command."""
    for option, field, attributes, text in reversed(_OPTIONS):
        function = click.option(option, field, help=text, **attributes)(function)
    return function


def pop_check(url: str, options: dict[str, Any]) -> str | Json:
    """Remove the check's options from those of a command; return the check for the API. Raises ``Failure``."""
    values = {field: options.pop(field) for _, field, _, _ in _OPTIONS}
    given = {field: value for field, value in values.items() if value}
    if not given:
        return url
    from node.health.check import BadCheck, check_row, has_option, read_check  # slow to import

    try:
        check = read_check(url)
    except BadCheck as error:
        raise usage(str(error), error.suggestion) from None
    for option, field, _, _ in _OPTIONS:
        if field in given and not has_option(check.kind, field):
            raise usage(f"{option} has no meaning in a check of kind {check.kind}", f"remove {option}")
    if "headers" in given:
        given["headers"] = _read_headers(given["headers"])
    if "body" in given:
        given["body"] = _read_body(given["body"])
    return check_row(check) | given


def _read_headers(lines: tuple[str, ...]) -> dict[str, str]:
    headers = {}
    for line in lines:
        name, colon, value = line.partition(":")
        if not colon or name in headers:
            raise usage("each --header needs its own name and a value", "--header 'Accept: text/plain'")
        headers[name] = value.strip()
    return headers


def _read_body(file: BinaryIO) -> str:
    from node.health.service import REQUEST_BODY_BYTES_MAX

    data = file.read(REQUEST_BODY_BYTES_MAX + 1)
    if len(data) > REQUEST_BODY_BYTES_MAX:
        raise usage(f"the body is larger than {REQUEST_BODY_BYTES_MAX // 1024} KiB", "use a smaller file")
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise usage("the body is not UTF-8 text", "use a text file") from None
