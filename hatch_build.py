"""Puts the compiled reader of answers into the wheel.

An installation from source does without it if there is no C compiler. Builds for others set ``QDNS_REQUIRE_READER=1``:
they fail without it on the machines that it is for. ``QDNS_MACHINE=aarch64`` builds for that machine, with a cross
compiler.
"""

import importlib.util
import os
import platform
import runpy
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class CompiledReader(BuildHookInterface):  # type: ignore[type-arg]
    """Builds the library before the files are gathered."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Build it, and say for which machines the wheel is."""
        del version
        runpy.run_path(str(Path(self.root) / "node" / "__init__.py"))  # it exits on an unsupported system
        path = Path(self.root) / "scripts" / "build_native.py"
        spec = importlib.util.spec_from_file_location("build_native", path)
        if spec is None or spec.loader is None:
            raise FileNotFoundError(path)
        native = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(native)
        machine = os.environ.get("QDNS_MACHINE", platform.machine())
        if not native.build(machine=machine):
            if os.environ.get("QDNS_REQUIRE_READER") and native.is_supported():
                raise RuntimeError("the compiled reader was not built: install a C compiler, or name one in CC")
            return
        build_data["artifacts"].append(f"/{native.LIBRARY.relative_to(native.ROOT)}")
        build_data["pure_python"] = False
        build_data["tag"] = f"py3-none-linux_{machine}"
