"""Health checks and rules of services."""

from pathlib import Path

import pytest

from node.config.errors import ConfigError
from node.health.check import Check, Part
from node.health.flap_damping import Failback, FlapLimit
from node.health.verdict import Rule
from node.probe.credential_sources import credential_sources
from node.zone.name import from_text
from tests.node.config.helpers import MINIMAL, accepted, errors_of

HEAD = MINIMAL + '[checks.exec.queue]\nargv = ["/usr/lib/qdns/queue", "{}"]\n'


def service(check: str, more: str = "") -> str:
    return (
        HEAD
        + f'[[services]]\nfqdn = "www.example.com"\nendpoints = ["192.0.2.1"]\nhealthcheck = {check}\n{more}'
    )


@pytest.mark.parametrize(
    ("text", "check"),
    [
        ('"dns://{}:53"', Check("dns", 53)),
        (
            '{ dns = "{}:5300", query_name = "a.example.com", query_type = "AAAA", expect_rcodes = [0, 3] }',
            Check("dns", 5300, query_name=from_text("a.example.com"), query_type=28, expect_rcodes=(0, 3)),
        ),
        ('{ tls = "{}:853", host = "ns.example.com" }', Check("tls", 853, host="ns.example.com")),
        ('{ tls = "{}:853", host = "bücher.example." }', Check("tls", 853, host="xn--bcher-kva.example")),
        ('{ udp = "{}:514", send = "x", expect = "y" }', Check("udp", 514, send="x", expect="y")),
        ("{ icmp = true }", Check("icmp", 0)),
        ('{ grpc = "{}:50051", service = "shop.Cart" }', Check("grpc", 50051, grpc_service="shop.Cart")),
        (
            '{ url = "https://{}/", verify = false, tls = { warn_expiry = "14d" } }',
            Check("https", 443, verify=False, warn_expiry_days=14),
        ),
        (
            '{ url = "http://{}/", method = "POST", body = "ping", follow_redirects = false }',
            Check("http", 80, method="POST", body="ping", follow_redirects=False),
        ),
        ('{ exec = "queue" }', Check("exec", 0, command="queue")),
        (
            '{ url = "https://{}/", tls = { verify = false, warn_expiry = "14d" } }',
            Check("https", 443, verify=False, warn_expiry_days=14),
        ),
        (
            '{ parts = ["{}:22", "{}:23", { icmp = true, must_pass = true }], min_passing = 2 }',
            Check(
                "composite",
                0,
                parts=(Part(Check("tcp", 22)), Part(Check("tcp", 23)), Part(Check("icmp", 0), must_pass=True)),
                min_passing=2,
            ),
        ),
    ],
)
def test_kinds_of_checks(text: str, check: Check) -> None:
    assert accepted(service(text)).services[0].check == check


@pytest.mark.parametrize(
    ("text", "column", "expected"),
    [
        ('{ tcp = "{}:1", dns = "{}:53" }', 1, "has both tcp and dns"),
        ('{ tcp = "{}:1", method = "HEAD" }', 38, "method has no meaning in a check of kind tcp"),
        ('{ exec = "mail" }', 1, 'there is no command "mail"'),
        ('{ parts = ["{}:22", "{}"] }', 1, "has no port"),
        ('{ tls = { verfy = true } , url = "https://{}/" }', 24, 'unknown key "verfy"'),
        ('{ tcp = "{}:1", min_passing = 2 }', 39, "min_passing needs parts"),
    ],
)
def test_errors_of_checks(text: str, column: int, expected: str) -> None:
    ((line, position, message),) = errors_of(service(text))
    assert expected in message
    assert line == 11
    assert position >= column


def test_rules() -> None:
    """Rules for votes, and records when all endpoints are down."""
    text = 'rule = "40%"\nmin_voters = 2\nfallback = ["198.51.100.1"]\nfail_open = 1\nmax_answers = 2\n'
    service_ = accepted(service('"{}:1"', text)).services[0]
    assert service_.rule == Rule("fraction", 40, 2)
    assert service_.when_down == "fallback"
    assert service_.fallback == ("198.51.100.1",)
    assert service_.fail_open.count == 1
    assert service_.max_answers == 2
    assert accepted('[health]\nrule = "any"\n' + service('"{}:1"')).services[0].rule == Rule("any")
    assert '"most" is not a rule' in errors_of(service('"{}:1"', 'rule = "most"\n'))[0][2]


def test_flap_limit_and_failback() -> None:
    health = '[health]\nflap_limit = { changes = 4 }\nfailback = "10m"\n'
    service_ = [
        accepted(health + service('"{}:1"', text)).services[0]
        for text in ("", "flap_limit = false\n", 'flap_limit = { hold = "1m" }\nfailback = "manual"\n')
    ]
    assert [each.flap_limit for each in service_] == [FlapLimit(4), None, FlapLimit(6, 600_000, 60_000)]
    after = Failback("after", 600_000)
    assert [each.failback for each in service_] == [after, after, Failback("manual")]
    assert "is not a failback setting" in errors_of(service('"{}:1"', 'failback = "soon"\n'))[0][2]


def test_ttl_min_and_separate_families() -> None:
    text = "ttl = 300\nttl_min = 10\nseparate_families = true\n"
    service_ = accepted(service('"{}:1"', text)).services[0]
    assert service_.ttl == 300
    assert service_.ttl_min == 10
    assert service_.separate_families is True
    assert "ttl_min must be" in errors_of(service('"{}:1"', "ttl_min = 10\n"))[0][2]


def test_settings_of_prober() -> None:
    config = accepted(service('"{}:1"') + '[checks]\nca_file = "ca.pem"\nreferences = ["192.0.2.53:53"]\n')
    assert config.checks.exec["queue"].argv == ["/usr/lib/qdns/queue", "{}"]
    assert config.checks.references == ["192.0.2.53:53"]
    assert config.base / "ca.pem" == config.checks.ca_file


CREDENTIALS = '[checks.credentials.shop]\nservices = "*.example.com"\n'
PASSWORD = 'user = "me"\npassword = "file:{node}.password"\n'
HEADERS_TABLE = "[checks.credentials.shop.headers]\n"
WITH_CREDENTIALS = '{ url = "http://{}/", credentials = "shop" }'


def test_credentials_reach_the_prober(tmp_path: Path) -> None:
    secret = tmp_path / "password"
    secret.write_text("hunter2\n")
    secret.chmod(0o600)
    config = accepted(service(WITH_CREDENTIALS, f'{CREDENTIALS}user = "me"\npassword = "file:{secret}"\n'))
    assert config.services[0].check == Check("http", 80, credentials="shop")
    source = credential_sources(config.checks.credentials, {})["shop"]
    assert source.read().headers == (("Authorization", "Basic bWU6aHVudGVyMg=="),)


def test_credentials_carry_any_header() -> None:
    table = 'token = "env:TOKEN"\nheaders = { Cookie = "env:COOKIE" }\n'
    config = accepted(service(WITH_CREDENTIALS, CREDENTIALS + table))
    source = credential_sources(config.checks.credentials, {"TOKEN": "t", "COOKIE": "a=1; b=2"})["shop"]
    assert source.read().headers == (("Authorization", "Bearer t"), ("Cookie", "a=1; b=2"))


def test_a_header_of_credentials_is_one_line() -> None:
    config = accepted(service(WITH_CREDENTIALS, CREDENTIALS + 'headers = { Cookie = "env:COOKIE" }\n'))
    source = credential_sources(config.checks.credentials, {"COOKIE": "hunter2\r\nHost: other"})["shop"]
    with pytest.raises(OSError, match="one line") as refused:
        source.read()
    assert "hunter2" not in str(refused.value)


def test_the_file_of_a_header_belongs_to_the_node() -> None:
    config = accepted(service(WITH_CREDENTIALS, CREDENTIALS + 'headers = { Cookie = "file:{node}.cookie" }\n'))
    assert (
        config.checks.credentials["shop"].headers["Cookie"].path() == config.base / f"{config.node.name}.cookie"
    )


def test_paths_of_credentials_belong_to_the_node() -> None:
    config = accepted(service(WITH_CREDENTIALS, CREDENTIALS + PASSWORD))
    path = config.checks.credentials["shop"].password.path()
    assert path.is_absolute() is True
    assert path.name == f"{config.node.name}.password"


@pytest.mark.parametrize(
    ("check", "more", "message"),
    [
        (WITH_CREDENTIALS, "", 'there are no credentials "shop"'),
        (WITH_CREDENTIALS, CREDENTIALS, "set user and password, or token, or headers, or cert and key"),
        (WITH_CREDENTIALS, CREDENTIALS + 'headers = { X-Api-Key = "hunter2" }', "secrets are not allowed"),
        (WITH_CREDENTIALS, f'{CREDENTIALS}{HEADERS_TABLE}X-Pass = "hunter2"', "secrets are not allowed"),
        (WITH_CREDENTIALS, f"{CREDENTIALS}{HEADERS_TABLE}X-Api-Key = hunter2", "X-Api-Key = *******"),
        (WITH_CREDENTIALS, f"{CREDENTIALS}{HEADERS_TABLE}Cookie: id=hunter2", "Cookie: ***"),
        (WITH_CREDENTIALS, CREDENTIALS + "headers.Cookie = hunter2", "headers.Cookie = *******"),
        ('{ url = "http://{}/", header = { Cookie = "hunter2" } }', "", 'did you mean "headers"'),
        (WITH_CREDENTIALS, CREDENTIALS + 'headers = { "A B" = "env:A" }', "a name is not valid"),
        (WITH_CREDENTIALS, CREDENTIALS + 'headers = { Host = "env:A" }', "belongs to the check"),
        (WITH_CREDENTIALS, CREDENTIALS + PASSWORD + 'headers = { authorization = "env:A" }', "is set twice"),
        (
            '{ url = "http://{}/", credentials = "shop", headers = { cookie = "hunter2" } }',
            CREDENTIALS + 'headers = { Cookie = "env:A" }',
            "set the header Cookie; remove it from the check",
        ),
        (WITH_CREDENTIALS, CREDENTIALS + 'token = "hunter2"', "secrets are not allowed"),
        (WITH_CREDENTIALS, CREDENTIALS + 'pasword = "hunter2"', 'did you mean "password"'),
        (WITH_CREDENTIALS, CREDENTIALS.replace("com", "org") + PASSWORD, "are not for www.example.com"),
        (
            '{ url = "http://{}/", credentials = "shop", follow_redirects = false }',
            CREDENTIALS + 'cert = "a"\nkey = "file:b"',
            "which needs https://",
        ),
        ('{ url = "tls://{}:853", credentials = "shop" }', CREDENTIALS + PASSWORD, "no client certificate"),
        ('"http://me:hunter2@{}/"', "", "cannot contain a user or password"),
        ('"http://me:a/hunter2@{}/"', "", "cannot contain a user or password"),
        ('"me:hunter2@{}:80"', "", "cannot contain a user or password"),
        ('{ parts = ["https://{}/"], tls = { verify = false } }', "", "verify can only be set in a part"),
        ('{ url = "grpc://{}:1/a", service = "b" }', "", "the URL already sets service"),
        ('{ url = "dns://{}/a.test", query_name = "b.test" }', "", "the URL already sets query_name"),
    ],
)
def test_refused_checks(check: str, more: str, message: str) -> None:
    with pytest.raises(ConfigError) as refused:
        accepted(service(check, more))
    assert message in refused.value.render()
    assert "hunter2" not in refused.value.render()
