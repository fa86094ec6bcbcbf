"""Errors and warnings of invalid files, with their positions."""

import json

import pytest

from node.config.errors import ConfigError, to_json
from node.config.reader import loads
from tests.node.config.helpers import MINIMAL, SERVICE, accepted, errors_of, warnings_of

NODES = '[[nodes]]\nname = "ns1"\nraft = "127.0.0.1:7300"\n[[nodes]]\nname = "ns2"\nraft = "127.0.0.2:7300"\n'
BROKEN = {
    "a text that is not closed": ('[cluster]\nname = "x\n', 2, 10, "invalid TOML: "),
    "a key that stands twice": ('[cluster]\nname = "x"\nname = "y"\n', 3, 11, "invalid TOML: cannot overwrite"),
    "an unknown table": ('[dsn]\nlisten = ["127.0.0.1:53"]\n', 1, 1, 'unknown key "dsn"'),
    "an unknown key": ("[dns]\n  lissen = []\n", 2, 3, 'unknown key "lissen" in dns'),
    "an unknown dotted key": ("dns.lissen = []\n", 1, 5, 'unknown key "lissen" in dns'),
    "a number for a text": (
        "[cluster]\nname = 5\n",
        2,
        8,
        "cluster.name: must be a string, not a whole number",
    ),
    "a text for a number": ('[dns]\ndefault_ttl = "5"\n', 2, 15, "dns.default_ttl: must be a whole number"),
    "a table for a list": ("[nodes]\n", 1, 1, "nodes: must be a list, not a table"),
    "a date": ("[log]\nlevel = 2024-01-01\n", 2, 9, "must be a string, not a date or time"),
    "a missing key": (SERVICE.replace("fqdn", "zone"), 1, 1, 'missing required key "fqdn" in services[0]'),
    "a wrong word": ('[log]\nlevel = "inof"\n', 2, 9, '"inof" is not allowed here'),
    "a duration without unit": ('[health]\ninterval = "5"\n', 2, 12, "'5' is not a duration"),
    "a share without sign": ('[health]\nfail_open = "50"\n', 2, 13, "'50' is not a percentage"),
    "a number out of range": ("[health]\nrise = 0\n", 2, 8, "must be at least 1"),
    "an address that is none": (
        MINIMAL + SERVICE.replace("192.0.2.1", "192.0.2.300"),
        9,
        14,
        "192.0.2.300 is not an IPv4 or IPv6 address",
    ),
    "an address in an inline table": (
        MINIMAL + SERVICE.replace('["192.0.2.1"]', '[\n  { priority = 1, address = "1.2.3" },\n]'),
        10,
        29,
        "1.2.3 is not an IPv4 or IPv6 address",
    ),
    "an unknown key in an inline table": (
        MINIMAL + SERVICE.replace('["192.0.2.1"]', '[{ address = "1.2.3.4", "weigth" = 2 }]'),
        9,
        37,
        'unknown key "weigth" in services[0].endpoints[0]',
    ),
    "an address twice": (
        MINIMAL + SERVICE.replace('["192.0.2.1"]', '["2001:db8::1", "2001:DB8:0::1"]'),
        9,
        29,
        "this address is already in the service",
    ),
    "a node's name twice": (NODES.replace("ns2", "ns1"), 5, 8, "another node has this name"),
    "a node's raft twice": (NODES.replace("0.2:", "0.1:"), 6, 8, "another node has this raft"),
    "a service twice": (MINIMAL + SERVICE + SERVICE, 11, 8, "another service has this name"),
    "a TSIG key twice": (
        '[[tsig]]\nname = "ci"\nsecret = "env:A"\n[[tsig]]\nname = "CI."\nsecret = "env:B"\n',
        5,
        8,
        "another key has this name",
    ),
    "a zone twice": (MINIMAL + MINIMAL.split("[dns]")[0], 7, 8, "this zone is already in the file"),
    "a service outside of its zone": (
        MINIMAL + SERVICE + 'zone = "example.org"\n',
        10,
        8,
        "www.example.com. is not inside the zone example.org.",
    ),
    "a service without a zone": (
        MINIMAL + SERVICE.replace(".com", ".org"),
        7,
        8,
        "no zone in this file contains",
    ),
    "a template without braces": (
        MINIMAL + SERVICE.replace("{}", "192.0.2.1"),
        8,
        15,
        "would probe 192.0.2.1 for every endpoint",
    ),
    "a template with two braces": (
        MINIMAL + SERVICE.replace("0/", "0/{}"),
        8,
        15,
        "must be the entire host",
    ),
    "a scheme that is none": (
        MINIMAL + SERVICE.replace("http:", "htps:"),
        8,
        15,
        '"htps" is not a supported check scheme',
    ),
    "a timeout of zero": (MINIMAL + SERVICE + 'timeout = "0s"\n', 10, 11, "must be at least 10ms"),
    "a node off loopback without secret": (
        '[[nodes]]\nname = "a"\nraft = "10.0.0.1:7300"\napi = "http://127.0.0.1:80"\n',
        3,
        8,
        "[cluster] tls or secret is required",
    ),
    "an API off loopback without tokens": (
        '[api]\nlisten = "0.0.0.0:7380"\n',
        2,
        10,
        "[[api.tokens]] are required",
    ),
    "a node whose API is http beside a certificate": (
        (
            '[[nodes]]\nname = "a"\nraft = "127.0.0.1:7300"\napi = "http://127.0.0.1:7380"\n'
            '[api]\ntls = { cert = "c.pem", key = "file:k.pem" }\n'
        ),
        4,
        7,
        "with [api] tls the API speaks https",
    ),
    "a key of the API in the environment": (
        '[api]\ntls = { cert = "c.pem", key = "env:KEY" }\n',
        2,
        31,
        "TLS reads its key from a file",
    ),
    "a socket with too long a name": (
        f'[api]\nsocket = "/{"x" * 120}"\n',
        2,
        10,
        "has 121 bytes; the maximum is 107",
    ),
    "a scope that is none": (
        '[[api.tokens]]\nname = "a"\ntoken = "env:T"\nscopes = ["read", "records:wirte"]\n',
        4,
        19,
        "is not a scope; a scope begins with read, records:write",
    ),
    "a scope with a condition that it cannot have": (
        '[[api.tokens]]\nname = "a"\ntoken = "env:T"\nscopes = ["acme name=x.example.org"]\n',
        4,
        11,
        "only zone= can follow",
    ),
    "a secret in the file": ('[cluster]\nsecret = "hunter2"\n', 2, 10, "secrets are not allowed in this file"),
    "an unknown TSIG key": (
        '[[push]]\ntype = "rfc2136"\nserver = "192.0.2.53"\nzones = ["example.com"]\ntsig = "k"\n',
        5,
        8,
        'there is no [[tsig]] key named "k"',
    ),
    "a push to ourselves": (
        MINIMAL
        + '[[push]]\ntype = "rfc2136"\nserver = "127.0.0.1:9000"\nzones = ["example.com"]\nrecords = "all"\n',
        8,
        10,
        "a cluster cannot push to itself",
    ),
    "a bad record": (
        MINIMAL.replace("[dns]", 'records = """\n  @ MX 10 m\n  m   A 1.2.3\n"""\n[dns]'),
        6,
        3,
        "1.2.3 is not an IPv4 address",
    ),
    "a service's name among the records": (
        MINIMAL.replace("[dns]", "records = '''www A 192.0.2.9'''\n[dns]") + SERVICE,
        4,
        14,
        "www.example.com. A belongs to the service of this name",
    ),
    "a zone without name servers": ('[[zones]]\nname = "example.com"\n', 1, 1, "has no name servers"),
    "a port of two": (
        '[dns]\nlisten = ["127.0.0.1:7380"]\n',
        2,
        11,
        "the API also listens on 127.0.0.1:7380",
    ),
    "an expression that is none": (
        MINIMAL + SERVICE.replace('"http://{}:80/"', '{ url = "http://{}", expect_body = "(" }'),
        8,
        50,
        "expect_body is not a regular expression",
    ),
}


@pytest.mark.parametrize("case", BROKEN, ids=[name.replace(" ", "-") for name in BROKEN])
def test_errors_have_a_position(case):
    text, line, column, fragment = BROKEN[case]
    errors = errors_of(text, {"LOCAL_NODE": "ns1"} if text.startswith('[[nodes]]\nname = "ns') else {})
    assert [error[:2] for error in errors] == [(line, column)], errors
    assert fragment in errors[0][2]


def test_all_errors_are_reported_at_once():
    cases = [
        "a wrong word",
        "an unknown key",
        "a share without sign",
        "a zone without name servers",
        "a service without a zone",
        "a template with two braces",
        "an unknown TSIG key",
    ]
    # The two services become one that has both faults, each key in the file once.
    parts = [BROKEN[name][0] for name in cases if "template" not in name and "zone" not in name]
    service = SERVICE.replace(".com", ".org").replace("0/", "0/{}")
    zone = BROKEN["a zone without name servers"][0]
    messages = " | ".join(message for _, _, message in errors_of("\n".join([*parts, zone, service])))
    fragments = [BROKEN[name][3] for name in cases if name != "a service without a zone"]
    assert [fragment for fragment in fragments if fragment not in messages] == []


def test_rendered_error():
    """The format is that of rustc."""
    with pytest.raises(ConfigError) as caught:
        loads('[[services]]\nfdqn = "x"\nhealthcheck = "{}:1"\nendpoints = []\n', {})
    expected = """\
error: unknown key "fdqn" in services[0]
 --> <text>:2:1
  |
2 | fdqn = "x"
  | ^^^^
  = help: did you mean "fqdn"?"""
    assert caught.value.render().split("\n\n")[1] == expected


def test_errors_as_json():
    """For editors and CI annotations."""
    with pytest.raises(ConfigError) as caught:
        loads("[dns]\ndefault_ttl = 0\n", {})
    expected = {
        "file": "<text>",
        "line": 2,
        "column": 15,
        "path": "dns.default_ttl",
        "code": "invalid-value",
        "level": "error",
        "message": "dns.default_ttl: must be at least 1",
        "suggestion": "",
    }
    assert json.loads(to_json(caught.value.diagnostics)) == [expected]


def test_warning_for_even_number_of_nodes():
    config = accepted(NODES, {}, "ns1")
    assert [(w.line, w.message) for w in config.warnings] == [
        (4, "2 voters tolerate 0 failures, the same as 1")
    ]


def test_warning_for_too_many_probes():
    service = SERVICE.replace('"192.0.2.1"', ", ".join(f'"10.0.0.{n}"' for n in range(1, 251)))
    many = (
        "".join(service.replace("www", f"w{n}") for n in range(2))
        + '[health]\ninterval = "100ms"\ntimeout = "50ms"\n'
    )
    assert [message.partition(";")[0] for _, _, message in warnings_of(MINIMAL + many)] == [
        "every node would run 5000 probes per second"
    ]


def test_warning_for_push_without_services():
    push = '[[push]]\ntype = "rfc2136"\nserver = "192.0.2.53"\nzones = ["example.org"]\n'
    expected = [(13, 9, "these zones have no services, so nothing is pushed")]
    assert warnings_of(MINIMAL + SERVICE + push) == expected


def test_seed_is_validated_by_state_machine():
    inner = '[[zones]]\nname = "a.example.com"\nnameservers = ["ns1.example.com"]\n'
    text = MINIMAL + inner + SERVICE.replace("www", "www.a") + 'zone = "example.com"\n'
    assert [error[:2] for error in errors_of(text)] == [(9, 1)]


@pytest.mark.parametrize(("voters", "warnings"), [(3, []), (4, ["4 voters tolerate 1 failure, the same as 3"])])
def test_replicas_do_not_count_as_voters(voters: int, warnings: list[str]) -> None:
    nodes = [f'[[nodes]]\nname = "ns{n}"\nraft = "127.0.0.{n}:7300"\n' for n in range(1, voters + 2)]
    config = accepted("".join(nodes) + 'role = "replica"\n', {}, "ns1")
    assert [warning.message for warning in config.warnings] == warnings


@pytest.mark.parametrize(
    ("text", "note"),
    [
        ('[cluster]\nname =\u00a0"x"\n', "column 7 has the invisible character U+00A0 (no-break space)"),
        ("[dns]\n\tudp = tr\u200bue\n", "column 10 has the invisible character U+200B (zero width space)"),
        ("[dns]\n\ufeff[log]\n", "U+FEFF"),
        ('[[zones]]\nname = "a.test"\nnameservers = ["ns.test"]\nrecords = "www\u00a0A 192.0.2.1"\n', "U+00A0"),
    ],
)
def test_invisible_character_is_named(text: str, note: str) -> None:
    with pytest.raises(ConfigError) as raised:
        loads(text, {}, None)
    assert note in raised.value.render()


def test_invisible_character_is_named_once_in_each_form() -> None:
    with pytest.raises(ConfigError) as raised:
        loads('[cluster]\nname =\u00a0"x"\n', {}, None)
    error = ConfigError(raised.value.errors, raised.value.sources)
    assert str(error).count("U+00A0") == 1
    assert to_json(error.diagnostics).count("U+00A0") == 1
    assert error.render().count("U+00A0") == 1
