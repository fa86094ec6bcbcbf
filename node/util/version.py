"""Program version."""

import functools
import importlib.metadata
import tomllib
from pathlib import Path

_PROJECT_FILE = Path(__file__).parents[2] / "pyproject.toml"


@functools.cache
def version() -> str:
    """Return the version of the running code, such as ``1.0.0``; ``unknown`` if nothing says it."""
    # In a checkout, the installed metadata has the version from before the last "git pull".
    try:
        project = tomllib.loads(_PROJECT_FILE.read_text(encoding="utf-8"))["project"]
        if project["name"] == "quorumdns":
            return str(project["version"])
    except (OSError, KeyError, ValueError):
        pass
    try:
        return importlib.metadata.version("quorumdns")
    except importlib.metadata.PackageNotFoundError:
        return "unknown"
