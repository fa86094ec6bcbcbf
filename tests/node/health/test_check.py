"""Health checks and rules as text."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.api.http.body_data import read_data
from node.health.check import (
    OPTIONS,
    BadCheck,
    Check,
    CredentialScope,
    Part,
    describe_check,
    describe_hosts,
    is_secret_header,
    read_check,
    require_pattern,
    with_options,
    write_check,
)
from node.health.verdict import Rule, read_rule, write_rule
from node.health.written_options import list_options, list_public_options
from node.util.fields import hide_secrets, to_data
from node.zone.name import from_text

TEXTS = {
    "http://{}": Check("http", 80),
    "http://{}:8080?a=b": Check("http", 8080, "/?a=b"),
    "https://{}/health": Check("https", 443, "/health"),
    "{}:5432": Check("tcp", 5432),
    "tls://{}:853": Check("tls", 853),
    "udp://{}:514": Check("udp", 514),
    "icmp://{}": Check("icmp", 0),
    "dns://{}": Check("dns", 53),
    "dns://{}:5300/www.example.org?type=AAAA": Check(
        "dns", 5300, query_name=from_text("www.example.org"), query_type=28
    ),
    "grpc://{}:50051": Check("grpc", 50051),
    "grpcs://{}:50051/shop.Cart": Check("grpc", 50051, grpc_service="shop.Cart", tls=True),
    "exec://mail-queue": Check("exec", 0, command="mail-queue"),
}


@pytest.mark.parametrize("text", TEXTS)
def test_text_of_checks(text: str) -> None:
    assert read_check(text) == TEXTS[text]
    assert read_check(write_check(TEXTS[text])) == TEXTS[text]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("ftp://{}:21", '"ftp" is not a supported check scheme'),
        ("tcp://{}", "has no port"),
        ("icmp://{}:7", "has no port"),
        ("tcp://{}:80/x", "a tcp check has no path"),
        ("http://{}:80/#x", "never sent"),
        ("http://{}:80/ä", "not allowed in a URL"),
        ("http://[{}]:80/", "without brackets"),
        ("http://192.0.2.1/", "would probe 192.0.2.1 for every endpoint"),
        ("http://{}.example.org/", "must be the entire host"),
        ("http://{}:0/", "a port is a number from 1 to 65535"),
        ("http://{}:00080999/", "a port is a number from 1 to 65535"),
        ("http://{}:8²/", "a port is a number from 1 to 65535"),
        ("push://" + "9" * 19 + "s", "does not say how long"),
        ("dns://{}/x?class=IN", "looks like"),
        ("dns://{}/x?type=NONSENSE", "not a record type"),
        ("exec:///usr/bin/true", "does not name a command"),
    ],
)
def test_invalid_text(text: str, message: str) -> None:
    with pytest.raises(BadCheck) as caught:
        read_check(text)
    assert message in str(caught.value)


@given(st.text(max_size=40))
def test_any_text_is_parsed_or_rejected(text: str) -> None:
    try:
        check = read_check(text)
    except BadCheck:
        return
    assert read_check(write_check(check)) == check


def test_options_of_kinds() -> None:
    with pytest.raises(BadCheck) as caught:
        with_options(read_check("tcp://{}:1"), {"method": "HEAD"})
    assert caught.value.key == "method"
    assert str(caught.value) == "method has no meaning in a check of kind tcp"
    assert with_options(read_check("http://{}"), {"method": "HEAD"}).method == "HEAD"
    assert all(hasattr(Check("tcp", 1), field) for fields in OPTIONS.values() for field in fields)


@pytest.mark.parametrize(
    ("old_url", "new_url"),
    [("dns://{}:53/www.example.org?type=AAAA", "dns://{}:53"), ("grpc://{}:50051/shop", "grpc://{}:50051")],
)
def test_nothing_of_the_old_url_stays_in_an_exported_check_that_gets_a_new_one(
    old_url: str, new_url: str
) -> None:
    edited = to_data(read_check(old_url)) | {"url": new_url}
    assert read_data(Check, edited) == read_check(new_url)


def test_composite() -> None:
    check = Check(
        "composite",
        0,
        parts=(
            Part(read_check("{}:22")),
            Part(read_check("icmp://{}")),
        ),
        min_passing=1,
    )
    assert write_check(check) == "1 of: tcp://{}:22, icmp://{}"
    with pytest.raises(BadCheck):
        with_options(check, {"min_passing": 3})


def test_text_of_rules() -> None:
    for text, rule in {"any": Rule("any"), "2": Rule("count", 2), "40%": Rule("fraction", 40)}.items():
        assert read_rule(text) == rule
        assert write_rule(rule) == text
    assert read_rule("100 %") == Rule("fraction", 100)
    for wrong in ("most", "0", "0%", "100", "101%", "count", "-1", ""):
        with pytest.raises(ValueError, match=r"rule|number"):
            read_rule(wrong)


def public_check(check: Check) -> dict[str, object]:
    return hide_secrets(Check, to_data(check))


def test_public_check_has_no_secrets() -> None:
    http = Check("http", 80, "/?token=hunter2", headers=(("Cookie", "s=hunter2"),), expect_body="hunter2")
    tcp = Check("tcp", 6379, send="AUTH hunter2", expect="hunter2")
    composite = Check(
        "composite",
        0,
        parts=(
            Part(http),
            Part(tcp),
        ),
        min_passing=0,
    )
    assert "hunter2" not in repr(public_check(composite))
    assert describe_check(http) == "http://{}:80/(hidden)"
    assert public_check(http)["headers"] == {"Cookie": "(hidden)"}
    usual = Check("https", 443, "/healthz", expect_status=((200, 200),))
    assert to_data(usual) == public_check(usual)


@pytest.mark.parametrize(
    "text",
    [
        "http://admin:hunter2@www.example.com/",
        "admin:hunter2@www.example.com:80",
        "http://www.example.com/hunter2",
        "http://{}:0/?token=hunter2",
    ],
)
def test_messages_hide_passwords(text: str) -> None:
    with pytest.raises(BadCheck) as caught:
        read_check(text)
    assert "hunter2" not in f"{caught.value} {caught.value.suggestion}"


def test_options_for_readers_have_no_secrets() -> None:
    check = Check("http", 80, "/?token=hunter2", method="HEAD", headers=(("Host", "hunter2"),))
    assert list_options(to_data(check)) == {
        "method": "HEAD",
        "header Host": "hunter2",
        "query string": "token=hunter2",
    }
    assert list_public_options(to_data(check)) == {"method": "HEAD", "header Host": "(hidden)"}
    assert describe_hosts(check, from_text("www.example.org")) == "as in its Host header"


def test_parts_count_as_single_checks() -> None:
    """The share of a limited client is charged for each."""
    parts = [Check("tcp", 22), Check("icmp", 0)]
    assert Check("composite", 0, parts=tuple(map(Part, parts))).single_checks == parts


@pytest.mark.parametrize(
    ("secret", "check", "is_usable"),
    [
        ("password", Check("http", 80, follow_redirects=False, headers=(("Accept", "*/*"),)), True),
        ("password", Check("https", 443, headers=(("Authorization", "Bearer x"),)), False),
        ("certificate", Check("https", 443, follow_redirects=False, headers=(("Authorization", "x"),)), True),
        ("certificate", Check("tls", 443), True),
        ("certificate", Check("http", 80), True),
        ("certificate", Check("http", 80, follow_redirects=False), False),
    ],
)
def test_credentials_need_a_check_that_can_send_them(secret: str, check: Check, is_usable: bool) -> None:
    header_names = ("Authorization",) if secret == "password" else ()
    scope = CredentialScope(("*",), header_names, has_certificate=secret == "certificate")
    assert (scope.problem(check, from_text("www.example.org")) is None) == is_usable


@pytest.mark.parametrize(
    "options",
    [
        {"expect_status": ((100, 599),) * 1000},
        {"path": "/" + "a" * 20_000},
        {"headers": (("A", "b"),) * 20_000},
    ],
)
def test_size_of_an_http_check_is_limited(options):
    with pytest.raises(BadCheck, match="at most"):
        with_options(Check("http", 80), options)


@pytest.mark.parametrize("pattern", ["[\0-\uffff]" * 9, r"[a-\uffff]" * 9, "[a-\\\uffff]" * 9, "a" * 1_001])
def test_patterns_that_are_slow_to_compile_are_refused(pattern: str) -> None:
    with pytest.raises(BadCheck, match="expect_body can have at most"):
        require_pattern(pattern)


def test_patterns_can_have_ranges_of_other_scripts() -> None:
    require_pattern("[\u0430-\u044f]" * 50 + r"[\u3040-\u309f\u30a0-\u30ff\u4e00-\u9fff]+")


@pytest.mark.parametrize(
    "name",
    [
        "Authorization",
        "proxy-authorization",
        "Cookie",
        "X-Api-Key",
        "apikey",
        "X-Auth",
        "X-Vault-Token",
        "Ocp-Apim-Subscription-Key",
        "CF-Access-Client-Secret",
        "X-Session-Id",
        "X-Password",
    ],
)
def test_headers_that_usually_hold_a_secret(name: str) -> None:
    assert is_secret_header(name)


@pytest.mark.parametrize(
    "name",
    [
        "Accept",
        "Host",
        "Content-Type",
        "Keep-Alive",
        "Sec-WebSocket-Key",
        "Idempotency-Key",
        "X-Author",
        "X-Keyword",
    ],
)
def test_ordinary_headers(name: str) -> None:
    assert not is_secret_header(name)
