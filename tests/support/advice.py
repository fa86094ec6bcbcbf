"""Finds the texts that may tell an operator to delete, empty, move or replace data or a node."""

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parents[2]

_VERBS = r"delete|remove|empty|wipe|erase|clear|purge|discard|drop|reset|move|rename|replace|overwrite|recreate"
_DATA = (
    r"data(?: director(?:y|ies))?|director(?:y|ies)|folders?"
    r"|volumes?|disks?|journal|snapshots?|checkpoint|nodes?|voters?"
    r"|replicas?|machines?|pods?|PVCs?|away|aside|/var/lib\S*|\{[\w.]*(?:dir|directory|root|folder|path)\}"
)
_COMMANDS = (
    r"node (?:replace|delete|remove|set-aside)\b|force-new-cluster|qdns restore|\brm -\w*r|\bmv [-/]"
    r"|create a new cluster from|node repair --from"
    r"|(?<![\w.-])(?:delete|remove) (?:the|this|that|its) (?:\w+ )?files?\b"
    r"|down (?:-v|--volumes)|volume (?:rm|prune)|kubectl delete|\{(?:recovery|rejoin|start_over)_advice\b"
    r"|#(?:lost-data-directory|damaged-data-directory|use-a-machine-again)\)|\[(?:create a new cluster|restore)\]"
)
_ADVICE = re.compile(
    (
        rf"(?<![\w.-])(?<!\ban )(?<!three )(?<!leave )(?:{_VERBS}) "
        rf"(?:[^\s.;:|,]+ ){{0,4}}?[`(]?(?:{_DATA})(?![\w'-])|{_COMMANDS}"
    ),
    re.IGNORECASE,
)
_DESTRUCTION = re.compile(
    r"(?<![\w.-])(?<!\ban )(?:delete|remove|empty|wipe|erase|clear|purge|discard|overwrite) (?:[^\s.;:|,]+ ){0,3}?[`(]?"
    r"(?:data|director(?:y|ies)|volumes?|disks?|journal|snapshots?|PVCs?|/var/lib|\{[\w.]*(?:dir|directory|root)\})(?![\w'-])"
    r"|\brm -\w*r|down (?:-v|--volumes)|volume (?:rm|prune)|kubectl delete",
    re.IGNORECASE,
)


@dataclass(frozen=True, slots=True)
class Text:
    """A message, a help text, or a section of a page."""

    place: str
    """``FILE:NAME``, with the name of the function, constant or section."""
    words: str


def destroys_data(words: str) -> bool:
    return _DESTRUCTION.search(words) is not None


def is_advice(words: str) -> bool:
    return _ADVICE.search(words) is not None


def find_advice() -> Iterator[Text]:
    """Yield the texts of the program, its deployment files and its pages that look like such advice."""
    pages = [*ROOT.glob("docs/**/*.md"), ROOT / "README.md", ROOT / "SECURITY.md", ROOT / "cluster.toml"]
    for path in sorted(
        [*pages, *(path for top in ("node", "raft", "deploy") for path in (ROOT / top).rglob("*"))]
    ):
        name = str(path.relative_to(ROOT))
        if path.suffix == ".py":
            texts = _strings(ast.parse(path.read_text()), "", has_public_docstrings=False)
        elif path.suffix == ".md":
            texts = _sections(path.read_text())
        elif path.is_file() and (name.startswith("deploy/") or path.suffix in (".j2", ".toml")):
            texts = iter([("", path.read_text())])
        else:
            continue
        for part, text in texts:
            if is_advice(words := " ".join(text.split())):
                yield Text(f"{name}:{part}".rstrip(":"), words)


def _strings(tree: ast.AST, name: str, *, has_public_docstrings: bool) -> Iterator[tuple[str, str]]:
    """Yield each string with the name of its function or constant.

    Docstrings count only if they appear in --help or in the API's schema.
    """
    for node in ast.iter_child_nodes(tree):
        if isinstance(node, ast.JoinedStr):
            parts = (part.value if isinstance(part, ast.Constant) else _field(part) for part in node.values)
            yield name, "".join(map(str, parts))
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield name, node.value
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            decorators = " ".join(map(ast.unparse, node.decorator_list))
            is_public = re.search(r"\.(command|group)\(|Route\(", decorators) is not None
            yield from _strings(node, name or node.name, has_public_docstrings=is_public)
        elif isinstance(node, ast.Assign | ast.AnnAssign) and not name:
            target = node.targets[0] if isinstance(node, ast.Assign) else node.target
            yield from _strings(node, ast.unparse(target), has_public_docstrings=False)
        elif has_public_docstrings or not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
            yield from _strings(node, name, has_public_docstrings=False)


def _field(part: ast.expr) -> str:
    assert isinstance(part, ast.FormattedValue)
    return "{" + ast.unparse(part.value).removeprefix("self.") + "}"


def _sections(page: str) -> Iterator[tuple[str, str]]:
    """Yield each line with the heading above it. A paragraph counts as one line, and a row of a table as its own."""
    heading = ""
    is_code = False
    paragraph = ""
    for line in [*page.splitlines(), ""]:
        is_code ^= line.lstrip().startswith("```")
        is_heading = line.startswith("#") and not is_code
        if is_heading or not line or line.startswith("|"):
            yield heading, paragraph
            paragraph = ""
        if is_heading:
            heading = line.lstrip("# ")
        else:
            paragraph += f" {line}"
