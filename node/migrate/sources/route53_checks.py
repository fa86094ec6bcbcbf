"""Health checks of Route 53: the output of ``aws route53 list-health-checks``."""

import re
from pathlib import Path

import msgspec

from node.cli.errors import os_reason, usage
from node.migrate.sources.policies import HealthCheck, Inexact, Table
from node.migrate.sources.source import CheckConfig, plain_name, read_text

_HINT = "aws route53 list-health-checks > checks.json"
_SCHEMES = {"HTTP": "http", "HTTP_STR_MATCH": "http", "HTTPS": "https", "HTTPS_STR_MATCH": "https"}
_TIMEOUTS = {"TCP": "10s", "HTTP": "6s", "HTTPS": "6s", "HTTP_STR_MATCH": "8s", "HTTPS_STR_MATCH": "8s"}
"""For HTTP, Route 53 waits 4 seconds for the connection, 2 for the status, and 2 more for a body to search."""


class _Check(msgspec.Struct, rename="pascal"):
    id: str
    health_check_config: CheckConfig


class _Listing(msgspec.Struct, rename="pascal"):
    health_checks: list[_Check]


def read_health_checks(path: Path) -> dict[str, CheckConfig]:
    """Return the checks of a file by their IDs. Raises ``Failure``."""
    try:
        listing = msgspec.json.decode(read_text(path), type=_Listing)
    except OSError as error:
        raise usage(f"cannot read {path}: {os_reason(error)}") from None
    except (msgspec.DecodeError, RecursionError) as error:
        raise usage(f"{path} is not a list of Route 53 health checks: {error}", _HINT) from None
    return {check.id: check.health_check_config for check in listing.health_checks}


def translate_check(config: CheckConfig) -> HealthCheck | None:
    """Return the check for a service; None if it always passes. Raises ``Inexact``."""
    if config.inverted:
        raise Inexact("it is inverted")
    if config.disabled:
        return None
    check: Table
    if config.type == "TCP":
        check = {"tcp": f"{{}}:{config.port}"}
    elif config.type in _SCHEMES:
        check = _web_check(_SCHEMES[config.type], config.port, config.resource_path)
        if config.type.endswith("_STR_MATCH"):
            check["expect_body"] = re.escape(config.search_string)
    else:
        raise Inexact(f"it has the type {config.type}")
    interval = f"{config.request_interval}s"
    keys = {
        "healthcheck": check,
        "interval": interval,
        "recheck": interval,
        "timeout": _TIMEOUTS[config.type],
        "rise": config.failure_threshold,
        "fall": config.failure_threshold,
    }
    return HealthCheck(keys, config.address, config.host and plain_name(config.host))


def _web_check(scheme: str, port: int, path: str) -> Table:
    """Return an HTTP or HTTPS check that behaves like that of Route 53.

    Port 0 stands for the default port of the scheme. Route 53 accepts any certificate and counts a redirect as
    a success, but it does not accept the status 429.
    """
    url = f"{scheme}://{{}}{f':{port}' if port else ''}/{path.removeprefix('/')}"
    check: Table = {"url": url, "follow_redirects": False, "expect_status": ["200-399"]}
    return check | {"verify": False} if scheme == "https" else check
