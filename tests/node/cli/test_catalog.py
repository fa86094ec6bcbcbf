"""``qdns catalog``; tests/live/cluster/test_catalogs.py runs the configurations that it prints."""

from tests.support.cli.results import RunCommands


def test_create_move_and_delete(run_commands: RunCommands) -> None:
    *setup, shown, refused_deletion, deleted, checked = run_commands(
        "zone create shop.example --ns ns.example.net",
        "catalog create one.invalid",
        "catalog create two.invalid --zones *.test --group shop.*=shops --force",
        "catalog move shop.example two.invalid",
        "catalog show two.invalid",
        "catalog delete two.invalid --yes",
        "catalog delete two.invalid --yes --force",
        "zone check one.invalid",
    )
    for result in setup:
        assert result.err == ""
    assert deleted.err == ""
    assert "members      shop.example\n" in shown.out
    assert "shop.*=shops" in shown.out
    assert "--force" in refused_deletion.err
    assert checked.out == "one.invalid  ok\n"


def test_nsd_waits_only_briefly_for_a_silent_primary(run_commands: RunCommands) -> None:
    _, config = run_commands(
        "catalog create one.invalid", "catalog config one.invalid --software nsd --primary 192.0.2.1"
    )
    server_section = config.out.partition("pattern:")[0]
    assert "    tcp-timeout: 10\n" in server_section
