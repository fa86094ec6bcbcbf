"""Durations, percentages and addresses."""

import pytest

from node.util.addresses import is_any, is_loopback, join, parse_api_url, parse_endpoint
from node.util.field_types import parse_duration_ms, parse_percent


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("250ms", 250),
        ("5s", 5_000),
        ("1.5s", 1_500),
        ("0.25 s", 250),
        ("2m", 120_000),
        ("1h", 3_600_000),
        ("7d", 604_800_000),
        ("0s", 0),
        ("5S", 5_000),
        ("1s2ms", 1_002),
    ],
)
def test_durations(text, expected):
    assert parse_duration_ms(text) == expected


@pytest.mark.parametrize(
    "text", ["", "5", "s", "5 sec", "-5s", "1e3s", "0.0001s", "\u0665s", "999d", "1h30", "9" * 30 + "s"]
)
def test_invalid_durations(text):
    with pytest.raises(ValueError, match=r"duration|year"):
        parse_duration_ms(text)


def test_percentages():
    assert parse_percent("0%") == 0
    assert parse_percent("50%") == 50
    assert parse_percent("100%") == 100


@pytest.mark.parametrize("text", ["101%", "50", "-1%", "0.5%"])
def test_invalid_percentages(text):
    with pytest.raises(ValueError, match="percentage"):
        parse_percent(text)


@pytest.mark.parametrize(
    ("text", "default", "expected"),
    [
        ("192.0.2.1:53", None, "192.0.2.1:53"),
        ("[2001:DB8::0:1]:53", None, "[2001:db8::1]:53"),
        ("192.0.2.1", 53, "192.0.2.1:53"),
        ("2001:db8::1", 53, "[2001:db8::1]:53"),
        ("[2001:db8::1]", 53, "[2001:db8::1]:53"),
    ],
)
def test_addresses(text, default, expected):
    assert join(*parse_endpoint(text, default)) == expected


@pytest.mark.parametrize(
    "text",
    ["", "192.0.2.1", "192.0.2.1:0", "192.0.2.1:65536", "host:53", "2001:db8::1:53", "[fe80::1%lo]:1", ":53"],
)
def test_invalid_addresses(text):
    with pytest.raises(ValueError, match=r"address|port"):
        parse_endpoint(text)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("http://10.0.0.1:7380", "http://10.0.0.1:7380"),
        ("https://ns1.example.com:443/", "https://ns1.example.com:443"),
        ("10.0.0.1:7380", "http://10.0.0.1:7380"),
        ("[2001:db8::1]:7380", "http://[2001:db8::1]:7380"),
    ],
)
def test_api_urls(text, expected):
    assert parse_api_url(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        "",
        "10.0.0.1",
        "ftp://10.0.0.1:1",
        "http://a:b@h:1",
        "http://h:1/x",
        "http://h:99999",
        "http://h i:1",
        "http://[::1:1",
        "http://:b@h:1",
        f"http://{'a' * 254}:1",
        f"http://h:1{'/' * 1_000_000}",
    ],
)
def test_invalid_api_urls(text):
    with pytest.raises(ValueError, match="API address") as caught:
        parse_api_url(text)
    assert len(str(caught.value)) < 200


def test_is_loopback_and_is_any():
    assert [is_loopback(each) for each in ("127.0.0.9", "::1", "localhost", "0.0.0.0", "ns1.example.com")] == [
        True,
        True,
        True,
        False,
        False,
    ]
    assert [is_any(each) for each in ("0.0.0.0", "::", "127.0.0.1", "localhost")] == [True, True, False, False]
