"""Push targets."""

import pytest

from node.cluster.cluster_tables import token_key
from node.daemon.settings import node_settings
from node.state.model.command_types import Target
from node.util import validation
from node.util.fields import to_data
from tests.node.config.helpers import MINIMAL, SERVICE, accepted, errors_of, warnings_of

ZONES = 'zones = ["example.com"]\n'
KINDS = ("powerdns", "desec", "gandi", "hetzner", "digitalocean", "cloudflare", "dynu", "route53")


def push(*lines: str) -> str:
    return MINIMAL + SERVICE + "[[push]]\n" + "".join(f"{line}\n" for line in lines) + ZONES


def messages(*lines: str) -> list[str]:
    return [error[2] for error in errors_of(push(*lines))]


@pytest.mark.parametrize("kind", KINDS)
def test_provider_settings(kind, monkeypatch):
    """The token is not replicated."""
    monkeypatch.setenv("PUSH_TOKEN", "hunter2hunter2")
    config = accepted(
        push(
            'name = "there"',
            f'type = "{kind}"',
            'url = "https://dns.example.net/api/"',
            'token = "env:PUSH_TOKEN"',
            'ownership = "name"',
            'records = "all"',
            'min_interval = "2s"',
        )
    )
    target = config.targets[0]
    assert target.name == "there"
    assert target.kind == kind
    assert target.url == "https://dns.example.net/api"
    assert target.token == "there"
    assert target.ownership == "name"
    assert target.records == "all"
    assert target.min_interval_ms == 2000
    settings = node_settings(config)
    assert settings.secrets.tables.push.tokens == {token_key(target): "hunter2hunter2"}
    assert "hunter2" not in repr(settings) + repr(settings.secrets) + repr(config)


def test_default_names_of_targets():
    one = f'[[push]]\ntype = "desec"\ntoken = "env:ONE"\n{ZONES}'
    two = f'[[push]]\ntype = "desec"\ntoken = "env:TWO"\n{ZONES}'
    config = accepted(MINIMAL + SERVICE + one + two)
    assert [each.name for each in config.targets] == ["desec", "desec#2"]
    assert {name: str(secret) for name, secret in config.push_tokens.items()} == {
        "desec": "env:ONE",
        "desec#2": "env:TWO",
    }


def test_rfc2136_settings():
    target = accepted(push('type = "rfc2136"', 'server = "192.0.2.53"', "fence = true")).targets[0]
    assert target.fence is True
    assert target.server == "192.0.2.53:53"
    assert target.token == ""


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (['type = "rfc2136"'], 'a push of type "rfc2136" needs the key "server"'),
        (
            ['type = "gandi"', 'token = "env:T"', "apex_ns = true"],
            'apex_ns has no effect without records = "all"',
        ),
        (['type = "desec"'], 'a push of type "desec" needs the key "token"'),
        (['type = "powerdns"', 'token = "env:T"'], 'a push of type "powerdns" needs the key "url"'),
        (
            ['type = "gandi"', 'token = "env:T"', "fence = true"],
            'a push of type "gandi" does not support the key "fence"',
        ),
        (
            ['type = "dynu"', 'token = "env:T"', 'server = "192.0.2.53"'],
            'a push of type "dynu" does not support the key "server"',
        ),
        (
            ['type = "rfc2136"', 'server = "192.0.2.53"', 'token = "env:T"'],
            'a push of type "rfc2136" does not support the key "token"',
        ),
        (['type = "desec"', 'token = "hunter2"'], "secrets are not allowed in this file"),
        (['type = "desec"', 'token = "env:T"', 'url = "https://u:p@h"'], "the URL must not have a password"),
        (['type = "desec"', 'token = "env:T"', 'url = "ftp://h"'], "this is not a URL"),
        (['type = "rout53"', 'token = "env:T"'], '"rout53" is not allowed here'),
    ],
)
def test_missing_and_unsupported_keys(lines, expected):
    assert [expected in message for message in messages(*lines)] == [True]


def test_error_has_position_of_key():
    lines = MINIMAL.count("\n") + SERVICE.count("\n")
    text = push('type = "gandi"', 'token = "env:T"', "fence = true")
    assert [(line, column) for line, column, _ in errors_of(text)] == [(lines + 4, 9)]


def test_warning_for_unencrypted_token():
    text = push('type = "powerdns"', 'url = "http://192.0.2.9:8081"', 'token = "env:T"')
    assert any("not encrypted" in message for _, _, message in warnings_of(text))
    on_loopback = push('type = "powerdns"', 'url = "http://127.0.0.1:8081"', 'token = "env:T"')
    assert not any("not encrypted" in message for _, _, message in warnings_of(on_loopback))


def test_a_target_never_holds_or_writes_its_token():
    written = {"name": "far", "type": "desec", "zones": ["a.test"], "token": "s3cret"}
    target = validation.read(Target, written, validation.DocumentErrors())
    assert target.token == "far"
    assert "s3cret" not in repr(target)
    assert "token" not in to_data(target)
