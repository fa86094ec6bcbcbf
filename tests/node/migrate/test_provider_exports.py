"""The name servers of a provider's export, and other formats in ``qdns zone import``."""

import json
from pathlib import Path

import pytest

from node.state.name_servers import zone_name_servers
from node.zone.name import format_name, from_text
from node.zone.rrset import SOA, A
from tests.support.api.fake_cluster import FakeCluster
from tests.support.cli.results import RunCommands
from tests.support.import_sources import CLOUDFLARE_EXPORT, HEAD, UNSUPPORTED_FILES, record_set, write

APEX = from_text("new.test")
ROUTE53 = [
    record_set("new.test.", "SOA", "ns-7.awsdns-07.com. hostmaster.amazon.com. 1 7200 900 1209600 86400"),
    record_set("new.test.", "NS", "ns-7.awsdns-07.com."),
]
EXPORTS = {"cloudflare": CLOUDFLARE_EXPORT, "route53": json.dumps({"ResourceRecordSets": ROUTE53})}
SET_DEFAULT = (
    "zone create servers.test --ns ns1.example.net --ns ns2.example.net",
    "settings set --nameservers-from servers.test",
)


def servers_of(cluster: FakeCluster) -> list[str]:
    return [format_name(name) for name in zone_name_servers(cluster.state, APEX)]


@pytest.mark.parametrize("command", ["import", "zone import", "zone import new.test"])
@pytest.mark.parametrize("provider", EXPORTS)
def test_export_gets_default_name_servers(
    run_commands: RunCommands, cluster: FakeCluster, provider: str, command: str
) -> None:
    write({"export": EXPORTS[provider]})
    *_, preview, done, again = run_commands(
        *SET_DEFAULT, f"{command} export --dry-run", f"{command} export --yes", "zone diff export"
    )
    assert preview.code == 12, (preview, done, again)
    assert done.code == 0, (preview, done, again)
    assert again.code == 0, (preview, done, again)
    assert "# the name servers will be ns1.example.net, ns2.example.net: new.test" in preview.out
    assert "undo: " in done.out
    assert servers_of(cluster) == ["ns1.example.net", "ns2.example.net"]
    assert cluster.state.zones[APEX].get(APEX, SOA).rdatas[0].startswith(from_text("ns1.example.net"))


def test_zone_keeps_its_name_servers_and_their_addresses(
    run_commands: RunCommands, cluster: FakeCluster
) -> None:
    write(
        {"export": CLOUDFLARE_EXPORT, "own": HEAD.replace("NS ns1.example.net.", "NS ns") + "ns A 192.0.2.53"}
    )
    results = run_commands(*SET_DEFAULT, "zone import new.test own --yes", "import export --yes")
    assert [result.code for result in results] == [0, 0, 0, 0], results
    assert servers_of(cluster) == ["ns.new.test"]
    assert cluster.state.zones[APEX].get(from_text("ns.new.test"), A)


@pytest.mark.parametrize(
    ("text", "option"),
    [
        (CLOUDFLARE_EXPORT, "--ns ns.example.com"),
        (CLOUDFLARE_EXPORT.replace("NS ada.ns.cloudflare.com", "NS ns.example.com"), ""),
    ],
    ids=["option", "edited"],
)
def test_chosen_name_servers_win(
    run_commands: RunCommands, cluster: FakeCluster, text: str, option: str
) -> None:
    write({"export": text})
    run_commands(*SET_DEFAULT, f"import export --yes {option}")
    assert servers_of(cluster) == ["ns.example.com"]


def test_export_is_refused_without_default_name_servers(run_commands: RunCommands) -> None:
    write({"export": CLOUDFLARE_EXPORT})
    (result,) = run_commands("import export --yes")
    assert result.code == 3, result
    assert "create the zone first" in result.out, result


@pytest.mark.parametrize(
    "text", [CLOUDFLARE_EXPORT.replace(":false", ":true"), f"{HEAD}@ WINS L2 C900 ( 192.0.2.9 )\n"]
)
def test_zone_import_needs_losses_accepted(run_commands: RunCommands, cluster: FakeCluster, text: str) -> None:
    write({"new.test.zone": text})
    *_, refused = run_commands(*SET_DEFAULT, "zone import new.test.zone --yes")
    assert refused.code == 3
    assert "--accept-loss" in refused.err
    assert APEX not in cluster.state.zones
    (done,) = run_commands("zone import new.test.zone --yes --accept-loss")
    assert done.code == 0
    assert APEX in cluster.state.zones


@pytest.mark.parametrize("name", UNSUPPORTED_FILES)
def test_zone_import_has_advice_for_unsupported_formats(run_commands: RunCommands, name: str) -> None:
    content, advice = UNSUPPORTED_FILES[name]
    Path(name).write_bytes(content)
    (result,) = run_commands(f"zone import {name} --yes")
    assert result.code == 3, result
    assert advice in result.out, result


@pytest.mark.parametrize(("address", "code"), [("192.0.2.1", 0), ("192.0.2.2", 3)])
def test_present_answer_of_a_service_is_no_loss(run_commands: RunCommands, address: str, code: int) -> None:
    write({"first": HEAD, "second": f"{HEAD}www A {address}\n"})
    *_, result = run_commands(
        "import first --zone new.test --yes",
        "service create www.new.test 192.0.2.1 192.0.2.2 --check none",
        "endpoint drain www.new.test/192.0.2.2",
        "import second --zone new.test --yes",
    )
    assert result.code == code, result


@pytest.mark.parametrize(
    ("at_apex", "is_alias_kept"),
    [
        ("@ A 192.0.2.1\n@ AAAA 2001:db8::1", True),
        ("@ A 192.0.2.9\n@ AAAA 2001:db8::1", False),
        ("@ A 192.0.2.1", False),
        ("; qdns-disabled: @ A 192.0.2.1\n@ AAAA 2001:db8::1", False),
    ],
)
def test_second_import_keeps_failover(
    run_commands: RunCommands, cluster: FakeCluster, at_apex: str, is_alias_kept: bool
) -> None:
    zone = HEAD + "www A 192.0.2.1\nwww AAAA 2001:db8::1\n"
    write({"first": zone, "second": f"{zone}{at_apex}\n", "fewer": HEAD + "www A 192.0.2.1\n"})
    *results, fewer = run_commands(
        "import first --zone new.test --yes",
        "service create www.new.test 192.0.2.1 2001:db8::1 --check tcp://{}:80",
        "record set new.test ALIAS www.new.test",
        "import second --zone new.test --yes",
        "import fewer --zone new.test --yes",
    )
    assert {result.code for result in results} == {0}, results
    assert "a service answers for this name" in results[-1].out + results[-1].err
    assert (APEX in cluster.state.aliases) == is_alias_kept
    assert ("replaces an ALIAS to a service" in results[-1].out + results[-1].err) != is_alias_kept
    assert fewer.code == 3
    assert "a manually created service" in fewer.out + fewer.err
