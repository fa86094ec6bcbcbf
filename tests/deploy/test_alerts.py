"""The Prometheus alert rules."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.docs.metrics import everything

RULES = Path(__file__).parent.parent.parent / "deploy" / "alerts.yml"
with_promtool = pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed")


def promtool(*words: str) -> str:
    done = subprocess.run(["promtool", *words], check=False, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def exposed() -> str:
    return everything()


def expressions() -> list[str]:
    return re.findall(r"^ +expr: (.*)$", RULES.read_text(), re.MULTILINE)


def test_every_metric_is_exposed() -> None:
    known = set(re.findall(r"^# TYPE (\w+) ", exposed(), re.MULTILINE))
    asked = [name for each in expressions() for name in re.findall(r"\bqdns_\w+", each)]
    assert len(asked) >= len(expressions()) == RULES.read_text().count("- alert:")
    assert [name for name in asked if name not in known] == []


def test_every_label_value_is_exposed() -> None:
    text = exposed()
    selected = re.findall(r'(qdns_\w+)\{(\w+)=~?"([^"]+)"\}', " ".join(expressions()))
    assert selected
    for name, label, values in selected:
        for value in values.split("|"):
            assert re.search(rf'^{name}\{{[^}}]*{label}="{value}"', text, re.MULTILINE), (name, value)


CASES = (
    ("QuorumdnsCriticalProblem", 'qdns_problems{instance="ns1",code="ds_mismatch",severity="critical"}', 1, 0),
    ("QuorumdnsProblem", 'qdns_problems{instance="ns1",code="answers_slow",severity="warning"}', 1, 0),
    ("QuorumdnsNoQuorum", 'qdns_raft_has_quorum{instance="ns1"}', 0, 1),
    ("QuorumdnsNoLeader", 'qdns_raft_has_leader{instance="ns1"}', 0, 1),
    ("QuorumdnsNodeBehind", 'qdns_raft_lag_entries{instance="ns1"}', 101, 100),
    ("QuorumdnsNodeBehind", 'qdns_raft_peer_lag_entries{instance="ns1",peer="ns2"}', 101, 100),
    ("QuorumdnsPeerUnreachable", 'qdns_raft_peer_connected{instance="ns1",peer="ns2"}', 0, 1),
    (
        "QuorumdnsEndpointDown",
        'qdns_endpoint_verdict{instance="ns1",service="www",address="192.0.2.1",verdict="down"}',
        1,
        0,
    ),
    ("QuorumdnsServiceDown", 'qdns_service_down{instance="ns1",service="www"}', 1, 0),
    ("QuorumdnsServiceWithoutAddress", 'qdns_service_no_address{instance="ns1",service="www"}', 1, 0),
    ("QuorumdnsPushFailing", 'qdns_push_state{instance="ns1",target="knot",state="failing"}', 1, 0),
    ("QuorumdnsPushFailing", 'qdns_push_state{instance="ns1",target="knot",state="failing"}', 1, 0),
    ("QuorumdnsTwoLeaders", 'qdns_raft_is_leader{instance="ns1"}', 2, 1),
    ("QuorumdnsHostUnresolved", 'qdns_host_unresolved{instance="ns1",service="www",host="lb"}', 1, 0),
    ("QuorumdnsFailOpen", 'qdns_service_fail_open{instance="ns1",service="www"}', 1, 0),
    (
        "QuorumdnsNotificationsFailing",
        'qdns_notification_consecutive_failures{instance="ns1",receiver="ops"}',
        6,
        5,
    ),
    ("QuorumdnsSignaturesEnd", 'qdns_signature_ends_seconds{instance="ns1",zone="example.org"}', 0, 700_000),
    ("QuorumdnsProbesLate", 'qdns_probe_late_endpoints{instance="ns1"}', 1, 0),
)


@with_promtool
@pytest.mark.parametrize(("alert", "series", "bad", "good"), CASES)
def test_alert_fires(tmp_path: Path, alert: str, series: str, bad: float, good: float) -> None:
    for value, firing in ((bad, 1), (good, 0)):
        test = tmp_path / f"{firing}.yml"
        test.write_text(
            f"rule_files: [{RULES}]\n"
            "tests:\n"
            "  - interval: 15s\n"
            f"    input_series: [{{series: '{series}', values: '{value}x40'}}]\n"
            "    promql_expr_test:\n"
            f"""      - expr: count(ALERTS{{alertname="{alert}",alertstate="firing"}}) or vector(0)\n"""
            "        eval_time: 9m\n"
            f"        exp_samples: [{{labels: '{{}}', value: {firing}}}]\n"
        )
        promtool("test", "rules", str(test))


def test_every_query_by_service_knows_the_renamed_label() -> None:
    dashboard = (RULES.parent / "grafana" / "quorumdns.json").read_text()
    for query in (*expressions(), *re.findall(r'"expr": (.*)', dashboard)):
        assert query.count("by (service") <= query.count("exported_service"), query


@with_promtool
def test_alert_names_our_service_beside_that_of_kubernetes(tmp_path: Path) -> None:
    series = [
        {"series": f'qdns_service_down{{service="nodes",exported_service="{name}"}}', "values": f"{value}x10"}
        for name, value in (("www", 1), ("mail", 0))
    ]
    expectation = {
        "expr": 'count by (service) (ALERTS{alertname="QuorumdnsServiceDown",alertstate="firing"})',
        "eval_time": "5m",
        "exp_samples": [{"labels": '{service="www"}', "value": 1}],
    }
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [expectation]}
    path = tmp_path / "test.yml"
    path.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    promtool("test", "rules", str(path))


MANY = (
    *(
        (
            alert,
            (
                (f'{metric}{{instance="ns1",service="eu"}}', "1x120"),
                ('qdns_service_public{instance="ns1",service="eu"}', "PUBLICx120"),
                ('qdns_service_public{instance="ns1",service="us"}', "0x120"),
            ),
            {"PUBLIC": ("1", "0")},
        )
        for alert, metric in (
            ("QuorumdnsServiceDown", "qdns_service_down"),
            ("QuorumdnsServiceWithoutAddress", "qdns_service_no_address"),
            ("QuorumdnsFailOpen", "qdns_service_fail_open"),
        )
    ),
    (
        "QuorumdnsTwoLeaders",
        (
            ('qdns_raft_is_leader{job="nodes",instance="ns1"}', "1x120"),
            ('qdns_raft_is_leader{job="api",instance="OTHER"}', "1x120"),
        ),
        {"OTHER": ("ns2", "ns1")},
    ),
    (
        "QuorumdnsRestarting",
        (
            ('qdns_raft_has_quorum{job="dns",instance="ns1"}', "1x120"),
            ('process_start_time_seconds{job="dns",instance="ns1"}', "1x9 2x9 3x9 4x9 LASTx80"),
            ('process_start_time_seconds{job="other",instance="ns1"}', "0+1x120"),
        ),
        {"LAST": ("5", "4")},
    ),
    (
        "QuorumdnsNodeDown",
        (
            ('qdns_raft_has_quorum{job="dns",instance="ns1"}', "1x4"),
            ('up{job="dns",instance="ns1"}', "1x4 UPx120"),
            ('up{job="other",instance="ns1"}', "0x120"),
        ),
        {"UP": ("0", "1")},
    ),
    (
        "QuorumdnsConfigDrift",
        (
            ('qdns_config_info{instance="ns1",hash="a"}', "1x120"),
            ('qdns_config_info{instance="ns2",hash="HASH"}', "1x120"),
        ),
        {"HASH": ("b", "a")},
    ),
    (
        "QuorumdnsVotersDisagree",
        (
            ('qdns_endpoint_vote_up{node="ns1",service="www",address="192.0.2.1"}', "1x120"),
            ('qdns_endpoint_vote_up{node="ns2",service="www",address="192.0.2.1"}', "VOTEx120"),
        ),
        {"VOTE": ("0", "1")},
    ),
    (
        "QuorumdnsFlapping",
        (
            ('qdns_endpoint_verdict{service="www",address="192.0.2.1",verdict="down"}', "0x70 1 0 1 0 LASTx40"),
            # A server of eleven services reboots.
            ('qdns_endpoint_transitions_total{instance="ns1",verdict="down"}', "0x80 11x40"),
            ('qdns_endpoint_transitions_total{instance="ns1",verdict="up"}', "0x84 11x40"),
            *(
                (
                    f'qdns_endpoint_verdict{{service="s{number}",address="192.0.2.2",verdict="down"}}',
                    "0x80 1x3 0x40",
                )
                for number in range(11)
            ),
        ),
        {"LAST": ("1", "0")},
    ),
    (
        "QuorumdnsServfail",
        (
            ('qdns_dns_responses_total{instance="ns1",rcode="NOERROR"}', "0+100x120"),
            ('qdns_dns_responses_total{instance="ns1",rcode="SERVFAIL"}', "0+STEPx120"),
        ),
        {"STEP": ("5", "0")},
    ),
    (
        "QuorumdnsDnstapDropping",
        (('qdns_dns_dnstap_dropped_total{instance="ns1"}', "0+STEPx120"),),
        {"STEP": ("100", "0")},
    ),
    ("QuorumdnsShedding", (('qdns_dns_shed_total{instance="ns1"}', "0+STEPx120"),), {"STEP": ("100", "0")}),
    (
        "QuorumdnsBackupStale",
        (('qdns_backup_last_success_timestamp_seconds{instance="ns1"}', "WHENx120"),),
        {"WHEN": ("-200000", "0")},
    ),
)


@with_promtool
@pytest.mark.parametrize(("alert", "series", "words"), MANY)
def test_alert_on_several_series_fires(
    tmp_path: Path, alert: str, series: tuple[tuple[str, str], ...], words: dict[str, tuple[str, str]]
) -> None:
    for firing in (1, 0):
        text = "".join(f"      - {{series: '{name}', values: '{values}'}}\n" for name, values in series)
        for word, (bad, good) in words.items():
            text = text.replace(word, bad if firing else good)
        test = tmp_path / f"{firing}.yml"
        test.write_text(
            f"rule_files: [{RULES}]\ntests:\n  - interval: 15s\n    input_series:\n{text}"
            "    promql_expr_test:\n"
            f"""      - expr: count(ALERTS{{alertname="{alert}",alertstate="firing"}}) or vector(0)\n"""
            "        eval_time: 25m\n"
            f"        exp_samples: [{{labels: '{{}}', value: {firing}}}]\n"
        )
        promtool("test", "rules", str(test))


BACKUP_HISTORIES = {
    "never a backup": ("1x72", [], 1),
    "a new cluster": ("_x30 1x42", [], 0),
    "no node runs any more": ("1x60", [], 0),
    "hourly backups": ("1x72", ["0+3600x72"], 0),
    "a restart after the last backup": ("1x72", ["0+3600x70"], 0),
    "a restart, and an old backup of another node": ("1x72", ["0+3600x70", "0x72"], 0),
    "the machine with the timer was replaced": ("1x72", ["0+3600x20"], 1),
    "the timer has stopped": ("1x72", ["3600x72"], 1),
}
"""Hourly samples of three days: when nodes ran, and the times of each node's last backup. Then the number of alerts."""


@with_promtool
@pytest.mark.parametrize("history", BACKUP_HISTORIES)
def test_alert_on_missing_backups(tmp_path: Path, history: str) -> None:
    running, backups, alert_count = BACKUP_HISTORIES[history]
    series = [{"series": "qdns_build_info", "values": running}]
    for number, values in enumerate(backups):
        name = f'qdns_backup_last_success_timestamp_seconds{{instance="ns{number}"}}'
        series.append({"series": name, "values": values})
    expectation = {
        "expr": 'count(ALERTS{alertname="QuorumdnsBackupStale",alertstate="firing"}) or vector(0)',
        "eval_time": "72h",
        "exp_samples": [{"labels": "{}", "value": alert_count}],
    }
    test = {"interval": "1h", "input_series": series, "promql_expr_test": [expectation]}
    path = tmp_path / "test.yml"
    path.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "1h", "tests": [test]}))
    promtool("test", "rules", str(path))
