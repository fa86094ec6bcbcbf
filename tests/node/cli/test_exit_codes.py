"""Exit codes and error messages."""

import errno
import os
from pathlib import Path

import pytest

from node.api_types.push import PushChange
from node.cli.main import main
from tests.node.cli.fake import Serve, complete, problem, scene
from tests.support.cli.results import Qdns
from tests.support.sleeps import replace_sleep

SET = ("record", "set", "www.example.net", "A", "192.0.2.1")
PATH = "PUT /v1/zones/-/rrsets/www.example.net/A"

REFUSALS = [
    (2, problem(422, "invalid", "192.0.2.300 is not an IPv4 address")),
    (2, problem(400, "bad_request", "the body is not JSON")),
    (2, problem(413, "too_large", "the body is larger than 1 MiB")),
    (5, problem(401, "unauthorized", "the API wants a token")),
    (5, problem(403, "forbidden", "the token grafana may not write")),
    (5, problem(429, "too_many", "too many wrong tokens")),
    (6, problem(404, "not_found", "no zone here holds www.example.net")),
    (7, problem(409, "conflict", "www.example.net A belongs to a service")),
    (7, problem(412, "precondition", "it changed meanwhile")),
    (8, problem(503, "no_leader", "not changed: there is no leader")),
    (8, problem(503, "no_quorum", "not changed: no quorum (1 of 3 nodes)")),
    (8, problem(503, "busy", "not changed: too many proposals wait")),
    (8, problem(503, "stopped", "not changed: the node is stopping")),
    (9, problem(503, "outcome_unknown", "outcome unknown: the leader changed")),
    (1, problem(500, "failed", "internal error; see the log of this node")),
]


@pytest.mark.parametrize(("code", "refusal"), REFUSALS, ids=lambda case: str(case)[:60])
def test_exit_codes_of_api_errors(code: int, refusal: object, qdns: Qdns, serve: Serve) -> None:
    serve({PATH: refusal})
    result = qdns(*SET)
    assert result.code == code
    assert result.out == ""
    assert result.err.startswith("error: ")
    assert result.err.count("error:") == 1


def test_0_done(qdns: Qdns, serve: Serve) -> None:
    serve("degraded")
    assert qdns(*SET).code == 0


def test_1_internal_error(qdns: Qdns, monkeypatch: pytest.MonkeyPatch) -> None:
    """With -v there is a traceback."""
    monkeypatch.setattr("node.cli.api_address.api_urls", lambda *_: 1 // 0)
    result = qdns("status")
    assert result.code == 1
    assert "error: internal error: ZeroDivisionError" in result.err
    assert "Traceback" not in result.err
    assert "Traceback" in qdns("status", "-v").err


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("staus",), 'error: no command "staus". Did you mean "status"?\n'),
        (("record", "sett"), 'error: no command "sett" of record. Did you mean "set"?\n'),
        (("stauts",), 'error: no command "stauts". Did you mean "status"?\n'),
        (("start",), 'error: no command "start"\nhint: for a trial: qdns dev, or qdns cluster up;'),
        (("alerts",), 'error: no command "alerts"\nhint: to see the open problems: qdns status;'),
        (("cluster", "stop"), '"stop" of cluster\nhint: to stop all nodes: qdns cluster down;'),
        (("cluster", "start"), '"start" of cluster\nhint: qdns cluster up\n'),
        (("drain", "www/web1"), 'error: no command "drain"\nhint: qdns endpoint drain\n'),
        (("list",), "hint: qdns zone list or qdns record list or qdns class list\n"),
        (("help",), "hint: use the option --help: qdns --help\n"),
        (("help", "zone", "create", "a.test"), "hint: use the option --help: qdns zone create --help\n"),
        (("zone", "help", "zzz"), "hint: use the option --help: qdns zone --help\n"),
        (("zzz",), 'error: no command "zzz"\nhint: qdns --help\n'),
        (("status", "--nagois"), "Did you mean"),
        (("record", "set"), "error: missing argument"),
        (("status", "--timeout", "soon"), "'soon' is not a duration"),
        (("status", "--api", "ftp://ns1"), '"ftp://ns1" is not an API URL'),
        (("status", "--token-file", "nowhere"), "cannot read the token file nowhere"),
    ],
)
def test_2_wrong_usage(words: tuple[str, ...], message: str, qdns: Qdns) -> None:
    result = qdns(*words)
    assert result.code == 2
    assert message in result.err


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("dev --config other.toml", "does not read a configuration"),
        ("cert renew ns1 --replica", "no such option"),
        ("cert revoke ns1 --ca-key key", "no such option"),
        ("status --nagios --watch", "--nagios cannot be combined"),
        ("status --nagios --quiet", "--nagios cannot be combined"),
        ("status --nagios --json", "--nagios cannot be combined"),
        ("status --quiet --watch", "--watch does not end"),
        ("query www.example.org @ns2 --all", "--all cannot be combined with @ns2"),
        ("zone check --zone example.org", "--zone names the zone of a file"),
        ("event audit --all --limit 20", "--all cannot be combined with --limit"),
        ("service failover www.example.org --auto --for 1h", "can only be used with --to"),
        ("endpoint force www.example.org/192.0.2.1 auto --for 1h", "cannot be used with auto"),
    ],
)
def test_2_option_without_effect(command: str, message: str, qdns: Qdns) -> None:
    result = qdns(*command.split())
    assert result.code == 2
    assert message in result.err
    assert not Path("cluster.toml").exists()


def test_3_invalid_configuration(qdns: Qdns, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("cluster.toml").write_text('[cluster]\nnmae = "x"\n')
    result = qdns("run")
    assert result.code == 3
    assert 'unknown key "nmae"' in result.err
    Path("cluster.toml").write_text("[cluster\n")
    monkeypatch.delenv("QDNS_API", raising=False)
    assert qdns("status").code == 3


def test_4_no_node_answers(qdns: Qdns, free_url: str) -> None:
    result = qdns("status", "--api", f"{free_url},{free_url}")
    assert result.code == 4
    assert f"error: no node answered\n  {free_url}  connection refused\n  {free_url}  " in result.err


def test_4_no_node_is_ready(qdns: Qdns, serve: Serve, free_url: str) -> None:
    node = serve({PATH: problem(503, "not_ready", "this node has not caught up since it started")})
    result = qdns(*SET, "--api", f"{node.url},{free_url}")
    assert result.code == 4
    assert result.err.startswith("error: no node is ready\n")
    assert "status shows what the nodes wait for" in result.err


def test_4_another_web_server(qdns: Qdns, serve: Serve) -> None:
    serve({"GET /v1/status": {"status": 200, "type": "text/html", "body": "<h1>It works!</h1>"}})
    result = qdns("status")
    assert result.code == 4
    assert "answered 200 text/html, not the quorumdns API" in result.err


def test_9_unknown_outcome(qdns: Qdns, serve: Serve) -> None:
    node = serve({PATH: {"drop": True}})
    result = qdns(*SET)
    assert result.code == 9
    assert "error: outcome unknown" in result.err
    assert len(node.writes) == 3


@pytest.mark.parametrize(("name", "code"), [("healthy", 0), ("degraded", 10), ("no_quorum", 11)])
def test_10_and_11_health(name: str, code: int, qdns: Qdns, serve: Serve) -> None:
    serve(name)
    assert qdns("status").code == code
    assert qdns("status", "--json").code == code
    quiet = qdns("status", "-q")
    assert quiet.code == code
    assert quiet.out == ""
    assert quiet.err == ""


@pytest.mark.parametrize(("name", "code"), [("healthy", 0), ("degraded", 1), ("no_quorum", 2)])
def test_nagios_codes(name: str, code: int, qdns: Qdns, serve: Serve) -> None:
    serve(name)
    assert qdns("status", "--nagios").code == code


def test_nagios_unknown(qdns: Qdns, free_url: str) -> None:
    result = qdns("status", "--nagios", "--api", free_url)
    assert result.code == 3
    assert result.err == ""
    assert result.out.startswith("QDNS UNKNOWN - no node answered; ")


def test_12_differences(qdns: Qdns, serve: Serve) -> None:
    row = complete(PushChange, name="a.example.org.", type="A", after={"ttl": 5, "records": ["192.0.2.1"]})
    node = serve(
        {"GET /v1/push/knot/diff": {"target": "knot", "changes": [row], "note": "", "other_addresses": []}}
    )
    assert qdns("push", "diff", "knot").code == 12
    node.answers["GET /v1/push/knot/diff"] = {
        "target": "knot",
        "changes": [],
        "note": "NS are not pushed",
        "other_addresses": [],
    }
    assert qdns("push", "diff", "knot", "--json").code == 0
    assert qdns("push", "diff", "knot").out == "note: NS are not pushed\nknot has no differences\n"


def test_13_unconfirmed_write(qdns: Qdns, serve: Serve) -> None:
    done = {"index": 1, "serial": 1, "changed": True, "confirmed": {"nodes": ["ns1", "ns2"]}}
    late = {"status": 202, "body": done | {"unconfirmed": {"ns3": "timed out 192.0.2.3:7380"}}}
    path = "/v1/zones/-/rrsets/www.example.net/A?wait=all"
    node = serve(scene("degraded") | {f"DELETE {path}": late, f"PATCH {path}": done})
    result = qdns("record", "remove", "www.example.net", "A", "--wait", "all")
    assert result.code == 13
    assert result.out.startswith("A records deleted: www.example.net. A")
    assert "have not confirmed it\n  ns3: timed out 192.0.2.3:7380\n" in result.err
    assert qdns("record", "add", "www.example.net", "A", "192.0.2.1", "--wait", "all").code == 0
    assert [each.target for each in node.writes] == [path, path]


def test_130_interrupted(monkeypatch: pytest.MonkeyPatch, serve: Serve) -> None:
    def interrupt(_seconds: float) -> None:
        raise KeyboardInterrupt

    serve("healthy")
    replace_sleep(monkeypatch, interrupt)
    assert main(["status", "-w"]) == 130


def test_write_to_next_node_after_refused_connection(qdns: Qdns, serve: Serve, free_url: str) -> None:
    node = serve("degraded")
    assert qdns(*SET, "--api", f"{free_url},{node.url}").code == 0
    assert len(node.writes) == 1


def test_read_from_next_node_if_first_is_not_ready(qdns: Qdns, serve: Serve) -> None:
    first = serve({"GET /v1/status": problem(503, "not_ready", "this node is starting")})
    second = serve("healthy")
    result = qdns("status", "--api", f"{first.url},{second.url}")
    assert result.code == 0
    assert result.out.startswith("Cluster prod is healthy")


def test_full_disk(qdns: Qdns, serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object, **__: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    serve(scene("healthy"))
    monkeypatch.setattr("node.cli.output.Printer.heading", full)
    done = qdns("status")
    assert done.code == 2
    assert done.err == "error: cannot write the output: no space left on device\n"
