"""The rules that all commands follow."""

import inspect
from collections import Counter, defaultdict
from collections.abc import Iterator

import click
import pytest

from node.cli.errors import Failure
from node.cli.main import COMMANDS, SECTIONS, VERBS, cli
from node.cli.options import CommonOption
from node.cli.session import Session
from node.cli.spec_options import SpecCommand
from tests.support.cli.results import Qdns

KINDS = "zone record service endpoint class catalog push notify user token tsig node".split()  # noqa: SIM905
ONLY_AT_CREATION = {
    "token": {"--short"},
    "zone": {"--template", "--sign"},  # copies records once; later it is qdns dnssec sign
    "service": {"--replace"},  # takes over existing records
    "node": {"--replica"},  # the role is in the node's certificate
}
NOT_IN_THE_LOG = {
    "endpoint heartbeat": "reports health",
    "service refresh": "only wakes the push targets",
    "notify test": "only sends a message",
    "tsig test": "only sends queries",
    "log level": "concerns one process until its restart",
    "plan": "is the dry run of apply",
}
SAME_MEANING = {
    "--algorithm": "the algorithm of the key",
    "--name": "a name, or in a filter a pattern of names",
    "--node": "a node; for init with its address",
    "--out": "where to write",
    "--records": "which or how many records",
    "--replace": "take the place of what exists",
    "--server": "the server to send to",
    "--service": "a service, or in a filter a pattern of services",
    "--zone": "a zone",
}
"""Options whose values have several forms."""


def iter_commands(group: click.Group, path: str = "") -> Iterator[tuple[str, click.Command]]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        if isinstance(command, click.Group):
            yield from iter_commands(command, f"{path}{name} ")
        elif path or COMMANDS[name][1]:
            yield path + name, command


TREE = dict(iter_commands(cli))


def options_of(command: click.Command) -> dict[str, click.Option]:
    """Return the visible options by each of their names, without the common ones."""
    options = {}
    for param in command.get_params(click.Context(command)):
        is_common = isinstance(param, CommonOption) or "--help" in param.opts
        if isinstance(param, click.Option) and not is_common and not param.hidden:
            options |= dict.fromkeys((*param.opts, *param.secondary_opts), param)
    return options


def test_help_has_five_groups() -> None:
    assert list(SECTIONS) == ["DNS", "Failover", "Access", "Cluster", "Diagnosis"]
    text = cli.get_help(click.Context(cli))
    assert all(f"\n{title}:\n" in text for title in SECTIONS)


@pytest.mark.parametrize("kind", KINDS)
def test_kind_has_all_verbs_and_aliases(kind: str) -> None:
    missing = [verb for verb in VERBS if f"{kind} {verb}" not in TREE]
    assert missing == (["create"] if kind == "record" else [])  # records are added to those that exist
    context = click.Context(cli)
    group = cli.get_command(context, kind)
    assert isinstance(group, click.Group)
    for alias, verb in (("add", "create"), ("remove", "delete"), ("rm", "delete")):
        assert group.get_command(context, verb) is group.get_command(context, alias)


@pytest.mark.parametrize("kind", [kind for kind in KINDS if f"{kind} create" in TREE])
def test_set_takes_the_options_of_create(kind: str) -> None:
    create = options_of(TREE[f"{kind} create"])
    change = options_of(TREE[f"{kind} set"])
    assert ONLY_AT_CREATION.get(kind, set()) == create.keys() - change.keys()
    assert [name for name, option in change.items() if option.required] == []


def test_writes_have_dry_run_yes_and_reason() -> None:
    lacking = set()
    for path, command in TREE.items():
        assert command.callback is not None
        source = inspect.getsource(inspect.unwrap(command.callback))
        is_write = any(f"client.{method}(" in source for method in ("write", "write_once", "create", "preview"))
        is_write = is_write or "= preview(" in source  # the helper of plan and apply
        is_write = is_write or (path.split()[0] in KINDS and path.endswith((" create", " set", " delete")))
        if is_write and not {"--dry-run", "-y", "--yes", "--reason"} <= options_of(command).keys():
            lacking.add(path)
    assert sorted(lacking ^ NOT_IN_THE_LOG.keys()) == []


def test_endpoints_are_named_in_one_way() -> None:
    for path, command in TREE.items():
        if path.startswith("endpoint ") and path != "endpoint list":
            argument = next(param for param in command.params if isinstance(param, click.Argument))
            assert str(argument.metavar).startswith("SERVICE/ENDPOINT"), path


def test_option_has_one_meaning() -> None:
    """An option that takes another kind of value in another command has another meaning there."""
    forms: dict[str, dict[str, str]] = defaultdict(dict)
    for path, command in TREE.items():
        for name, option in options_of(command).items():
            form = "flag" if option.is_flag else option.make_metavar(click.Context(command))
            if name.startswith("--") and name not in SAME_MEANING:
                forms[name]["N" if isinstance(option.type, click.types.IntParamType) else form] = path
    assert {name: paths for name, paths in forms.items() if len(paths) > 1} == {}


def test_no_option_hides_another() -> None:
    """Options are generated from keys. If the key "timeout" made ``--timeout``, it would take that of all commands."""
    common = {
        name for param in TREE["service list"].params if isinstance(param, CommonOption) for name in param.opts
    }
    assert "--timeout" in common
    for path, command in TREE.items():
        params = command.get_params(click.Context(command))
        names = Counter(name for param in params for name in (*param.opts, *param.secondary_opts))
        assert [name for name, count in names.items() if count > 1] == [], path
        if isinstance(command, SpecCommand):
            assert common & options_of(command).keys() == set(), path


def test_durations_are_written_alike() -> None:
    for path, command in TREE.items():
        for name, option in options_of(command).items():
            if name.endswith(("ttl", "timeout", "interval", "--for", "--since", "--lease")):
                assert option.metavar == "TIME", f"{path} {name}"
            if option.metavar == "TIME" and option.type is not click.STRING:
                for text in ("60", "60s", "1m"):
                    option.type.convert(text, option, None)
                with pytest.raises(click.BadParameter):
                    option.type.convert("1 minute", option, None)


@pytest.mark.parametrize("path", [*TREE, "stats"])
def test_repeated_option_is_used_in_full_or_refused(path: str) -> None:
    command = TREE.get(path) or cli.get_command(click.Context(cli), path)
    assert command is not None
    common = {name for param in cli.params for name in param.opts}
    for name, option in options_of(command).items():
        if not (option.is_flag or option.multiple or name in common):
            with pytest.raises(Failure, match=f"{option.opts[-1]} is given 2 times"):
                command.make_context(path, [name, "1", f"{option.opts[-1]}=2"], obj=Session())


def test_last_common_option_wins(qdns: Qdns) -> None:
    assert qdns("version", "-o", "table", "-o", "json").out.startswith("{")


def test_repeatable_option_may_not_give_a_key_two_values(qdns: Qdns) -> None:
    result = qdns("catalog", "create", "cat.example", "--group", "a.example=x", "--group", "a.example=y")
    assert '"a.example" is given twice' in result.err


@pytest.mark.parametrize(
    "line", ["apply -c a -c b --prune", "-c a apply -c b --prune", "-c a -c b plan", "config check -c a -c b"]
)
def test_second_configuration_is_refused_where_it_is_the_input(qdns: Qdns, line: str) -> None:
    assert "names several files" in qdns(*line.split()).err


@pytest.mark.parametrize("line", ["-c a config show -c b", "-c b plan -c b", "plan -c a -c c -f b"])
def test_last_configuration_wins_elsewhere(qdns: Qdns, line: str) -> None:
    assert "cannot read b" in qdns(*line.split()).err
