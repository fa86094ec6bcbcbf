"""Advice to delete, empty, move or replace data or a node destroys no copy, and a live test follows it to its end."""

import ast
import re
from dataclasses import dataclass
from functools import cache

import pytest

from tests.support.advice import ROOT, Text, destroys_data, find_advice, is_advice


@dataclass(frozen=True)
class Advice:
    """A recovery, and where it is advised."""

    tests: list[str]
    """``FILE:FUNCTION`` below tests/live: the tests or scenarios that follow it."""
    places: list[str]
    """As in ``Text.place``."""


_NODE = "node/cli/commands/node.py"
_DAMAGE = [
    "docs/reference/storage.md:Damaged data directory",
    "docs/guides/troubleshooting.md:Other symptoms of a node",
    "raft/errors.py:recovery_advice",
    "raft/errors.py:__init__",
    "raft/storage/compaction.py:_unusable",
    "raft/storage/journal_records.py:read_header",
    "raft/storage/journal_records.py:replay",
    "raft/storage/snapshot_file.py:read",
    "raft/storage/stored_log.py:_join",
]
"""These places advise one of several recoveries, by the number of voters that are left."""

ADVICE = {
    "replace a node": Advice(
        [
            "failures/clusters/services.py:data_lost",
            "failures/clusters/services.py:data_damaged",
            "cluster/test_join.py:test_machines_join_and_one_is_replaced",
            "deploy/test_tutorial.py:test_tutorial",
        ],
        [
            *_DAMAGE,
            "docs/reference/storage.md:Disks",
            "docs/guides/troubleshooting.md:Failures",
            "docs/reference/storage.md:Lost data directory",
            f"{_NODE}:create_node",
            f"{_NODE}:replace_node",
            f"{_NODE}:set_data_aside",
            "node/api/v1/nodes.py:replace_node",
            "node/monitoring/replication_problems.py:find_replication_problems",
            "node/monitoring/trust_problems.py:find_trust_problems",
            "raft/errors.py:_REASONS",
            "docs/guides/replace-node.md:In a cluster without join tokens",
            "docs/guides/replace-node.md:What can go wrong",
            "docs/guides/replace-node.md:2. Create a token for the successor",
            "docs/security.md:Removed keys",
            "docs/tutorial.md:6. Replace a machine",
            f"{_NODE}:show_node",
            "node/daemon/start_guards.py:refuse_second_cluster",
            "node/state/apply/join_tokens.py:_refuse_name",
            "node/state/apply/join_tokens.py:_refuse_taken",
        ],
    ),
    "use a machine again": Advice(
        ["cluster/test_join.py:test_machines_are_used_again_after_a_mishap"],
        [
            "docs/guides/add-node.md:What can go wrong",
            "docs/guides/lost-majority.md:4. Grow back to three nodes",
            "docs/guides/replace-node.md:3. Let the new machine join",
            "docs/guides/replace-node.md:Use a machine again",
            "docs/guides/replace-node.md:What can go wrong",
            "docs/guides/backup.md:4. Let the other machines join",
            "docs/guides/uninstall.md:Install again",
            "node/cli/machine/installation.py:start_over_advice",
            "node/cli/machine/installation.py:require_unused",
        ],
    ),
    "remove a node, and let it join again": Advice(
        ["cluster/test_nodes_come_and_go.py:test_add_replace_and_remove_nodes"],
        [
            "docs/reference/nodes.md:Cluster members",
            "docs/guides/add-node.md:Remove a node",
            "docs/reference/sites.md:Halted replicas",
            f"{_NODE}:create_node",
            f"{_NODE}:delete_node",
            f"{_NODE}:show_node",
            "node/api/v1/join.py:cancel_join",
            "node/api/v1/nodes.py:delete_node",
            "raft/driver.py:_require_member",
            "raft/errors.py:rejoin_advice",
        ],
    ),
    "remove a stolen node": Advice(
        [
            "cluster/test_online_ca.py:test_new_ca_after_a_stolen_voter",
            "cluster/test_nodes_come_and_go.py:test_add_replace_and_remove_nodes",
        ],
        [
            "docs/reference/certificates.md:Offline CA",
            "docs/reference/certificates.md:Replace the online CA",
            "docs/security.md:Stolen secrets",
            "node/cli/machine/ca.py:revoke",
        ],
    ),
    "uninstall": Advice(
        ["deploy/test_deb.py:test_install_and_remove"],
        ["docs/guides/uninstall.md:3. Clean up the files and the user"],
    ),
    "move a node": Advice(
        ["cluster/test_node_move.py:test_printed_steps_move_a_node"],
        [
            "node/cli/commands/node_move.py:move_node",
            "node/cli/commands/node_move.py:_prepare",
        ],
    ),
    "create a new cluster from one node": Advice(
        [
            "cluster/test_nodes_come_and_go.py:test_force_new_cluster",
            "cluster/test_nodes_come_and_go.py:test_newest_log_continues_after_three_of_five_nodes_lost_their_data",
            "cluster/test_join.py:test_machines_are_used_again_after_a_mishap",
        ],
        [
            *_DAMAGE,
            "docs/reference/storage.md:Data that was set aside",
            "docs/reference/storage.md:Different data",
            "docs/guides/troubleshooting.md:Failures",
            "docs/guides/lost-majority.md:2. Stop the survivor and preview the change",
            "docs/guides/lost-majority.md:3. Continue as a cluster of one node",
            f"{_NODE}:force_new_cluster",
            "node/monitoring/replication_problems.py:find_consistency_problems",
            "raft/storage/force_new_cluster.py:force_new_cluster",
        ],
    ),
    "keep one of two clusters": Advice(
        [
            "failures/clusters/bootstrap.py:two_clusters",
            "failures/clusters/bootstrap.py:majority_without_data",
            "cluster/test_nodes_come_and_go.py:test_force_new_cluster",
        ],
        [
            "docs/reference/nodes.md:Two clusters with one name",
            "node/cluster/startup.py:describe_empty_majority",
            "node/monitoring/bootstrap_problems.py:_describe_clusters",
            "node/monitoring/bootstrap_problems.py:_compare",
            "raft/storage/bootstrap_mark.py:require_empty_voter",
        ],
    ),
    "save the data of a replica": Advice(
        [
            "cluster/test_join.py:test_replica_has_changes_that_no_voter_has",
            "cluster/test_replicas.py:test_voters_are_restored_while_the_replica_answers",
        ],
        [
            "docs/guides/backup.md:Restore from a replica",
            "node/cluster/startup.py:describe_empty_majority",
            "raft/storage/force_new_cluster.py:_recover",
        ],
    ),
    "take the data of another node": Advice(
        ["cluster/test_upgrade.py:test_careless_and_skipped_versions_lose_no_write"],
        [
            "docs/guides/upgrade.md:Versions that disagree",
            f"{_NODE}:repair_node",
            "node/cluster/replay_guard.py:_differs",
        ],
    ),
    "take the data of an upgraded node": Advice(
        ["cluster/test_upgrade.py:test_steps_for_a_patch_release_that_corrects_a_rule"],
        ["docs/guides/upgrade.md:If the versions disagree"],
    ),
    "start from the copy on another volume": Advice(
        ["failures/clusters/files.py:volume_changed"],
        ["docs/reference/storage.md:Disks", "raft/storage/journal.py:_open"],
    ),
    "reset the demo": Advice(
        ["docs/test_readme.py:test_edited_zones_take_effect_only_after_a_reset"],
        ["README.md:Three nodes on one machine"],
    ),
    "restore one zone": Advice(
        ["dnssec/test_signed_cluster.py:test_a_deleted_zone_comes_back_from_a_backup"],
        [
            "docs/guides/backup.md:Restore one zone",
            "node/api/v1/zone_restore.py:put_backup",
        ],
    ),
    "restore a backup": Advice(
        [
            "cluster/test_backup_restore.py:test_restore_into_a_seeded_cluster_is_refused",
            "cluster/test_backup_restore.py:test_restore_continues_after_the_leader_fails",
            "cluster/test_backup_restore.py:test_node_starts_without_an_interrupted_restore",
            "cluster/test_backup_restore.py:test_old_version_restores_its_backup_after_a_finished_upgrade",
            "cluster/test_join.py:test_machines_are_used_again_after_a_mishap",
            "cluster/test_restarts.py:test_advice_for_a_damaged_single_node_works",
        ],
        [
            *_DAMAGE,
            "raft/storage/force_new_cluster.py:_GAP_ADVICE",
            "docs/guides/backup.md:2. Stop all nodes and set their data aside",
            "docs/guides/backup.md:3. Start one node from the backup",
            "docs/guides/backup.md:Test a restore",
            "docs/guides/upgrade.md:Going back",
            "node/cli/commands/backup.py:backup",
            "node/cli/commands/run.py:restore",
            "node/cluster/restore.py:_START_OVER",
            "node/cluster/startup.py:_describe_restore_wait",
            "node/daemon/start_guards.py:refuse_second_cluster",
            "node/daemon/start_guards.py:refuse_unfinished_restore",
            "node/daemon/start_guards.py:with_backup",
        ],
    ),
}

NO_ADVICE = {
    "deploy/debian/postinst": "-name __pycache__ -type d -prune -exec rm -rf",
    "deploy/debian/postrm": "purge ] && [ -d /var/lib/quorumdns",
    "deploy/debian/prerm": "-name __pycache__ -type d -prune -exec rm -rf",
    "docs/guides/upgrade.md:On Kubernetes": "delete pod ns-2`, which keeps its volume",
    "docs/reference/service-answers.md:Settings without effect": "when you remove a node",
    "docs/reference/nodes.md:Two clusters with one name": "or `qdns restore`. The two clusters",
    "docs/reference/secondaries.md:Migration": "To move away",
    "docs/index.md:Pages by task": "[replace a node]",
    "docs/tutorial.md:Tutorial: set up three name servers": "and replace a machine",
    f"{_NODE}:log_level": "is reset when the node",
    "node/api/review/maintenance.py:iter_maintenance_warnings": "to move their visitors away",
    "node/api/v1/dnssec.py:unsign": "remove dnssec there on all nodes",
    "node/api/v1/settings.py:put_settings": "Replace the settings of all nodes",
    "node/dashboard/templates/new_zone.html.j2": "Leave this empty to use the nodes",
}
"""Words that only look like such advice. The rest of their place still counts."""

_COMMANDS = (
    "node repair",
    "node replace",
    "node delete",
    "node set-aside",
    "force-new-cluster",
    "restore",
)


@cache
def found_texts() -> list[Text]:
    return list(find_advice())


def advice_texts() -> list[Text]:
    texts = (Text(text.place, text.words.replace(NO_ADVICE.get(text.place, ""), "")) for text in found_texts())
    return [text for text in texts if is_advice(text.words)]


def source_of(test: str) -> str:
    """Return the code of a live test or scenario and of the functions of its module that it calls, without quotes."""
    file, _, name = test.partition(":")
    source = (ROOT / "tests/live" / file).read_text()
    functions = {node.name: node for node in ast.parse(source).body if isinstance(node, ast.FunctionDef)}
    assert name in functions, f"{test} does not exist"
    code = ast.unparse(functions[name])
    is_live_test = name.startswith("test_") and "mark.live" in source
    assert is_live_test or "@scenario(" in code, f"{test} is neither a live test nor a scenario"
    called = [ast.unparse(function) for other, function in functions.items() if f"{other}(" in code]
    return re.sub(r"['\",]", "", " ".join(called))


def test_each_advice_has_a_live_test() -> None:
    known = {place for advice in ADVICE.values() for place in advice.places}
    assert [text for text in advice_texts() if text.place not in known] == []


def test_no_advice_destroys_data() -> None:
    """``qdns node set-aside`` has the same effect, and keeps the data."""
    assert [text for text in advice_texts() if destroys_data(text.words)] == []


def test_live_tests_run_the_advised_commands() -> None:
    for text in advice_texts():
        tests = [test for advice in ADVICE.values() if text.place in advice.places for test in advice.tests]
        code = " ".join(map(source_of, tests))
        advised = [command for command in _COMMANDS if re.search(rf"qdns [a-z -]*{command}\b", text.words)]
        assert [command for command in advised if command not in code] == [], text


def test_lists_have_nothing_that_is_gone() -> None:
    places = {text.place for text in advice_texts()}
    assert [place for advice in ADVICE.values() for place in advice.places if place not in places] == []
    for place, words in NO_ADVICE.items():
        assert any(text.place == place and words in text.words for text in found_texts()), place


@pytest.mark.parametrize(
    ("words", "destroys"),
    [
        ("to let it join, empty its data directory", True),
        ("Delete {data_dir} and start again", True),
        ("rm -rf /var/lib/quorumdns", True),
        ("docker compose down -v", True),
        ("wipe the volume", True),
        ("delete the file `journal`", True),
        ("delete the file {mark}", False),
        ("remove the lock file", False),
        ("move it away", False),
        ("replace the node", False),
        ("run qdns node delete ns3", False),
    ],
)
def test_search_finds_advice(words: str, destroys: bool) -> None:
    assert is_advice(words) is True
    assert destroys_data(words) == destroys
