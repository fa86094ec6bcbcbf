"""``qdns catalog``; tests/live/cluster/test_catalogs.py runs the configurations that it prints."""

from tests.support.cli.results import RunCommands


def test_create_move_and_delete(run_commands: RunCommands) -> None:
    *made, shown, kept, deleted, checked = run_commands(
        "zone create shop.example --ns ns.example.org",
        "catalog create one.invalid",
        "catalog create two.invalid --zones *.test --group shop.*=shops --force",
        "catalog move shop.example two.invalid",
        "catalog show two.invalid",
        "catalog delete two.invalid --yes",
        "catalog delete two.invalid --yes --force",
        "zone check one.invalid",
    )
    assert [each.err for each in (*made, deleted)] == [""] * 5
    assert "members      shop.example\n" in shown.out
    assert "shop.*=shops" in shown.out
    assert "--force" in kept.err
    assert checked.out == "one.invalid  ok\n"
