"""The README's commands for production are those of the tutorial, which tests/live/deploy/test_tutorial.py runs."""

from tests.support.documents import README, ROOT, blocks


def commands_of(*scripts: str) -> list[str]:
    lines = (line.partition("#")[0].strip() for script in scripts for line in script.splitlines())
    return [line for line in lines if line]


def test_the_readme_has_the_first_commands() -> None:
    summary = commands_of(*blocks(README, "sh", heading="Production"))
    assert commands_of(*blocks(ROOT / "docs" / "tutorial.md", "sh"))[:5] == summary
