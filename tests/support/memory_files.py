"""A pytest plug-in: closes the memory files that a test leaves to the garbage collector, and reports real leaks.

An answer table is in a cycle of references, and tests collect such garbage seldom. Its descriptors would pile up.
"""

import gc
from collections.abc import Generator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.wait import wait_until

_THREADS_END_S = 30


def open_memory_files() -> list[str]:
    """Return the purpose of each descriptor from ``create_memory`` in this process, such as "table"."""
    purposes = []
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            target = str(descriptor.readlink())
            if target.startswith("/memfd:quorumdns-"):
                purposes.append(target.split(maxsplit=1)[0].removeprefix("/memfd:quorumdns-"))
    return sorted(purposes)


_count_before_module = pytest.StashKey[int]()
_has_failed = pytest.StashKey[bool]()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    module = item.getparent(pytest.Module)
    if _count_before_module not in module.stash:
        module.stash[_count_before_module] = len(open_memory_files())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None]:
    yield
    module = item.getparent(pytest.Module)
    if nextitem is not None and nextitem.getparent(pytest.Module) is module:
        return  # the fixtures of the module may still use theirs
    count_before = module.stash[_count_before_module]
    del module.stash[_count_before_module]
    if len(open_memory_files()) <= count_before or module.stash.get(_has_failed, False):
        return
    item.funcargs.clear()

    def are_closed() -> bool:
        gc.collect()
        return len(open_memory_files()) <= count_before

    wait_until(are_closed, f"{module.nodeid} closes its memory files", _THREADS_END_S)


def pytest_exception_interact(node: pytest.Item | pytest.Collector) -> None:
    """The traceback of a failed test keeps its variables, which is no leak."""
    if module := node.getparent(pytest.Module):
        module.stash[_has_failed] = True
