"""The commands of every kind of plain object. A new kind needs only an entry in ``tests.support.kind_examples``."""

import hashlib
import json
from typing import Any

import pytest

from node.cli.errors import ExitCode, Failure
from node.cli.kind_commands import changed_spec
from node.state.apply.catalogs import CATALOG
from node.state.apply.push_targets import TARGET
from node.state.apply.tokens import TOKEN
from node.state.kinds import Kind, key_text
from node.state.model.command_types import ApiToken, Target
from node.util import fields
from node.zone.name import from_text
from tests.support.kind_examples import EXAMPLES, kinds_with, put


def typed_options(spec: Any, before: Any = None) -> str:
    """Return the options for the keys that differ from their defaults, or from those of ``before``."""
    written = fields.to_data(spec)
    words = []
    for field in fields.options(type(spec)):
        value = written[field.name]
        if value == (field.default if before is None else fields.to_data(before)[field.name]):
            continue
        words.append(
            field.flag if field.is_flag else f"{field.flag}={fields.write_typed(value).replace(' ', ',')}"
        )
    return " ".join(words)


@pytest.mark.parametrize("kind", kinds_with("list"))
def test_list(run_commands: Any, cluster: Any, kind: Kind[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    spec = EXAMPLES[kind.name].spec
    secret = "qdns_admin_1"
    cluster.do(TOKEN.put(ApiToken("admin", hashlib.sha256(secret.encode()).digest(), ("admin",)), force=True))
    monkeypatch.setenv("QDNS_TOKEN", secret)
    cluster.do(put(kind, spec))
    command = kind.list_command.removeprefix("qdns ")
    for result in run_commands(command, f"{command} -o name"):
        assert key_text(kind.key(spec)) in result.out.split(), result.err


@pytest.mark.parametrize("kind", kinds_with("write commands"))
def test_create_show_set_delete(run_commands: Any, cluster: Any, kind: Kind[Any]) -> None:
    example = EXAMPLES[kind.name]
    group = kind.list_command.split()[1]
    key = kind.key(example.spec)
    name = key_text(key)
    create = f"{group} create {name} {typed_options(example.spec)}"
    created, again, shown, as_json = run_commands(
        create, create, f"{group} show {name}", f"{group} show {name} --json"
    )
    assert example.spec == kind.find(cluster.state, key), created.err
    assert "already exists" in again.err
    assert name in shown.out
    assert kind.index_of(cluster.state, key) == json.loads(as_json.out)["index"]

    [changed] = run_commands(f"{group} set {name} {typed_options(example.other_spec, example.spec)}")
    assert example.other_spec == kind.find(cluster.state, key), changed.err

    delete = f"{group} delete {name} {'--force' if kind.force_delete else ''}"
    results = run_commands(delete, f"{delete} --yes", f"{delete} --yes")
    assert [result.code for result in results] == [ExitCode.USAGE, ExitCode.DONE, ExitCode.NOT_FOUND]
    assert kind.find(cluster.state, key) is None


def test_set_replaces_only_the_given_keys(run_commands: Any, cluster: Any) -> None:
    results = run_commands(
        "catalog create c.invalid --group a.*=one --group b.*=two --secondary 192.0.2.1 --zones *.org",
        "catalog set c.invalid --secondary=",
    )
    assert [result.code for result in results] == [0, 0]
    catalog = cluster.state.catalogs[from_text("c.invalid")].spec
    assert CATALOG.spec(catalog.name, ("*.org",), (("a.*", "one"), ("b.*", "two")), ()) == catalog


def test_set_does_not_overwrite_a_secret_with_its_placeholder() -> None:
    assert not fields.keys_of(Target)["token"].key.public
    with pytest.raises(Failure, match="token is a secret"):
        changed_spec(TARGET, {"token": fields.HIDDEN}, {"fence": True})
