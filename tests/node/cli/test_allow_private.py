"""``qdns zone set --allow-private``."""

from tests.support.cli.results import RunCommands


def test_allow_private_stays_until_it_is_switched_off(run_commands: RunCommands) -> None:
    show = "zone show example.org"
    *_, allowed = run_commands("zone set example.org --allow-private", "zone set example.org --retry 5m", show)
    assert "private addresses are allowed" in allowed.out
    *_, forbidden = run_commands("zone set example.org --no-allow-private", show)
    assert "private addresses" not in forbidden.out
