"""No condition or limit of the code that applies entries changes unnoticed."""

import difflib

import pytest

from tests.support.releases.rules import RULES_FILE, list_rules, rules_in

DIFFERENCE = """\
Conditions or constants have changed in modules that apply log entries:

{difference}

If any entry can now have another effect, even only at a limit, keep the old rule and use the new one only in a new
format; see "Example: a new command or a changed rule" in CONTRIBUTING.md.
Then, or if all entries keep their effect, run: python -m scripts.freeze_release --rules"""

SOURCE = """
NAMES_MAX = 10

class Spec:
    weight: Annotated[int, Range(0, 100), Key("share of the answers")] = 1

def put(draft, names):
    "Add names."
    if len(names) >= NAMES_MAX:
        return draft.refused(f"at most {NAMES_MAX} names")
    draft.update(names=[name for name in names if name.is_valid], ttl=min(draft.ttl, 60))
"""


def test_changed_rules_were_reviewed() -> None:
    recorded = RULES_FILE.read_text().splitlines()
    difference = "\n".join(difflib.unified_diff(recorded, list_rules(), RULES_FILE.name, "now", lineterm=""))
    if difference:
        pytest.fail(DIFFERENCE.format(difference=difference), pytrace=False)


@pytest.mark.parametrize(
    ("old", "new", "is_noticed"),
    [
        (">=", ">", True),
        ("= 10", "= 11", True),
        ("0, 100", "1, 100", True),
        ("] = 1", "] = 2", True),
        ("if name.is_valid", "if not name.is_valid", True),
        ("60", "61", True),
        ("    draft.update", "    if draft.is_signed: return\n    draft.update", True),
        ("Add names", "Store the names", False),
        ("at most", "no more than", False),
        ("share of", "part of", False),
        ("len(names) >=", "len(\nnames  # all\n) >=", False),
    ],
)
def test_rules_count_and_words_do_not(old: str, new: str, is_noticed: bool) -> None:
    assert old in SOURCE
    assert is_noticed == (rules_in("zones", SOURCE) != rules_in("zones", SOURCE.replace(old, new)))
