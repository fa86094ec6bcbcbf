"""Record the journals, snapshots and a backup of this version in ``tests/releases``: ``python -m scripts.freeze_release``.

All later versions must read and apply them alike; see "Releases" in CONTRIBUTING.md.
"""

import argparse
import json
import lzma
import shutil

from node.state import backup, snapshot
from node.util.version import version
from raft.formats import FORMAT
from tests.node.state.examples import command_fields
from tests.support.releases import histories
from tests.support.releases.files import CLUSTER, NODE, RELEASES, History
from tests.support.releases.rules import RULES_FILE, list_rules


def write_rules() -> None:
    RULES_FILE.write_text("".join(f"{line}\n" for line in list_rules()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--replace", action="store_true", help="record again; only before the version is released"
    )
    parser.add_argument(
        "--rules", action="store_true", help="only write rules.txt, after a review of the changes"
    )
    arguments = parser.parse_args()
    if arguments.rules and arguments.replace:
        parser.error("--replace also writes rules.txt; give only one of the options")
    if arguments.rules:
        write_rules()
        return
    major, minor, *_ = version().split(".")
    folder = RELEASES / f"{major}.{minor}"
    if folder.exists() and not arguments.replace:
        parser.error(
            f"{folder} exists. If {folder.name} is released, raise the version in pyproject.toml; if not, add --replace"
        )

    examples, keys = histories.record_examples(), histories.record_keys()
    state = examples.snapshot_state
    header = backup.make_header(state, CLUSTER, NODE, version(), histories.START_MS)
    backup_file = b"".join(backup.encode(header, snapshot.dump(state)))
    logs = {
        "examples": examples,
        "restore": histories.record_restore(backup_file),
        "keys": keys,
        "adoption": histories.record_adoption(keys.snapshot_state),
        "failover": histories.record_failover(),
        "aliases": histories.record_aliases(),
        "conflicts": histories.record_conflicts(),
        "secondaries": histories.record_secondaries(),
        "limits": histories.record_limits(),
    }
    for seed, (name, weights) in enumerate(histories.WEIGHTS.items(), 1):
        logs[name] = histories.record_generated(seed, weights)

    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    for name, log in logs.items():
        History(folder / name).write(log.records, log.lines, log.snapshot_state)
    (folder / "backup.xz").write_bytes(lzma.compress(backup_file))
    release = {"format": FORMAT, "fields": command_fields(), "tables": sorted(snapshot.ROW_TABLES)}
    (folder / "release.json").write_text(json.dumps(release, indent=1) + "\n")
    write_rules()
    entries = sum(len(log.records) for log in logs.values())
    size = sum(path.stat().st_size for path in folder.iterdir())
    print(f"{folder}: {entries} entries, {size // 1024} KiB")


if __name__ == "__main__":
    main()
