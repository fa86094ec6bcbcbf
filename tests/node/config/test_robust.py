"""Random files return a Config or raise ConfigError, and differences between configurations."""

import json
import time
from dataclasses import fields, replace
from pathlib import Path

import msgspec
import pytest
import tomli
from hypothesis import given
from hypothesis import strategies as st

from node.config.errors import ConfigError, to_json
from node.config.model import Config
from node.config.parse import ConfigDraft, Source
from node.config.reader import load_source, loads
from node.config.schema import ApiTlsTable, Root
from node.config.secret import Secret
from node.config.toml import toml_key, toml_value
from node.daemon.reload import ConfigDifference, compare
from tests.node.config.helpers import MINIMAL, SERVICE, accepted

DATA = Path(__file__).parent / "data"
COMPLETE = (DATA / "complete.toml").read_text()
SEED = (DATA / "rrdnsd.json").read_text()
FRAGMENTS = st.sampled_from(
    [*"[]{}\"'=.#5\\,é\n\x00", '"""', "-1", "true", '"{}"', "1979-05-27", "inf", "9" * 12, "a.b=1", "zones=[]"]
) | st.sampled_from(["[[x]]\n", "[services]\n", "[[services]]\n", "[[nodes]]\n"])


@st.composite
def mutated(draw, text):
    """Cut, swap and insert fragments."""
    for _ in range(draw(st.integers(1, 4))):
        start = draw(st.integers(0, len(text)))
        end = min(len(text), start + draw(st.integers(0, 40)))
        other = draw(st.integers(0, max(0, len(text) - 20)))
        piece = draw(FRAGMENTS | st.just("") | st.just(text[other : other + 20]))
        text = text[:start] + piece + text[end:]
    return text


def error_of(source):
    try:
        load_source(source, {}, "ns1")
    except ConfigError as error:
        return error
    return ConfigError([])


def check_errors(source):
    """All errors have a position in the text, and can be rendered."""
    error = error_of(source)
    lines = source.text.count("\n") + 1
    assert [
        each for each in error.diagnostics if each.file == source.name and not 0 <= each.line <= lines
    ] == []
    assert bool(error.diagnostics) == any(each.level == "error" for each in error.diagnostics)
    assert bool(error.diagnostics) == bool(error.render())
    assert len(error.diagnostics) == len(json.loads(to_json(error.diagnostics)))


def test_error_in_an_included_zone_file_is_shown(tmp_path):
    (tmp_path / "more.zone").write_text("www A nonsense\n")
    text = '[[zones]]\nname = "example.org"\nnameservers = ["ns.example.net"]\nrecords = "$INCLUDE more.zone"\n'
    shown = error_of(Source("c.toml", text, tmp_path)).render()
    assert "more.zone:1" in shown
    assert "www A nonsense" in shown


def test_included_files_of_the_same_name_are_told_apart(tmp_path):
    text = ""
    for zone, address in (("bad.example", "nonsense"), ("good.example", "192.0.2.1")):
        (tmp_path / zone).mkdir()
        (tmp_path / zone / "main.zone").write_text("@ NS ns.example.net.\n$INCLUDE more.zone\n")
        (tmp_path / zone / "more.zone").write_text(f"www A {address}\n")
        text += f'[[zones]]\nname = "{zone}"\nfile = "{zone}/main.zone"\n'
    shown = error_of(Source("c.toml", text, tmp_path)).render()
    assert "bad.example/more.zone:1" in shown
    assert "www A nonsense" in shown


@given(mutated(COMPLETE))
def test_mutated_toml(text):
    check_errors(Source("c.toml", text, DATA))


@given(mutated(SEED))
def test_mutated_json(text):
    check_errors(Source("r.json", text, DATA, is_json=True))


_invalid_values = st.one_of(
    st.sampled_from(
        [
            "",
            "{}",
            "http://{}",
            "x://{}:1/{}",
            "{}:99999",
            "[::1]:1",
            "0.0.0.0:53",
            "::",
            "-1s",
            "100%",
            "env:X",
        ]
    ),
    st.sampled_from(
        [
            "a..b",
            "*.example.com",
            "www.example.com",
            "example.com",
            "@ A 1\n( A",
            "$INCLUDE /",
            "\x00",
            "(",
            "ns1",
        ]
    ),
    st.integers(-(2**40), 2**40),
    st.booleans(),
    st.lists(st.sampled_from(["192.0.2.1", "ns9", "{}", "200-99", "1s"]), max_size=3),
    st.just({}),
    st.text(max_size=6),
)


def paths_in(data, path=()):
    """Return the paths of all values."""
    pairs = data.items() if isinstance(data, dict) else enumerate(data) if isinstance(data, list) else ()
    return [found for key, inner in pairs for found in ((*path, key), *paths_in(inner, (*path, key)))]


def replace_at(data, path, value):
    """Return the data with one value replaced."""
    if not path:
        return value
    if isinstance(data, dict):
        return {
            key: replace_at(inner, path[1:], value) if key == path[0] else inner for key, inner in data.items()
        }
    if isinstance(data, list):
        return [
            replace_at(inner, path[1:], value) if key == path[0] else inner for key, inner in enumerate(data)
        ]
    return data


@given(
    st.lists(
        st.tuples(st.sampled_from(paths_in(tomli.loads(COMPLETE))), _invalid_values), min_size=1, max_size=3
    )
)
def test_file_with_replaced_values(changes):
    data = tomli.loads(COMPLETE)
    for path, value in changes:
        data = replace_at(data, path, value)
    text = "".join(f"{toml_key(key)} = {toml_value(value)}\n" for key, value in data.items())
    check_errors(Source("c.toml", text, DATA))


_words = st.sampled_from(
    [
        "cluster",
        "nodes",
        "name",
        "raft",
        "services",
        "fqdn",
        "healthcheck",
        "endpoints",
        "zones",
        "push",
        "tsig",
        "api",
        "tokens",
        "dns",
        "listen",
        "health",
        "interval",
        "records",
        "url",
        "tcp",
        "headers",
        "tls",
        "address",
        "log",
    ]
)
_data = st.recursive(
    st.none() | st.integers() | st.booleans() | st.floats() | st.text(max_size=8) | _words,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(_words, inner, max_size=4),
    max_leaves=12,
)


@given(st.dictionaries(_words, _data, max_size=5))
def test_data_of_any_shape(data):
    draft = ConfigDraft(data, Path())
    assert isinstance(draft.root, Root)
    assert draft.is_complete != draft.has_errors


def test_load_time_is_linear():
    text = MINIMAL + "".join(SERVICE.replace("www", f"w{n}") for n in range(500))
    started = time.process_time()
    assert len(accepted(text).services) == 500
    with pytest.raises(ConfigError):
        loads(text + "ttl = 0\n", {})
    assert time.process_time() - started < 30


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("", ConfigDifference()),
        ('[cluster]\nname = "other"\n', ConfigDifference(restart=("cluster.name",))),
        ("[raft]\nsnapshot_every = 500\n", ConfigDifference(restart=("raft.snapshot_every",))),
        ('[api]\nlisten = "127.0.0.1:1234"\n', ConfigDifference(restart=("nodes", "api.listen"))),
        ('[log]\nlevel = "debug"\n', ConfigDifference(reload=("log.level",))),
        # MINIMAL ends in [dns].
        ("udp_workers = 3\n", ConfigDifference(restart=("dns.udp_workers",))),
        ("rate_limit = { slip = 3 }\n", ConfigDifference(reload=("dns.rate_limit.slip",))),
        ("rate_limit = false\n", ConfigDifference(reload=("dns.rate_limit",))),
        (
            '[health]\ninterval = "9s"\n',
            ConfigDifference(apply=("defaults of services",)),
        ),
        (SERVICE, ConfigDifference(apply=("services",))),
        ('[[classes]]\nname = "office"\n', ConfigDifference(apply=("classes",))),
        ('[[zones]]\nname = "b.test"\nprimary = "192.0.2.53"\n', ConfigDifference(apply=("secondary zones",))),
        ('[[tsig]]\nname = "k"\nsecret = "env:K"\n', ConfigDifference(reload=("tsig",))),
        (
            '[[notify]]\nname = "ops"\ntype = "webhook"\nurl = "https://a.example/"\n',
            ConfigDifference(reload=("notify",)),
        ),
        ('[checks]\nreferences = ["192.0.2.1:53"]\n', ConfigDifference(restart=("checks.references",))),
    ],
)
def test_compare_tells_how_changes_take_effect(change, expected):
    difference = compare(accepted(MINIMAL), accepted(MINIMAL + change))
    assert difference == expected
    assert bool(difference) == bool(change)


_ORIGINS = (
    "path",
    "base",
    "node_source",
    "sets_service_defaults",
    "is_rrdnsd",
    "notes",
    "secret_problems",
    "warnings",
    "sources",
    "shared_hashes",
    "tables_of",
)
"""Fields of a configuration that say where it comes from."""
_SECTIONS = ("cluster", "raft", "dns", "api", "log", "checks")


def test_compare_reports_every_setting():
    config = accepted(MINIMAL)
    plain_fields = [
        each.name
        for each in fields(Config)
        if each.name not in (*_ORIGINS, *_SECTIONS, "node", "service_defaults", "specs")
        and each.name not in ("ignore", "is_partial", "named_cluster")  # only plans use them
    ]
    changed = {name: replace(config, **{name: ("other",)}) for name in plain_fields}
    for section in _SECTIONS:
        part = getattr(config, section)
        changed |= {
            f"{section}.{name}": replace(
                config, **{section: msgspec.structs.replace(part, **{name: ("other",)})}
            )
            for name in part.__struct_fields__
            if name != "tls"
        }
    assert [name for name, other in changed.items() if not compare(config, other)] == []


def test_certificate_of_the_api_needs_a_reload_but_its_ca_a_restart():
    def with_tls(cert, ca):
        tls = ApiTlsTable(Path(cert), Secret("file:key.pem"), Path(ca))
        return replace(config, api=msgspec.structs.replace(config.api, tls=tls))

    config = accepted(MINIMAL)
    assert compare(config, with_tls("a", "a")) == ConfigDifference(restart=("api.tls",))
    assert compare(with_tls("a", "a"), with_tls("b", "a")) == ConfigDifference(reload=("api.tls.cert",))
    assert compare(with_tls("a", "a"), with_tls("a", "b")) == ConfigDifference(restart=("api.tls.ca",))
