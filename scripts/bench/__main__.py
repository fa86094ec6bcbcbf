"""Run one benchmark; without arguments, ``dns``."""

import argparse
import importlib
import pkgutil
import sys
from pathlib import Path

from scripts.bench.support.progress import reporting


def benchmark_names() -> list[str]:
    modules = pkgutil.iter_modules([str(Path(__file__).parent)])
    return sorted(module.name for module in modules if not module.ispkg and module.name != "__main__")


def main(words: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m scripts.bench", description="Run one benchmark.")
    commands = parser.add_subparsers(dest="command", required=True)
    for name in benchmark_names():
        module = importlib.import_module(f"scripts.bench.{name}")
        command = commands.add_parser(name, help=(module.__doc__ or "").partition("\n")[0])
        module.add_arguments(command)
        command.set_defaults(run=module.run)
    arguments = parser.parse_args(words or ["dns"])
    with reporting(arguments.command):
        return int(arguments.run(arguments))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
