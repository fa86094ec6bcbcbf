"""Other versions of quorumdns, each in a folder of its own: the last release, and made-up later ones."""

import re
import subprocess
import sys
import warnings
from pathlib import Path

from raft.formats import FORMAT
from tests.support.repository import ROOT, list_tags, run_git
from tests.support.source_tree import copy_working_tree, edit, set_formats

CANDIDATE_COMMIT = "c926c6bd92b2be02ad275743aaa01a958642ec49"
"""The commit of 1.0.0rc6, the first version whose data is kept. Upgrades start there until a release has a tag."""
NEXT_VERSION = "99.0.0"
NEXT_FORMAT = FORMAT + 1
RULE_TEXT = "a TTL is at least 10 seconds"
"""The changed rule refuses shorter ones with this text."""

_RULE = """\
    if {condition}any(0 < change.rrset.ttl < 10 for change in command.changes if hasattr(change, "rrset")):
        return draft.refused("invalid", "{text}")
"""
FIXED_TTL = 10
"""The version with a fix accepts shorter TTLs as before, but stores this one."""
_FIX = f"""\
    changes = tuple(
        msgspec.structs.replace(change, rrset=msgspec.structs.replace(change.rrset, ttl={FIXED_TTL}))
        if hasattr(change, "rrset") and 0 < change.rrset.ttl < {FIXED_TTL}
        else change
        for change in command.changes
    )
    command = msgspec.structs.replace(command, changes=changes)
"""
_COMMAND = f'''\
class Greet(ZoneCommand, frozen=True):
    """Write a TXT record at the name "greeting"."""

    since_format = {NEXT_FORMAT}


'''
_HANDLER = r"""

from node.state.model.command import Greet
from node.state.model.command_types import PutRRset
from node.zone.rrset import make_rrset


@applies(Greet)
def _greet(draft: Draft, command: Greet) -> Result:
    rrset = make_rrset(b"\x08greeting" + command.zone, 16, 30, [b"\x05hello"])
    return zones.change_zone(draft, ChangeZone(command.zone, (PutRRset(rrset),)))
"""
_ROUTE = r'''
from node.api.http.http_types import Proposal, json_response
from node.api.http.routes import Route
from node.state.model.command import Greet


@Route("POST", "/v1/greet", "cluster:admin", documented=False)
def greet(_context, _request):
    """Greet."""
    return Proposal(Greet(b"\x07example\x03org\x00"), lambda _state, result: json_response({"index": result.index}))
'''


def find_last_release() -> str | None:
    """Return the tag of the newest release, or else the candidate's commit; without either, warn and return None."""
    tags = [tag for tag in list_tags() or () if re.fullmatch(r"v\d+\.\d+\.\d+", tag)]
    if tags:
        return max(tags, key=lambda tag: tuple(map(int, tag[1:].split("."))))
    if run_git("cat-file", "-e", CANDIDATE_COMMIT) is not None:
        return CANDIDATE_COMMIT
    warnings.warn(
        f"no upgrade from a real release is tested: the git history has neither a release tag nor {CANDIDATE_COMMIT}; "
        "run git fetch --unshallow --tags",
        stacklevel=2,
    )
    return None


def extract_release(tag: str, folder: Path) -> Path:
    """Write a release into a new folder, and compile its reader."""
    paths = ("node", "raft", "pyproject.toml", "scripts/build_native.py")
    archive = subprocess.run(["git", "archive", tag, *paths], cwd=ROOT, check=True, capture_output=True)
    folder.mkdir()
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    subprocess.run([sys.executable, "scripts/build_native.py"], cwd=folder, check=True, capture_output=True)
    _mark_workers(folder)
    return folder


def make_patch_version(folder: Path) -> Path:
    """Make a later version with the same format and rules."""
    _copy_as_next_version(folder)
    return folder


def make_version_with_fix(folder: Path) -> Path:
    """Make a patch release that corrects what follows from an entry. Every write keeps its result."""
    _copy_as_next_version(folder)
    _insert_into_change_zone(folder, _FIX)
    return folder


def make_next_version(folder: Path) -> Path:
    """Make a version with a new command and a changed rule, as docs/development/formats.md describes it."""
    _copy_as_next_version(folder)
    set_formats(folder, FORMAT=NEXT_FORMAT)
    _change_rule(folder, f"draft.state.format >= {NEXT_FORMAT} and ")
    edit(folder / "node/state/model/command.py", r"(?=^class SetFormat\()", _COMMAND)
    with (folder / "node/state/machine.py").open("a") as machine:
        machine.write(_HANDLER)
    (folder / "node/api/v1/greet.py").write_text(_ROUTE)
    return folder


def make_careless_version(folder: Path) -> Path:
    """Make a version that applies the changed rule to all entries, whatever the format."""
    _copy_as_next_version(folder)
    _change_rule(folder, "")
    return folder


def make_version_after_next(folder: Path) -> Path:
    """Make a version that no longer has the rules of the present format."""
    _copy_as_next_version(folder)
    set_formats(folder, FORMAT=NEXT_FORMAT + 1, OLDEST_FORMAT=NEXT_FORMAT)
    return folder


def _copy_as_next_version(folder: Path) -> None:
    copy_working_tree(folder)
    edit(folder / "pyproject.toml", r'^version = ".*"$', f'version = "{NEXT_VERSION}"')
    _mark_workers(folder)


def _mark_workers(folder: Path) -> None:
    """Add a comment to the code of the workers, so that a node replaces them.

    A node keeps running workers whose code has not changed.
    """
    with (folder / "node/dns/worker/udp_worker.py").open("a") as code:
        code.write(f"# {folder.name}\n")


def _change_rule(folder: Path, condition: str) -> None:
    _insert_into_change_zone(folder, _RULE.format(condition=condition, text=RULE_TEXT))


def _insert_into_change_zone(folder: Path, code: str) -> None:
    edit(folder / "node/state/machine.py", r"^def _change_zone\(.*\n", rf"\g<0>{code}")
