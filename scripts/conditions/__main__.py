"""Force one condition of an area at a time, and print the mutants that the area's tests miss.

Run it from the top of the project, as ``python -m scripts.conditions notify --sample 30``.
docs/development/mutation-testing.md says how to judge the result.
"""

import argparse
import os
import random
import sys
from pathlib import Path

import pytest

from scripts.conditions.areas import AREAS, Area
from scripts.conditions.mutants import Conditions
from scripts.conditions.plugin import MutantSearch

_IS_ISOLATED = "QDNS_CONDITIONS_ISOLATED"
_PYTEST_OPTIONS = (
    "--quiet",
    "--quiet",
    "--disable-warnings",
    "-pno:schemathesis",
    "-pno:cacheprovider",
    "-m=not live and not release",
    "--ignore-glob=*/test_mutations.py",  # these change the code themselves
)


def expand_paths(patterns: str) -> list[Path]:
    """Return the files and folders that match. Exits if a pattern matches none, as after a renaming."""
    paths = []
    for pattern in patterns.split():
        matches = sorted(Path().glob(pattern))
        if not matches:
            sys.exit(f"nothing matches {pattern}: run this from the top of the project, or correct areas.py")
        paths += matches
    return paths


def list_sources(area: Area) -> list[Path]:
    """Return the Python files of an area."""
    files = []
    for path in expand_paths(area.sources):
        files += sorted(path.rglob("*.py")) if path.is_dir() else [path]
    return files


def parse_arguments(words: list[str]) -> argparse.Namespace:
    """Return the arguments of the command, or exit."""
    parser = argparse.ArgumentParser(prog="python -m scripts.conditions", description=__doc__)
    parser.add_argument("area", choices=AREAS)
    parser.add_argument("--sample", type=int, metavar="N", help="try only so many mutants, drawn at random")
    parser.add_argument("--seed", type=int, default=1, help="seed of the sample (1)")
    parser.add_argument(
        "--only", nargs="+", default=[""], metavar="NAME", help="try only the mutants whose names begin so"
    )
    parser.add_argument("--tests", nargs="+", metavar="PATH", help="tests to use instead of those of the area")
    parser.add_argument("--budget", type=float, default=5, metavar="SECONDS", help="time for each mutant (5)")
    return parser.parse_args(words)


def search(area: Area, arguments: argparse.Namespace) -> int:
    """Print the survivors of an area, and return the exit code of pytest. Survivors are no error."""
    conditions = Conditions(list_sources(area))
    names = {str(mutant): mutant for mutant in conditions.texts}
    for prefix in arguments.only:
        if not any(name.startswith(prefix) for name in names):
            sys.exit(f"no mutant of this area begins with {prefix}; its name changes if its line moves")

    mutants = [mutant for name, mutant in names.items() if name.startswith(tuple(arguments.only))]
    if arguments.sample is not None:
        mutants = random.Random(arguments.seed).sample(mutants, min(arguments.sample, len(mutants)))
    # pytest loses the fixtures of a folder if it returns to it, as with a/test_1.py test_2.py a/test_3.py.
    tests = sorted(arguments.tests or map(str, expand_paths(area.tests)))
    return pytest.main(
        [*_PYTEST_OPTIONS, *tests], plugins=[MutantSearch(conditions, mutants, arguments.budget)]
    )


def restart_in_namespace() -> None:
    """Run this command again in a network namespace with only loopback, because a mutant may send packets anywhere."""
    as_root = ["--map-root-user"] if os.geteuid() else []
    command = [sys.executable, "-m", "scripts.conditions", *sys.argv[1:]]
    words = ["unshare", "--net", *as_root, "sh", "-c", 'ip link set lo up && exec "$@"', "sh", *command]
    # With a fixed order of sets, a test sees the same values in each run.
    environment = os.environ | {_IS_ISOLATED: "1", "PYTHONHASHSEED": "0", "PATH": f"{os.environ['PATH']}:/sbin"}
    os.execvpe("unshare", words, environment)


def main() -> None:
    """Run the command."""
    arguments = parse_arguments(sys.argv[1:])
    if _IS_ISOLATED not in os.environ:
        restart_in_namespace()
    sys.exit(search(AREAS[arguments.area], arguments))


if __name__ == "__main__":
    main()
