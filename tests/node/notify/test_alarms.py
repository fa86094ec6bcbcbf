"""Notifications of problems by three nodes, round by round."""

import asyncio
import itertools
import json
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from node.notify.alarms import ENDED_ROUNDS, Alarms, ClusterView
from node.notify.problems import (
    AFTERMATH_ROUNDS,
    REBOOT_ROUNDS,
    ROUNDS_TO_BEGIN,
    ROUNDS_TO_END,
    START_ROUNDS,
    SUBJECTS_MAX,
    ProblemTracker,
    SeenProblem,
)
from node.notify.settings import Chat, NotifierSettings, Receiver, Subscription, Webhook
from node.state.model.command_types import ReportNode, ReportProblem
from node.state.notification import Notification, NotificationError, follows_warning
from node.util.faults import faults

HOOK = Webhook("https://hooks.example.net/")
SLOW = SeenProblem("answers_slow", "ns2", "warning", "ns2 is slow")
NO_QUORUM = SeenProblem("no_quorum", "", "critical", "no quorum")
HALTED = SeenProblem("node_halted", "ns2", "warning", "ns2 has halted")
UNSAVED = SeenProblem("statistics_unsaved", "ns2", "warning", "ns2: cannot save the query statistics")
NOT_RESOLVING = SeenProblem(
    "not_resolving", "domains", "warning", "ns1: its resolver cannot resolve example.org"
)
LONG = 30
"""Rounds in which every node has had its turn."""


def down(name: str) -> SeenProblem:
    return SeenProblem("node_unreachable", name, "warning", f"{name} is unreachable")


@pytest.fixture(autouse=True)
def _forget_failing_receivers() -> Iterator[None]:
    yield
    faults.end_all("receiver_failing")


class Nodes:
    """Running nodes in the order of their ranks, and what their receivers got."""

    def __init__(self, folder: Path | None = None, /, **subscriptions: Subscription) -> None:
        """With a folder, the nodes keep their alarms across restarts."""
        self._folder = folder
        subscriptions = subscriptions or {"ops": Subscription()}
        receivers = {name: Receiver(name, HOOK, wanted) for name, wanted in subscriptions.items()}
        self.settings = NotifierSettings("prod", receivers)
        self.running: dict[str, tuple[ProblemTracker, Alarms]] = {}
        self.has_quorum = True
        self.has_log = True
        self.halted: set[str] = set()
        """Nodes that report only their own problems."""
        self.silent: set[str] = set()
        """Nodes whose status does not arrive."""
        self.cannot_send: set[str] = set()
        self.errors: dict[str, NotificationError] = {}
        """What the receivers answer to the notifications of a problem, by its code."""
        self.without_receivers: set[str] = set()
        """Nodes that cannot read the secrets of the receivers."""
        self.unable_nodes: dict[str, set[str]] = {}
        """What the nodes know of that, by receiver."""
        self.refused_subject = "listed"
        """A message about this subject is refused for good."""
        self.received: list[dict[str, Any]] = []
        self.notifications: list[Notification] = []
        self.message_sizes: list[int] = []
        self.recorded: list[str] = []
        self.reports: list[ReportNode | ReportProblem] = []
        self.now_ms = 0
        """The time at which the nodes see problems."""
        self._clock = itertools.count(1_000)
        for name in ("ns1", "ns2", "ns3"):
            self.start(name)
        self.run(START_ROUNDS)

    def start(self, name: str) -> None:
        tracker = ProblemTracker()
        path = None if self._folder is None else self._folder / name

        def read_settings() -> NotifierSettings:
            return NotifierSettings("prod") if name in self.without_receivers else self.settings

        alarms = Alarms(name, tracker, read_settings, self._send, self._record, self._clock.__next__, path)
        self.running[name] = tracker, alarms

    async def _send(self, receiver: Receiver, notifications: Sequence[Notification], node: str) -> str:
        if node in self.cannot_send:
            raise NotificationError("the receiver cannot be reached")
        if error := self.errors.get(notifications[0].event.data["code"]):
            raise error
        if any(self.refused_subject in sent.event.subject for sent in notifications):
            raise NotificationError("HTTP 400", is_permanent=True)
        self.received += [sent.body() | {"to": receiver.name, "by": node} for sent in notifications]
        self.notifications += notifications
        self.message_sizes.append(len(notifications))
        return "HTTP 200"

    async def _record(self, report: ReportNode | ReportProblem, _request_id: object) -> bool:
        if self.has_log:
            self.recorded.append(report.detail)
            self.reports.append(report)
        return self.has_log

    def run(self, rounds: int, *problems: SeenProblem, seen_by: str = "") -> list[tuple[str, str, str]]:
        """Let all nodes, or one, see these problems; return sender, event and subject of new notifications."""

        async def run_rounds() -> None:
            for _ in range(rounds):
                shared = {name: json.dumps(alarms.shared()) for name, (_, alarms) in self.running.items()}
                for rank, (name, (tracker, alarms)) in enumerate(self.running.items()):
                    tracker.update(problems if seen_by in ("", name) else (), now_ms=self.now_ms)
                    peers = {
                        peer: json.loads(text)
                        for peer, text in shared.items()
                        if peer not in (name, *self.silent)
                    }
                    is_halted = name in self.halted
                    view = ClusterView(
                        rank,
                        self.has_quorum,
                        peers,
                        is_halted,
                        services={"www.example.org"},
                        earlier_nodes=list(self.running)[:rank],
                        unable_nodes=self.unable_nodes,
                    )
                    alarms.update(view)
                await asyncio.gather(*(asyncio.all_tasks() - {asyncio.current_task()}))

        before = len(self.received)
        asyncio.run(run_rounds())
        return [(body["by"], body["event"], body["subject"]) for body in self.received[before:]]


def test_one_node_notifies_of_beginning_and_end() -> None:
    nodes = Nodes()
    with capture_logs() as lines:
        assert nodes.run(LONG, SLOW) == [("ns1", "problem.started", "answers_slow ns2")]
        assert nodes.run(LONG) == [("ns1", "problem.ended", "answers_slow ns2")]
    assert [(body["phase"], body["severity"], body["text"]) for body in nodes.received] == [
        ("problem", "warning", "ns2 is slow"),
        ("resolved", "warning", "resolved: answers slow (ns2)"),
    ]
    logged = [line["event"] for line in lines if line.get("code") == "answers_slow"]
    assert logged == ["problem.started"] * 3 + ["problem.ended"] * 3


@pytest.mark.parametrize(
    ("channel", "sizes"),
    [
        (Chat("ntfy://chat.example.net/dns"), [2, 1, 2, 1]),
        (Chat("pagerduty://key@key"), [1] * 6),
        (HOOK, [1] * 6),
    ],
)
def test_only_people_get_one_message_for_a_problem_of_several_nodes(
    channel: Chat | Webhook, sizes: list[int]
) -> None:
    nodes = Nodes()
    nodes.settings = NotifierSettings("prod", {"team": Receiver("team", channel)})
    problems = (SLOW, SeenProblem("answers_slow", "ns3", "warning", "ns3 is slow"), down("ns4"))
    nodes.run(LONG, *problems)
    nodes.run(LONG)
    assert nodes.message_sizes == sizes


def test_refused_alarm_does_not_hold_back_the_others_of_its_message() -> None:
    nodes = Nodes()
    nodes.settings = NotifierSettings("prod", {"team": Receiver("team", Chat("ntfy://chat.example.net/dns"))})
    problems = [SeenProblem("signatures_end", zone, "warning", "soon") for zone in ("a", "listed", "z")]
    assert [subject for *_, subject in nodes.run(LONG, *problems)] == ["signatures_end a", "signatures_end z"]


@pytest.mark.parametrize(("unable", "sender"), [({"ns1"}, "ns2"), ({"ns1", "ns2"}, "ns3"), ({"ns2"}, "ns1")])
def test_nobody_waits_for_a_node_that_cannot_read_the_secret(unable: set[str], sender: str) -> None:
    nodes = Nodes()
    nodes.without_receivers = unable
    nodes.unable_nodes = {"ops": unable}
    assert nodes.run(ROUNDS_TO_BEGIN["warning"] + 2, SLOW) == [(sender, "problem.started", "answers_slow ns2")]
    assert nodes.run(LONG, SLOW) == []
    assert nodes.run(ROUNDS_TO_END + 1) == [(sender, "problem.ended", "answers_slow ns2")]
    assert nodes.run(LONG) == []


@pytest.mark.parametrize("severities", [("critical",), ("warning", "critical")])
def test_only_an_alarm_that_replaces_a_warning_says_so(severities: tuple[Any, ...]) -> None:
    nodes = Nodes()
    for severity in severities:
        nodes.run(LONG, SeenProblem("signatures_end", "example.org", severity, "soon"))
    nodes.run(LONG)
    escalations = [follows_warning(sent.event) for sent in nodes.notifications]
    assert escalations == ([False, True, False] if "warning" in severities else [False, False])


@pytest.mark.parametrize("is_delivered", [False, True])
def test_escalation_is_announced_once_across_a_restart(tmp_path: Path, is_delivered: bool) -> None:
    nodes = Nodes(tmp_path)
    del nodes.running["ns2"], nodes.running["ns3"]
    critical = SeenProblem("signatures_end", "example.org", "critical", "soon")
    nodes.run(LONG, SeenProblem("signatures_end", "example.org", "warning", "soon"))
    nodes.cannot_send = set() if is_delivered else {"ns1"}
    nodes.run(LONG, critical)
    nodes.cannot_send = set()
    nodes.start("ns1")
    nodes.run(LONG, critical)
    assert sum(follows_warning(sent.event) for sent in nodes.notifications) == 1


def test_elections_and_a_rolling_restart_notify_nobody() -> None:
    nodes = Nodes()
    for name in ("ns1", "ns2", "ns3"):
        del nodes.running[name]
        nodes.run(1, NO_QUORUM, down(name))
        nodes.run(3, down(name))
        nodes.start(name)
    nodes.run(LONG)
    assert nodes.received == []


def test_nodes_that_start_one_after_the_other_notify_nobody() -> None:
    nodes = Nodes()
    nodes.running.clear()
    nodes.start("ns1")
    assert nodes.run(START_ROUNDS - 1, NO_QUORUM) == []
    assert nodes.run(1, NO_QUORUM) == [("ns1", "quorum.lost", "cluster")]


def test_a_problem_that_comes_and_goes_is_one_problem() -> None:
    nodes = Nodes()
    for _ in range(LONG):
        nodes.run(1, SLOW)
        nodes.run(2)
    assert [body["event"] for body in nodes.received] == ["problem.started"]


def test_the_last_node_notifies_of_the_lost_quorum() -> None:
    nodes = Nodes()
    del nodes.running["ns1"], nodes.running["ns2"]
    nodes.has_quorum = False
    assert nodes.run(LONG, NO_QUORUM, down("ns1"), down("ns2")) == [("ns3", "quorum.lost", "cluster")]
    nodes.start("ns1")
    nodes.has_quorum = True
    assert sorted(nodes.run(LONG, down("ns2")), reverse=True) == [
        ("ns3", "quorum.restored", "cluster"),
        ("ns3", "node.down", "ns2"),
    ]
    assert [body["severity"] for body in nodes.received if "quorum" in body["event"]] == [
        "critical",
        "critical",
    ]


def test_a_node_that_is_down_or_back_is_an_event() -> None:
    nodes = Nodes()
    del nodes.running["ns3"]
    assert nodes.run(LONG, down("ns3")) == [("ns1", "node.down", "ns3")]
    nodes.start("ns3")
    assert nodes.run(LONG) == [("ns1", "node.up", "ns3")]
    assert nodes.recorded == ["ns3 is unreachable", "ns3 is back"]


def test_the_next_leader_sends_only_the_end() -> None:
    nodes = Nodes()
    nodes.run(LONG, SLOW)
    del nodes.running["ns1"]
    assert nodes.run(LONG, SLOW) == []
    assert nodes.run(LONG) == [("ns2", "problem.ended", "answers_slow ns2")]


def test_a_restarted_node_learns_what_it_has_sent() -> None:
    nodes = Nodes()
    nodes.run(LONG, SLOW)
    nodes.start("ns1")
    assert nodes.run(LONG, SLOW) == []
    assert nodes.run(LONG) == [("ns1", "problem.ended", "answers_slow ns2")]


def test_the_end_is_sent_if_the_sender_stops_right_after_the_beginning() -> None:
    nodes = Nodes()
    while not nodes.received:
        nodes.run(1, SLOW)
    del nodes.running["ns1"]
    assert nodes.run(LONG) == [("ns2", "problem.ended", "answers_slow ns2")]


@pytest.mark.parametrize("names", [("ns1",), ("ns1", "ns2", "ns3")])
def test_a_problem_that_a_restart_of_all_nodes_solves_gets_one_end(names: tuple[str], tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    nodes.running = {name: nodes.running[name] for name in names}
    while not nodes.received:
        nodes.run(1, SLOW)
    for expected in ([("ns1", "problem.ended", "answers_slow ns2")], []):
        for name in names:
            nodes.start(name)
        assert nodes.run(LONG) == expected


def test_an_end_that_could_not_be_sent_survives_a_restart(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    del nodes.running["ns2"], nodes.running["ns3"]
    nodes.run(LONG, SLOW)
    nodes.cannot_send = {"ns1"}
    assert nodes.run(LONG) == []
    nodes.cannot_send = set()
    nodes.start("ns1")
    assert nodes.run(LONG) == [("ns1", "problem.ended", "answers_slow ns2")]
    assert nodes.recorded == ["ns2 is slow"], "the event list got the end before the restart"


def test_end_that_was_never_sent_is_dropped_if_the_problem_lasts(tmp_path: Path) -> None:
    """Two nodes lose their uplink, and end the alarm of the third. A restart brings the link back."""
    nodes = Nodes(tmp_path)
    nodes.run(LONG, SLOW, seen_by="ns3")
    cut_off = nodes.running.pop("ns3")
    nodes.cannot_send = {"ns1", "ns2"}
    nodes.run(LONG)
    nodes.cannot_send = set()
    nodes.start("ns1")
    nodes.start("ns2")
    nodes.running["ns3"] = cut_off
    assert nodes.run(LONG, SLOW, seen_by="ns3") == []


def test_end_is_sent_after_a_restart_of_all_if_the_sender_has_lost_its_file(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    nodes.run(LONG, SLOW)
    (tmp_path / "ns1").unlink()
    for name in nodes.running:
        nodes.start(name)
    assert nodes.run(2 * LONG) == [("ns2", "problem.ended", "answers_slow ns2")]


def test_problem_keeps_the_time_of_its_beginning_across_a_restart(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    del nodes.running["ns2"], nodes.running["ns3"]
    nodes.now_ms = 100
    nodes.run(LONG, SLOW)
    nodes.now_ms = 200
    nodes.start("ns1")
    nodes.run(LONG, SLOW)
    nodes.run(LONG)
    assert [report.from_ms for report in nodes.reports] == [100]


def test_the_pager_gets_the_end_of_a_problem_that_is_a_warning_after_a_restart(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, pager=Subscription(severity="critical"))
    del nodes.running["ns2"], nodes.running["ns3"]
    nodes.run(LONG, SeenProblem("signatures_end", "example.org", "critical", "tomorrow"))
    nodes.start("ns1")
    nodes.run(LONG, SeenProblem("signatures_end", "example.org", "warning", "in a week"))
    assert nodes.run(LONG) == [("ns1", "problem.ended", "signatures_end example.org")]


def test_a_damaged_file_and_a_full_disk_hold_back_no_alarm(tmp_path: Path) -> None:
    (tmp_path / "ns1").write_bytes(b'["\xff')
    (tmp_path / "ns1.new").symlink_to("/dev/full")
    with capture_logs() as lines:
        nodes = Nodes(tmp_path)
        assert nodes.run(LONG, SLOW) == [("ns1", "problem.started", "answers_slow ns2")]
    assert [line["event"] for line in lines].count("alarms.not_saved") == 1


def test_a_restart_of_all_nodes_does_not_end_a_problem_that_one_follower_sees(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    nodes.run(LONG, SLOW, seen_by="ns3")
    for name in ("ns1", "ns2", "ns3"):
        nodes.start(name)
    assert nodes.run(LONG, SLOW, seen_by="ns3") == [("ns3", "problem.started", "answers_slow ns2")]


def test_a_node_that_restarts_without_a_quorum_ends_no_alarm_of_another_node(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    nodes.run(LONG, SLOW)
    nodes.running.clear()
    nodes.start("ns3")
    nodes.has_quorum = False
    assert nodes.run(LONG, NO_QUORUM) == [("ns3", "quorum.lost", "cluster")]
    nodes.has_quorum = True
    assert ("ns3", "problem.ended", "answers_slow ns2") in nodes.run(LONG)


@pytest.mark.parametrize("content", [b"", b'["\xff', b"[" * 100_000], ids=["empty", "cut", "nested"])
def test_a_damaged_file_is_logged_and_replaced(content: bytes, tmp_path: Path) -> None:
    (tmp_path / "ns1").write_bytes(content)
    with capture_logs() as lines:
        Nodes(tmp_path)
    assert [line["event"] for line in lines] == ["alarms.not_loaded"]
    assert (tmp_path / "ns1").read_bytes() == b"[]"


def test_a_problem_that_one_follower_sees_does_not_flap() -> None:
    nodes = Nodes()
    assert nodes.run(3 * LONG, SLOW, seen_by="ns3") == [("ns3", "problem.started", "answers_slow ns2")]
    assert nodes.run(LONG) == [("ns3", "problem.ended", "answers_slow ns2")]


def test_a_node_that_dies_has_not_solved_its_problem() -> None:
    nodes = Nodes()
    nodes.run(LONG, SLOW)
    del nodes.running["ns2"]
    assert nodes.run(LONG, down("ns2")) == [("ns1", "node.down", "ns2")]


def test_another_node_sends_if_the_leader_cannot() -> None:
    nodes = Nodes()
    nodes.cannot_send = {"ns1"}
    assert nodes.run(LONG, SLOW) == [("ns2", "problem.started", "answers_slow ns2")]


def test_failed_notifications_are_a_problem_and_are_repeated() -> None:
    nodes = Nodes()
    del nodes.running["ns2"], nodes.running["ns3"]
    nodes.cannot_send = {"ns1"}
    assert nodes.run(LONG, SLOW) == []
    assert ("receiver_failing", "ops") in [(fault.code, fault.subject) for fault in faults.present()]
    nodes.cannot_send = set()
    assert nodes.run(3 * LONG, SLOW) == [("ns1", "problem.started", "answers_slow ns2")]
    assert "receiver_failing" not in [fault.code for fault in faults.present()]


def test_critical_problem_overtakes_a_warning_that_waits() -> None:
    nodes = Nodes()
    del nodes.running["ns2"], nodes.running["ns3"]
    nodes.cannot_send = {"ns1"}
    nodes.run(LONG, SLOW)
    nodes.run(5, SLOW, NO_QUORUM)
    nodes.cannot_send = set()
    sent = nodes.run(3 * LONG, SLOW, NO_QUORUM)
    assert [event for _, event, _ in sent] == ["quorum.lost", "problem.started"]


def test_corrected_receiver_is_tried_at_once() -> None:
    nodes = Nodes()
    del nodes.running["ns2"], nodes.running["ns3"]
    nodes.cannot_send = {"ns1"}
    nodes.run(5 * LONG, SLOW)
    nodes.cannot_send = set()
    assert nodes.run(1, SLOW) == []
    nodes.settings = NotifierSettings("prod", {"ops": Receiver("ops", Webhook("https://new.example.net/"))})
    assert nodes.run(1, SLOW) == [("ns1", "problem.started", "answers_slow ns2")]


@pytest.mark.parametrize("rounds", range(5, 20))
def test_receiver_that_the_leader_lacks_gets_the_end_if_it_got_the_beginning(rounds: int) -> None:
    """The problem may end in any round, also before the leader has learned of the delivery."""
    nodes = Nodes()
    nodes.without_receivers = {"ns1"}
    nodes.run(rounds, SLOW)
    nodes.run(LONG)
    assert [body["event"] for body in nodes.received] in ([], ["problem.started", "problem.ended"])


def test_receiver_that_the_leader_lacks_gets_no_end_without_a_beginning() -> None:
    nodes = Nodes()
    nodes.without_receivers = {"ns1"}
    nodes.run(LONG, SLOW)
    nodes.run(LONG)
    assert nodes.run(6, SLOW) + nodes.run(LONG) == []


@pytest.mark.parametrize(("quiet_rounds", "severity"), [(0, "critical"), (4, "warning")])
def test_end_reaches_a_receiver_that_got_only_an_earlier_version(quiet_rounds: int, severity: Any) -> None:
    """The problem becomes critical, or ends and returns. It is over before the second node has its turn."""
    nodes = Nodes()
    nodes.without_receivers = {"ns1"}
    nodes.run(LONG, SLOW)
    nodes.cannot_send = {"ns2", "ns3"}
    nodes.run(quiet_rounds)
    nodes.run(6, SeenProblem("answers_slow", "ns2", severity, "ns2 is slow"))
    nodes.run(3)
    nodes.cannot_send = set()
    assert nodes.run(LONG) == [("ns2", "problem.ended", "answers_slow ns2")]


def test_receiver_that_the_leader_lacks_gets_the_end_after_a_restart_of_all(tmp_path: Path) -> None:
    """The leader raises the alarm again, and ends it before the second node has its turn."""
    nodes = Nodes(tmp_path)
    nodes.without_receivers = {"ns1"}
    nodes.run(LONG, SLOW)
    for name in list(nodes.running):
        nodes.start(name)
    nodes.run(START_ROUNDS + 1, SLOW)
    assert nodes.run(LONG) == [("ns2", "problem.ended", "answers_slow ns2")]


def test_pager_that_the_leader_lacks_gets_the_end_of_a_problem_that_returns_as_a_warning() -> None:
    nodes = Nodes(pager=Subscription(severity="critical"))
    nodes.without_receivers = {"ns1"}
    nodes.run(LONG, SeenProblem("answers_slow", "ns2", "critical", "ns2 is slow"))
    nodes.run(ROUNDS_TO_END)
    nodes.run(LONG, SLOW)
    nodes.run(LONG)
    assert [body["event"] for body in nodes.received] == ["problem.started", "problem.ended"]


def test_pager_gets_the_end_of_a_warning_that_was_critical_only_on_a_node_that_restarts(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, pager=Subscription(severity="critical"))
    nodes.run(LONG, SLOW)
    majority = nodes.running
    nodes.running = {"ns3": majority.pop("ns3")}
    nodes.run(LONG, SeenProblem("answers_slow", "ns2", "critical", "ns2 is slow"))
    nodes.running = majority
    nodes.run(LONG)
    nodes.start("ns3")
    nodes.run(LONG)
    # The end is overdue for all nodes, so two may send it, with the same ID.
    events = {body["id"]: body["event"] for body in nodes.received}
    assert list(events.values()) == ["problem.started", "problem.ended"]


def test_pager_that_has_got_the_end_hears_nothing_of_a_later_warning() -> None:
    nodes = Nodes(pager=Subscription(severity="critical"))
    nodes.run(LONG, SeenProblem("answers_slow", "ns2", "critical", "ns2 is slow"))
    nodes.run(ROUNDS_TO_END)
    nodes.run(LONG, SLOW)
    nodes.run(LONG)
    assert [body["event"] for body in nodes.received] == ["problem.started", "problem.ended"]


@pytest.mark.parametrize(
    ("channel", "events"),
    [(Webhook("https://other.example.net/"), ["problem.started"]), (Webhook(HOOK.url, b"new secret"), [])],
)
def test_new_receiver_with_an_old_name_gets_the_open_alarms(channel: Webhook, events: list[str]) -> None:
    nodes = Nodes(ops=Subscription(), team=Subscription())
    nodes.run(LONG, SLOW)
    team = nodes.settings.receivers["team"]
    nodes.settings = NotifierSettings("prod", {"team": team})
    nodes.run(1, SLOW)
    nodes.settings = NotifierSettings("prod", {"team": team, "ops": Receiver("ops", channel)})
    assert [event for _, event, _ in nodes.run(LONG, SLOW)] == events
    assert [event for _, event, _ in nodes.run(LONG)] == ["problem.ended"] * 2


def test_alarm_waits_as_long_as_the_receiver_asks() -> None:
    nodes = Nodes()
    del nodes.running["ns2"], nodes.running["ns3"]
    nodes.errors[SLOW.code] = NotificationError("the receiver answered HTTP 429 (retry after 60 s)")
    nodes.run(ROUNDS_TO_BEGIN["warning"], SLOW)
    nodes.errors.clear()
    assert nodes.run(12, SLOW) == []
    assert len(nodes.run(1, SLOW)) == 1


def test_nothing_waits_for_a_deleted_receiver(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    nodes.run(LONG, SLOW)
    nodes.settings = NotifierSettings("prod")
    assert nodes.run(LONG) == []
    assert [json.loads((tmp_path / name).read_text()) for name in nodes.running] == [[], [], []]
    assert "receiver_failing" not in [fault.code for fault in faults.present()]


def test_filters_of_receivers() -> None:
    nodes = Nodes(
        pager=Subscription(severity="critical"),
        hosts=Subscription(events=("node.*",)),
        web=Subscription(services=("*.example.org",)),
    )
    of_service = SeenProblem("undecided", "www.example.org", "warning", "no majority")
    of_zone = SeenProblem("signatures_end", "lab.example.org", "warning", "in a week")
    nodes.run(LONG, SLOW, down("ns4"), of_service, of_zone)
    assert sorted((body["to"], body["data"]["code"]) for body in nodes.received) == [
        ("hosts", "node_unreachable"),
        ("web", "undecided"),
    ]


def test_a_warning_that_becomes_critical_reaches_the_pager_with_its_end() -> None:
    nodes = Nodes(pager=Subscription(severity="critical"))
    warning = SeenProblem("signatures_end", "example.org", "warning", "in a week")
    assert nodes.run(LONG, warning) == []
    nodes.run(LONG, SeenProblem("signatures_end", "example.org", "critical", "tomorrow"))
    nodes.run(LONG, warning)
    nodes.run(LONG)
    assert [body["event"] for body in nodes.received] == ["problem.started", "problem.ended"]


def test_problems_with_events_in_the_log_are_not_sent_twice() -> None:
    assert Nodes().run(LONG, SeenProblem("service_down", "www.example.org", "critical", "down")) == []


def test_maintenance_sends_no_alarm() -> None:
    assert Nodes().run(LONG, SeenProblem("down_in_maintenance", "www.example.org", "critical", "down")) == []


def test_thousands_of_problems_are_a_few_notifications() -> None:
    nodes = Nodes()
    problems = [SeenProblem("signatures_end", f"z{number}.test", "critical", "soon") for number in range(2_000)]
    assert len(nodes.run(10, *problems)) == SUBJECTS_MAX + 1
    assert f"soon (and {2_000 - SUBJECTS_MAX - 1} more)" in [body["text"] for body in nodes.received]
    assert nodes.run(10, *problems[1:]) == [("ns1", "problem.ended", "signatures_end z0.test")]


def test_problems_that_begin_one_by_one_are_limited_too() -> None:
    nodes = Nodes()
    problems = [SeenProblem("signatures_end", f"z{number}.test", "critical", "soon") for number in range(15)]
    for count in range(len(problems)):
        nodes.run(1, *problems[:count])
    nodes.run(10, *problems)
    subjects = [problem.subject for problem in problems[:SUBJECTS_MAX]] + ["others"]
    assert [body["subject"].split()[-1] for body in nodes.received] == subjects


@pytest.mark.parametrize("severities", [("warning", "critical"), ("critical", "warning")])
def test_worst_of_two_reports_of_a_problem_counts(severities: tuple[Any, ...]) -> None:
    problems = [SeenProblem("signatures_end", "example.org", severity, "soon") for severity in severities]
    sent = Nodes(pager=Subscription(severity="critical")).run(LONG, *problems)
    assert sent == [("ns1", "problem.started", "signatures_end example.org")]


@pytest.mark.parametrize(
    ("change", "sent_next", "recorded_next"),
    [
        ("nothing", ["node.down ns5"], ["ns5 is unreachable"]),
        ("problem ends", ["node.up ns5"], []),
        ("problem ended hours ago", [], []),
        ("another node sends", [], []),
        ("receiver is deleted", [], ["ns5 is unreachable"]),
    ],
)
def test_alarm_that_waits_behind_a_slow_one_is_sent_only_if_it_is_still_due(
    change: str, sent_next: list[str], recorded_next: list[str]
) -> None:
    sent: list[str] = []
    recorded: list[str] = []
    receivers = {"ops": Receiver("ops", HOOK)}
    peers: dict[str, object] = {}
    problems = [down("ns4"), down("ns5")]
    is_accepted = asyncio.Event()

    async def send(_receiver: Receiver, notifications: Sequence[Notification], _node: str) -> str:
        await is_accepted.wait()
        sent.append(f"{notifications[0].name} {notifications[0].event.subject}")
        return "HTTP 200"

    async def record(report: ReportNode | ReportProblem, _request_id: object) -> bool:
        await is_accepted.wait()
        recorded.append(report.detail)
        return True

    tracker = ProblemTracker()
    settings = NotifierSettings("prod", receivers)
    alarms = Alarms("ns1", tracker, lambda: settings, send, record, itertools.count(1_000).__next__)

    async def run_rounds(rounds: int = LONG) -> None:
        for _ in range(rounds):
            tracker.update(problems)
            alarms.update(ClusterView(0, True, peers))
            await asyncio.sleep(0)

    async def main() -> None:
        await run_rounds()
        if change == "problem ends":
            problems.pop()
        elif change == "problem ended hours ago":
            problems.pop()
            await run_rounds(2 * ENDED_ROUNDS)
        elif change == "another node sends":
            peers["ns2"] = [
                alarm | {"delivered": ["ops", ""]} for alarm in alarms.shared()
            ]  # "" is the event list
        elif change == "receiver is deleted":
            receivers.clear()
        await run_rounds()
        is_accepted.set()
        await run_rounds()

    with capture_logs() as lines:
        asyncio.run(main())
    assert sent == ["node.down ns4", *sent_next]
    assert recorded == ["ns4 is unreachable", *recorded_next]
    assert [line for line in lines if line["log_level"] == "error"] == []


@pytest.mark.parametrize("code", ["ds_mismatch", "name_server_dead"])
def test_a_correction_that_the_nodes_see_one_after_the_other_is_one_end(code: str) -> None:
    nodes = Nodes()
    problem = SeenProblem(code, "example.org", "critical", "resolvers refuse it")
    sent = nodes.run(LONG, problem)
    sent += nodes.run(14, problem, seen_by="ns2")  # its next check is due after a minute
    sent += nodes.run(LONG)
    assert len(sent) == 2, sent


def test_consequence_is_sent_only_if_it_outlasts_its_cause() -> None:
    nodes = Nodes()
    assert nodes.run(LONG, HALTED, UNSAVED) == [("ns1", "problem.started", "node_halted ns2")]
    assert nodes.run(AFTERMATH_ROUNDS, UNSAVED) == [("ns1", "problem.ended", "node_halted ns2")]
    assert [subject for _, _, subject in nodes.run(LONG, UNSAVED)] == ["statistics_unsaved ns2"]


def test_hidden_problem_has_not_ended() -> None:
    nodes = Nodes()
    nodes.run(LONG, UNSAVED, SLOW)
    assert nodes.run(LONG, HALTED, UNSAVED) == [("ns1", "problem.started", "node_halted ns2")]
    assert [event for _, event, _ in nodes.run(LONG)] == ["problem.ended"] * 3


def test_short_problems_before_and_after_an_outage_do_not_add_up() -> None:
    nodes = Nodes()
    nodes.run(4, SLOW)
    nodes.run(LONG, down("ns2"))
    assert nodes.run(1, SLOW) + nodes.run(LONG) == [("ns1", "node.up", "ns2")]


def test_word_of_one_resolver_outlasts_a_reboot_of_its_node() -> None:
    nodes = Nodes()
    nodes.run(LONG, NOT_RESOLVING)
    del nodes.running["ns1"]
    nodes.run(LONG, down("ns1"))
    nodes.start("ns1")
    nodes.run(LONG, NOT_RESOLVING)
    assert [body["phase"] for body in nodes.received if "resolving" in body["subject"]] == ["problem"]


def test_word_of_a_resolver_is_not_repeated_after_a_power_cut(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    nodes.run(LONG, NOT_RESOLVING)
    for name in nodes.running:
        nodes.start(name)
    assert nodes.run(2 * LONG, NOT_RESOLVING) == []
    assert nodes.run(LONG) == [("ns1", "problem.ended", "not_resolving domains")]


def test_word_of_a_resolver_ends_while_its_node_stays_away(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    nodes.run(LONG, NOT_RESOLVING)
    del nodes.running["ns1"]
    assert ("ns2", "problem.ended", "not_resolving domains") in nodes.run(REBOOT_ROUNDS + LONG, down("ns1"))
    nodes.run(2 * ENDED_ROUNDS + LONG, down("ns1"))
    nodes.start("ns1")
    nodes.running = dict(sorted(nodes.running.items()))  # it acts first, so it offers its old alarm
    assert ("ns2", "problem.started", "not_resolving domains") in nodes.run(2 * LONG, NOT_RESOLVING)


def test_old_answers_of_a_halted_node_are_sent_only_if_they_last() -> None:
    nodes = Nodes()
    outdated = SeenProblem("data_outdated", "ns2", "critical", "ns2 has only old data")
    nodes.run(3, HALTED, outdated)
    stepped_back = SeenProblem("data_outdated", "ns2", "warning", "ns2 has only old data")
    assert nodes.run(LONG, HALTED, stepped_back) == [("ns1", "problem.started", "node_halted ns2")]
    assert nodes.run(LONG, HALTED, outdated) == [("ns1", "problem.started", "data_outdated ns2")]


def test_busy_node_ends_its_alarm_alone() -> None:
    nodes = Nodes()
    nodes.has_quorum = False
    assert nodes.run(LONG, NO_QUORUM, seen_by="ns3") == [("ns3", "quorum.lost", "cluster")]
    nodes.has_quorum = True
    nodes.silent = {"ns3"}
    sent = nodes.run(ROUNDS_TO_END + 1)
    nodes.silent = set()
    assert sent + nodes.run(LONG) == [("ns3", "quorum.restored", "cluster")]


def test_node_that_is_behind_does_not_repeat_the_end_of_its_alarm() -> None:
    nodes = Nodes()
    nodes.has_quorum = False
    assert nodes.run(LONG, NO_QUORUM, seen_by="ns3") == [("ns3", "quorum.lost", "cluster")]
    nodes.has_quorum = True
    frozen = nodes.running.pop("ns3")
    assert nodes.run(LONG) == [("ns1", "quorum.restored", "cluster")]
    nodes.running["ns3"] = frozen
    nodes.halted = {"ns3"}
    assert nodes.run(LONG) == []


def test_quorum_is_not_back_while_a_halt_hides_its_loss() -> None:
    nodes = Nodes()
    nodes.has_quorum = False
    nodes.run(LONG, NO_QUORUM)
    assert nodes.run(LONG, HALTED) == [("ns1", "problem.started", "node_halted ns2")]


def test_node_that_returns_just_after_the_quorum_is_not_reported() -> None:
    nodes = Nodes()
    nodes.has_quorum = False
    nodes.run(LONG, NO_QUORUM, down("ns4"))
    nodes.has_quorum = True
    assert nodes.run(2, down("ns4")) + nodes.run(LONG) == [("ns1", "quorum.restored", "cluster")]


def test_node_whose_old_answers_the_leader_reports_adds_no_lost_quorum() -> None:
    outdated = SeenProblem("answers_outdated", "ns3", "critical", "ns3 answers with old data")
    sent = Nodes().run(LONG, NO_QUORUM, outdated, seen_by="ns3")
    assert [subject for _, _, subject in sent] == ["answers_outdated ns3"]


@pytest.mark.parametrize("code", ["node_halted", "node_unreachable", "no_quorum"])
def test_end_repeats_no_advice_or_consequence(code: str) -> None:
    nodes = Nodes()
    nodes.run(LONG, SeenProblem(code, "ns4", "warning", "It answers SERVFAIL. Free some space.", "qdns doctor"))
    with capture_logs() as log_lines:
        nodes.run(LONG)

    beginning, end = nodes.notifications
    for words in ("SERVFAIL", "Free some space", "qdns doctor"):
        assert words in beginning.data().decode()
        assert words not in end.data().decode()
        assert words not in " ".join(end.lines_below(""))
        assert words not in str(log_lines)


def test_problem_is_recorded_once_at_its_end() -> None:
    nodes = Nodes()
    nodes.run(LONG, SeenProblem("no_quorum", "", "critical", "this node is alone"), seen_by="ns3")
    assert nodes.recorded == []
    nodes.run(LONG)
    assert nodes.recorded == ["ns3 is alone"]


def test_unknown_status_is_not_resolved_by_the_loss_of_the_node() -> None:
    nodes = Nodes()
    nodes.run(LONG, SeenProblem("node_status_unknown", "ns4", "warning", "the status of ns4 is unknown"))
    assert nodes.run(LONG, down("ns4")) == [("ns1", "node.down", "ns4")]


def test_problem_that_lasts_for_hours_is_retried_and_then_sent_once(monkeypatch: pytest.MonkeyPatch) -> None:
    hour = 10
    monkeypatch.setattr("node.notify.alarms.ENDED_ROUNDS", hour)
    nodes = Nodes()
    del nodes.running["ns2"], nodes.running["ns3"]
    nodes.cannot_send = {"ns1"}
    nodes.run(2 * hour, SLOW)
    nodes.cannot_send = set()
    assert nodes.run(10 * hour, SLOW) == [("ns1", "problem.started", "answers_slow ns2")]


@pytest.mark.parametrize("gap", ["solved", "solved, but its end is not sent", "restart"])
def test_warning_that_is_raised_again_wakes_nobody(gap: str, tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, ops=Subscription(), pager=Subscription(severity="critical"))
    del nodes.running["ns2"], nodes.running["ns3"]
    nodes.run(LONG, SLOW)
    if gap == "restart":
        nodes.start("ns1")
    else:
        nodes.cannot_send = set() if gap == "solved" else {"ns1"}
        nodes.run(5)
        nodes.run(5, SLOW)
        nodes.cannot_send = set()
    nodes.run(LONG, SLOW)
    assert [body["to"] for body in nodes.received if body["phase"] == "problem"] == ["ops", "ops"]


def test_node_that_has_just_started_ends_no_alarm() -> None:
    """It has yet to run the check that finds the problem."""
    nodes = Nodes()
    nodes.run(LONG, SLOW, seen_by="ns1")
    nodes.start("ns1")
    assert nodes.run(START_ROUNDS - 1) + nodes.run(LONG, SLOW, seen_by="ns1") == []


@pytest.mark.parametrize("restarted", [("ns1",), ("ns1", "ns3")])
def test_restart_does_not_end_the_problem_of_a_node_that_stays_down(
    restarted: tuple[str, ...], tmp_path: Path
) -> None:
    nodes = Nodes(tmp_path)
    nodes.run(LONG, SLOW)
    del nodes.running["ns2"]
    for name in restarted:
        nodes.start(name)
    assert nodes.run(LONG, down("ns2")) == [("ns1", "node.down", "ns2")]


@pytest.mark.parametrize(
    ("is_solved_before", "restarted"), [(False, ""), (False, "ns1"), (True, "ns1"), (True, "ns3")]
)
def test_end_is_sent_without_a_quorum(is_solved_before: bool, restarted: str, tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    nodes.run(LONG, SLOW)
    if is_solved_before:
        nodes.cannot_send = set(nodes.running)
        nodes.run(5)
        nodes.cannot_send = set()
    nodes.has_quorum = False
    if restarted:
        nodes.running.clear()
        nodes.start(restarted)
    assert nodes.run(LONG) == [(restarted or "ns1", "problem.ended", "answers_slow ns2")]


def test_halted_node_does_not_repeat_what_the_leader_has_sent_about_it() -> None:
    nodes = Nodes()
    nodes.halted = {"ns2"}
    assert nodes.run(LONG, HALTED) == [("ns1", "problem.started", "node_halted ns2")]


@pytest.mark.parametrize("restarts", [False, True], ids=["was cut off", "was off"])
def test_removed_node_resolves_none_of_its_former_alarms(tmp_path: Path, restarts: bool) -> None:
    nodes = Nodes(tmp_path)
    nodes.run(LONG, down("ns4"))
    nodes.running = {"ns1": nodes.running["ns1"]}
    if restarts:
        nodes.start("ns1")
    nodes.halted = {"ns1"}
    nodes.has_quorum = False
    removed = SeenProblem("node_removed", "ns1", "warning", "ns1 was removed")
    assert nodes.run(LONG, removed) == [("ns1", "problem.started", "node_removed ns1")]


def test_halted_node_that_restarts_ends_no_alarm_of_another_node(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path)
    nodes.run(LONG, SLOW, seen_by="ns1")
    nodes.halted = {"ns3"}
    nodes.start("ns3")
    assert nodes.run(2 * LONG, SLOW, seen_by="ns1") == []


@pytest.mark.parametrize(("is_permanent", "events"), [(True, ["problem.started"]), (False, [])])
def test_only_a_rejected_alarm_is_overtaken(is_permanent: bool, events: list[str]) -> None:
    nodes = Nodes()
    del nodes.running["ns2"], nodes.running["ns3"]
    nodes.errors["no_quorum"] = NotificationError("no", is_permanent=is_permanent)
    assert [event for _, event, _ in nodes.run(LONG, NO_QUORUM, SLOW)] == events


def test_deleting_a_failing_receiver_ends_its_problem() -> None:
    nodes = Nodes()
    nodes.cannot_send = set(nodes.running)
    nodes.run(LONG, SLOW)
    nodes.settings = NotifierSettings("prod")
    nodes.run(1, SLOW)
    assert faults.present() == []


def test_only_the_others_hear_that_a_receiver_is_failing() -> None:
    nodes = Nodes(ops=Subscription(), team=Subscription())
    nodes.run(LONG, SeenProblem("receiver_failing", "ops", "warning", "notifications to ops are failing"))
    nodes.run(LONG)
    assert [body["to"] for body in nodes.received] == ["team", "team"]


def test_end_is_recorded_when_the_cluster_can_store_it() -> None:
    nodes = Nodes()
    del nodes.running["ns2"], nodes.running["ns3"]
    nodes.run(LONG, SLOW)
    nodes.has_log = False
    nodes.run(LONG)
    nodes.has_log = True
    nodes.run(LONG)
    assert nodes.recorded == ["ns2 is slow"]
