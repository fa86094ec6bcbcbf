"""Benchmarks: ``python -m scripts.bench NAME --help``.

Each module here is one benchmark, with ``add_arguments(parser)`` and ``run(arguments) -> int``.
Compare only figures of one run on one machine.
"""
