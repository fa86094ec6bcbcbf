"""Extract the command lines and configurations from the documentation."""

import re
import shlex
import sys
from pathlib import Path

ROOT = Path(__file__).parent.parent.parent
QDNS = Path(sys.executable).parent / "qdns"
README = ROOT / "README.md"
PAGES = (README, *sorted((ROOT / "docs").rglob("*.md")))
GUIDES = sorted((ROOT / "docs" / "guides").glob("*.md"))
_BLOCK = re.compile(r"^```(\w*)[^\n]*\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_CODE = re.compile(r"`(qdns [^`\n]+)`")


def blocks(page: Path, *kinds: str, heading: str = "") -> list[str]:
    """Return the blocks of a page, or of one section, that are of these kinds."""
    text = page.read_text()
    if heading:
        text = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [block for kind, block in _BLOCK.findall(text) if kind in kinds]


def qdns_lines(page: Path) -> list[str]:
    """Return each use of ``qdns``, in blocks and in running text."""
    found = []
    for text in blocks(page, "", "sh", "console", "bash"):
        joined = text.replace("\\\n", " ")
        found += [
            match[1] for line in joined.split("\n") if (match := re.search(r"(?:^|[ (;&|])(qdns .*)", line))
        ]
    outside = _BLOCK.sub("", page.read_text())
    return found + [" ".join(each.split()) for each in _CODE.findall(outside)]


def words_of(line: str) -> list[str]:
    """Return the arguments of a qdns command line, up to the first shell operator or comment."""
    lexer = shlex.shlex(line, posix=True, punctuation_chars="();<>|&")
    lexer.whitespace_split = True
    lexer.commenters = "#"
    words = []
    for word in lexer:
        if re.fullmatch(r"[();<>|&]+", word):
            break
        words.append(word)
    return words[1:]


def titled(page: Path, title: str) -> str:
    """Return the one block that has this title after the language of its opening fence."""
    (text,) = re.findall(rf"^```\w+ {re.escape(title)}\n(.*?)^```$", page.read_text(), re.MULTILINE | re.DOTALL)
    return str(text)
