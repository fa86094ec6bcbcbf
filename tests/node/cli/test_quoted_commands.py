"""A shell passes the names in advised commands to qdns as they are, whoever has chosen them."""

import asyncio
import html
import os
import re
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import Mock
from urllib.parse import unquote

import httpx
import pytest

from node.api.http.problem_details import Problem
from node.api.http.routes import recorded_refusal
from node.api.server import ApiServer
from node.cli.api_address import segment
from node.daemon.problem_monitor import ProblemMonitor
from node.dns.server import refresher
from node.notify.alarms import CONFIRMING_ROUNDS
from node.notify.problems import START_ROUNDS
from node.notify.settings import NotifierSettings, Receiver, Webhook
from node.state.notification import Notification
from node.util.shell import format_command, quote_word
from node.zone.name import from_text
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.server import serve
from tests.support.cli.results import Qdns, Result
from tests.support.repository import ROOT

LABELS = (
    "evil`canary`|canary&canary",
    "it's`canary`'evil",
    r"evil\$\(canary\)\;canary\"\\\032x",
    "~evil*?[a]{b}!!#>x",
    "-evil",
)
"""Each is written as the cluster writes it, and has the word by which the tests find its commands."""
_COMMAND = re.compile(r"\bqdns [a-z].*?(?=; |, | && |   |$)", re.MULTILINE)


def paste(commands: Sequence[str]) -> list[list[str]]:
    """Return the arguments that qdns gets from a shell for each command. Nothing else may happen."""
    functions = r"""qdns() { printf '%s\0' "$@"; echo; }; canary() { echo canary has run >&2; }"""
    script = "\n".join(["set -e -o history -H; shopt -s failglob", functions, *commands])
    environment = {"PATH": os.environ["PATH"]}
    done = subprocess.run(["bash"], input=script, env=environment, capture_output=True, text=True, check=False)
    assert done.stderr == "", script
    assert list(Path().iterdir()) == []
    calls = [line.split("\0")[:-1] for line in done.stdout.splitlines()]
    assert len(calls) == len(commands), script
    return calls


@dataclass
class Operator:
    """Uses a cluster in which a zone, a host and a service have the same hostile label."""

    cluster: FakeCluster
    qdns: Qdns
    http: httpx.Client
    label: str

    @property
    def zone(self) -> str:
        return f"{self.label}.test"

    @property
    def host(self) -> str:
        return f"{self.label}.host.{self.zone}"

    @property
    def service(self) -> str:
        return f"{self.label}.{self.zone}"

    def run(self, line: str) -> Result:
        """Run a command, in which ZONE, HOST and SERVICE stand for the names."""
        names = {"ZONE": self.zone, "HOST": self.host, "SERVICE": self.service}
        words = [re.sub("|".join(names), lambda match: typed(names[match[0]]), word) for word in line.split()]
        return self.qdns(*words)

    def change(self, line: str) -> Result:
        result = self.run(line)
        assert result.code == 0, result
        return result

    def expect(self, text: str, beginning: str, argument: str) -> list[str]:
        """Paste all commands of a text that have a hostile name, and return the one that must have this argument."""
        calls = paste([command for command in _COMMAND.findall(text) if "evil" in command])
        matching = [call for call in calls if " ".join(call).startswith(beginning) and typed(argument) in call]
        assert matching, text
        return matching[0]

    def follow(self, text: str, beginning: str, argument: str) -> None:
        """Like ``expect``, and the command must succeed."""
        result = self.qdns(*self.expect(text, beginning, argument))
        assert result.code == 0, result

    def read_commands(self, path: str) -> str:
        """Return the commands on a page of the dashboard."""
        return html.unescape("\n".join(re.findall(r"<code>(.*?)</code>", self.http.get(path).text)))


def typed(name: str) -> str:
    return re.sub("^-", r"\\045", name)


def printed(result: Result) -> str:
    return result.out + result.err


def read_cli(operator: Operator) -> None:
    place = f"{operator.service}/192.0.2.21"
    refusal = printed(operator.run("wait 192.0.2.148"))
    operator.expect(refusal, "wait", operator.host)
    # Some paste the whole hint, whose words after the semicolon then become a command too.
    assert re.search(r"hint: qdns find 192.0.2.148; if [a-z ]+: qdns wait ", refusal)
    operator.follow(
        printed(operator.run("service create SERVICE 192.0.2.9 --check none")), "service show", operator.service
    )
    operator.follow(printed(operator.run("endpoint show SERVICE/192.0.2.9")), "endpoint list", operator.service)
    operator.follow(printed(operator.run("zone create ZONE --ns ns1.example.net")), "zone show", operator.zone)
    operator.follow(operator.change("service show SERVICE").out, "endpoint failback", f"{operator.service}/*")
    operator.change("endpoint drain SERVICE/192.0.2.21")
    refusal = printed(operator.run("service failover SERVICE --to 192.0.2.21*"))
    operator.expect(refusal, "service failover", operator.service)
    operator.follow(operator.run("status").out, "endpoint undrain", place)
    operator.change("service maintenance SERVICE on")
    operator.follow(operator.run("status").out, "service maintenance", operator.service)
    operator.change("record set mail.ZONE MX 10 missing.ZONE.")
    operator.expect(operator.run("doctor").out, "zone check", operator.zone)


def read_undo(operator: Operator) -> None:
    operator.change("zone create ZONE.new --ns ns1.example.net")
    index = operator.cluster.state.index
    operator.change("record set www.ZONE.new A 192.0.2.1")
    deletion = operator.expect(
        printed(operator.run(f"undo {index} --yes")), "zone delete", f"{operator.zone}.new"
    )
    assert operator.qdns(*deletion, "--yes").code == 0


def read_hints(operator: Operator) -> None:
    zone = segment(operator.zone)
    hint = operator.http.get(f"/v1/zones/{segment(operator.host)}").json()["hint"]
    operator.follow(hint, "record show", operator.host)
    operator.follow(operator.http.get(f"/v1/zones/{zone}/dnssec").json()["hint"], "dnssec sign", operator.zone)
    # The state machine refuses these.
    refused = operator.run("record set SERVICE A 192.0.2.1")
    drain = printed(refused).replace("add, remove or drain", "drain")
    operator.expect(drain, "endpoint drain", f"{operator.service}/ADDRESS")
    refused = operator.run("zone follow ZONE --primary 192.0.2.53")
    operator.expect(printed(refused), "dnssec unsign", operator.zone)
    operator.change("quota set --zone ZONE --records 1")
    refused = operator.run("record set more.ZONE A 192.0.2.1")
    assert operator.expect(printed(refused), "quota set", operator.zone)[-1] == "NUMBER"


def read_dashboard(operator: Operator) -> None:
    service = f"/services/{segment(operator.service)}"
    zone = f"/zones/{segment(operator.zone)}"
    operator.follow(operator.read_commands(service), "service show", operator.service)
    operator.follow(operator.read_commands(zone), "record list", operator.zone)
    operator.follow(operator.read_commands(f"{zone}/history"), "event audit", operator.zone)
    operator.follow(operator.read_commands(f"/search?q={segment(operator.host)}"), "find", operator.host)
    operator.follow(operator.read_commands(f"/query?name={segment(operator.host)}"), "explain", operator.host)
    operator.change("endpoint drain SERVICE/192.0.2.21")
    # Home has a link in place of the command.
    (link,) = set(re.findall(r'href="([^"]*)"[^>]*>Open service<', operator.http.get("/").text))
    assert unquote(link) == f"/services/{operator.service}"
    assert re.fullmatch(r"/services/[\w.~%-]+", link)
    operator.follow(operator.read_commands(link), "service show", operator.service)
    operator.follow(operator.run("status").out, "endpoint undrain", f"{operator.service}/192.0.2.21")


def read_alerts(operator: Operator) -> None:
    place = f"{operator.service}/192.0.2.21"
    for address, is_up in (
        ("192.0.2.22", True),
        ("192.0.2.21", True),
        ("192.0.2.21", False),
        ("192.0.2.21", True),
    ):
        operator.cluster.vote(address, is_up, fqdn=from_text(operator.service))
    commands: list[str] = []

    async def send(_receiver: Receiver, notifications: Sequence[Notification], _node: str) -> str:
        commands.extend(sent.event.data.get("next", "") for sent in notifications)
        return "HTTP 200"

    async def monitor_rounds() -> None:
        settings = NotifierSettings("prod", {"ops": Receiver("ops", Webhook("https://hooks.example.net/"))})
        monitor = ProblemMonitor(operator.cluster.context(notifier__settings=settings), send)
        for _ in range(START_ROUNDS + CONFIRMING_ROUNDS + 1):
            await monitor.check_once()
            await asyncio.gather(*(asyncio.all_tasks() - {asyncio.current_task()}))

    asyncio.run(monitor_rounds())
    problems = operator.http.get("/v1/status").json()["problems"]
    assert ["qdns", "endpoint", "failback", place] in [problem["next"] for problem in problems]
    operator.follow("\n".join(commands), "endpoint failback", place)


@pytest.mark.parametrize("label", LABELS)
def test_shell_passes_hostile_names_to_qdns(
    qdns: Qdns, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, label: str
) -> None:
    # ``qdns wait`` would wait for the other nodes, which do not run.
    monkeypatch.setattr("node.api.waiting.all_servers.WAIT_S", 0.05)

    def operate(url: str) -> None:
        monkeypatch.setenv("QDNS_API", url)
        with httpx.Client(base_url=url, verify=False) as http:
            operator = Operator(cluster, qdns, http, label)
            operator.change("zone create ZONE --ns ns1.example.net")
            operator.change("record set HOST A 192.0.2.148")
            operator.change(
                "service create SERVICE 192.0.2.21 192.0.2.22 --check tcp://{}:80 --failback manual"
            )
            for read in (read_undo, read_dashboard, read_cli, read_alerts, read_hints):
                read(operator)

    async def work(server: ApiServer, _: httpx.AsyncClient) -> None:
        await asyncio.to_thread(operate, f"http://{server.addresses[0]}")

    serve(cluster, work, limit_s=120)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("_dmarc.my-shop.example.org.", "_dmarc.my-shop.example.org."),
        ("straße.test", "straße.test"),
        ("https://ns1.example.org:7380", "https://ns1.example.org:7380"),
        ("http://[::1]:7380", "'http://[::1]:7380'"),
        ("*.example.org", "'*.example.org'"),
        ("=ls", "'=ls'"),
        ("", "''"),
        ("--api=a.test", r"'\045-api=a.test'"),
        (Path("-old/cluster.toml"), "./-old/cluster.toml"),
        (Path("my files"), "'my files'"),
    ],
)
def test_word_is_quoted_only_if_necessary(value: str | Path, expected: str) -> None:
    assert quote_word(value) == expected


def test_options_of_problems_stay_options() -> None:
    source = "".join(path.read_text() for path in ROOT.glob("node/monitoring/*.py"))
    source = re.sub(
        r"\{[\w.]+\}",
        "NAME",
        source.replace('"qdns", "zone", "list", "-o", "wide"', '"qdns zone list -o wide"'),
    )
    commands = re.findall(r'"(qdns [\w ]* --?[a-z][\w -]*)"', source)
    assert "qdns status --watch" in commands
    assert "qdns zone list -o wide" in commands
    assert [format_command(command.split()) for command in commands] == commands


def test_zone_with_the_name_of_an_option_stays_a_name() -> None:
    assert format_command(["qdns", "zone", "show", "--watch"]) == r"qdns zone show '\045-watch'"


def test_retry_gets_no_command_that_is_cut_off() -> None:
    hint = "qdns record show " + quote_word("'" * 200)
    refusal = recorded_refusal(Problem("not_found", "there is no such zone", hint))
    assert refusal is not None
    assert refusal.hint == ""


@pytest.mark.parametrize(("zone", "word"), [("example.net", "example.net"), ("a'`canary`'b.test", "ZONE")])
def test_command_in_the_log_has_no_name_that_needs_quotes(zone: str, word: str) -> None:
    secondary = Mock()
    secondary.spec.name = from_text(zone)
    assert refresher._force_hint(secondary).endswith(f"qdns zone refresh {word} --force")
