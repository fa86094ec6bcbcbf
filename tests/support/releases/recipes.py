"""Follow docs/development/recipes.md in a copy of the tree. Code and file names come from the page."""

import ast
import builtins
import re
import textwrap
from pathlib import Path

from raft.formats import FORMAT
from tests.support.repository import ROOT
from tests.support.source_tree import edit

NEXT_FORMAT = FORMAT + 1
_PAGE = ROOT / "docs/development/recipes.md"
_SINCE = r"since=6,?"


def _section(heading: str) -> str:
    return _PAGE.read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]


def _code(text: str, *, has_since: bool = True) -> str:
    """Return the first block of Python."""
    block = re.findall(r"```python\n(.*?)^ *```", text, re.DOTALL | re.MULTILINE)[0]
    return re.sub(_SINCE, f"since={NEXT_FORMAT}," if has_since else "", textwrap.dedent(block))


def _spans(text: str) -> list[str]:
    """Return the code in the running text."""
    return re.findall(r"`([^`]+)`", re.sub(r"```.*?```", "", text, flags=re.DOTALL))


def _file(folder: Path, text: str) -> Path:
    """Return the first file that a text names, as ``a/b.py``, or as ``b.py`` in ``a``."""
    spans = _spans(text)
    name = next(span for span in spans if span.endswith(".py"))
    return folder / name if "/" in name else folder / spans[spans.index(name) + 1] / name


def add_setting(folder: Path, *, has_since: bool = True) -> None:
    """Add the key ``warm_up`` to services."""
    text = _section("Example: a new setting of a service")
    _add_field(_file(folder, text.partition("Add a field to")[2]), "Service", _code(text, has_since=has_since))


def add_endpoint_setting(folder: Path, *, has_since: bool = True) -> None:
    """Add the key ``rack`` to endpoints."""
    _, spec, row = re.split(r"\n\d\. ", _section("Example: a new setting of an endpoint"))
    for step in (spec, row):
        _add_field(_file(folder, step), _spans(step)[0], _code(step, has_since=has_since))


def add_check_option(folder: Path, *, has_since: bool = True) -> None:
    """Add the key ``max_redirects`` to HTTP checks."""
    _, spec, types = re.split(r"\n\d\. ", _section("Example: a new option of a health check"))
    _add_field(_file(folder, spec), _spans(spec)[0], _code(spec, has_since=has_since))
    option, _, options, *_ = _spans(types)
    edit(_file(folder, spec), rf"^{options} = \(\n", rf"\g<0>    {option},\n")


def add_kind(folder: Path, *, has_since: bool = True) -> None:
    """Add labels."""
    _, struct, kind, routes, commands, listing, example = re.split(r"\n\d\. ", _kind_section())
    _insert(_file(folder, struct), "class State(", _code(struct))
    _add_field(_file(folder, struct), "State", next(span for span in _spans(struct) if ": " in span))
    _insert(_file(folder, kind), "_IN_ORDER:", _code(kind, has_since=has_since))
    edit(_file(folder, kind), r"^_IN_ORDER:[^)]*", r"\g<0>    LABEL,\n")
    for step in (routes, commands):
        _file(folder, step).write_text(_imports(_file(folder, step), _code(step), "") + _code(step))
    edit(_file(folder, listing), r'^ +"undo": \(', rf"        {_spans(listing)[0]},\n\g<0>")
    _insert(_file(folder, example), "EXAMPLES = {", "", also_used=f"{{{_spans(example)[0]}}}")
    edit(_file(folder, example), r"^EXAMPLES = \{\n", rf"\g<0>    {_spans(example)[0]},\n")


def _kind_section() -> str:
    return _section("A new command or kind of object")


def kind_tests() -> list[str]:
    """Return the test files that the recipe for a kind runs."""
    (files,) = re.findall(r"^python -m pytest (.*)$", _kind_section(), re.MULTILINE)
    return str(files).split()


def _add_field(path: Path, class_name: str, code: str) -> None:
    source = path.read_text()
    (class_,) = (node for node in ast.parse(source).body if getattr(node, "name", "") == class_name)
    end = max(node.end_lineno or 0 for node in class_.body if isinstance(node, ast.AnnAssign | ast.Expr))
    lines = source.splitlines(keepends=True)
    lines.insert(end, textwrap.indent(code, "    ") + "\n")
    path.write_text("".join(lines))


def _insert(path: Path, next_line: str, code: str, also_used: str = "") -> None:
    """Insert code and its imports before the line that starts with this text."""
    source = path.read_text()
    assert source.count(f"\n{next_line}") == 1, f"{path.name} has changed"
    added = _imports(path, code + also_used, source) + code
    path.write_text(source.replace(f"\n{next_line}", f"\n{added}\n{next_line}"))


def _imports(path: Path, code: str, source: str) -> str:
    """Return the imports that the page leaves out.

    The origin of a name is taken from the nearest module that imports or defines it.
    """
    nodes = list(ast.walk(ast.parse(code)))
    used = {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}
    bound = {
        *vars(builtins),
        *_origins(ast.parse(source + "\n" + code), ""),
        *(getattr(node, "arg", "") for node in nodes),
    }
    root = next(parent for parent in path.parents if (parent / "pyproject.toml").exists())
    missing = used - bound
    imports = []
    # The first two have what the recipe itself defines.
    patterns = (
        "node/state/state.py",
        "node/state/all_kinds.py",
        f"{path.parent.relative_to(root)}/**/*.py",
        "node/util/*.py",
    )
    for other in (other for pattern in patterns for other in sorted(root.glob(pattern))):
        if missing and re.search(rf"\b({'|'.join(missing)})\b", text := other.read_text()):
            origins = _origins(ast.parse(text), ".".join(other.relative_to(root).with_suffix("").parts))
            imports += (f"from {origins[name]} import {name}\n" for name in sorted(missing & set(origins)))
            missing -= set(origins)
    assert not missing, f"the recipe uses unknown names: {missing}"
    return "".join(imports)


def _origins(tree: ast.Module, own_module: str) -> dict[str, str]:
    """Return the module that each name of a module comes from."""
    origins: dict[str, str] = {}
    for node in tree.body:
        if isinstance(node, ast.ImportFrom):
            origins |= dict.fromkeys((alias.name for alias in node.names), node.module or "")
        elif isinstance(node, ast.ClassDef | ast.FunctionDef):
            origins[node.name] = own_module
        elif isinstance(node, ast.Assign):
            origins |= dict.fromkeys(map(ast.unparse, node.targets), own_module)
    return origins
