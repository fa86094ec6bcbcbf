"""The examples of docs/reference/integrations.md for infrastructure as code, against three nodes."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.documents import ROOT, titled
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import API_TOKEN, Nodes, three_nodes
from tests.support.shell import user_shell
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.xdist_group("infrastructure"),
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]
PAGE = ROOT / "docs" / "reference" / "integrations.md"
TOFU = ROOT / ".ci" / "tofu"
"""A conda environment with opentofu and terraform-provider-dns."""
ZONE = """\
'':
- {type: NS, values: [ns1.example.net., ns2.example.net.]}
- {type: MX, value: {exchange: mail.example.net., preference: 10}}
- {type: CAA, value: {flags: 0, tag: issue, value: ca.example}}
'*': {type: CNAME, value: www.example.com.}
_dmarc: {type: TXT, value: 'v=DMARC1\\; p=none'}
www: {type: A, value: 192.0.2.1}
"""


@pytest.fixture(name="nodes", scope="module")
def _nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with three_nodes(tmp_path_factory.mktemp("nodes"), grant='"**.example.org"') as nodes:
        yield nodes


def expect(nodes: Nodes, name: str, *addresses: str) -> None:
    wait_until(lambda: nodes.everywhere({*addresses}, name=name), f"{name} has {addresses} on all nodes")


@pytest.mark.skipif(not shutil.which("octodns-sync"), reason="needs octoDNS")
def test_octodns_creates_a_zone(nodes: Nodes, tmp_path: Path) -> None:
    (tmp_path / "zones").mkdir()
    (tmp_path / "zones" / "example.com.yaml").write_text(ZONE)
    for number, result in zip(nodes.followers(), ("6 total changes", "No changes were planned"), strict=False):
        config = titled(ROOT / "docs" / "guides" / "octodns.md", "octodns.yaml")
        config = config.replace("https", "http").replace("example.org", "example.com")
        (tmp_path / "config").write_text(config.replace("192.0.2.1", Lab.address(number)))
        assert result in user_shell(tmp_path)(
            f"QDNS_TOKEN={API_TOKEN} octodns-sync --config-file config --doit 2>&1"
        )
        expect(nodes, "www.example.com", "192.0.2.1")


@pytest.mark.skipif(not TOFU.exists(), reason="needs OpenTofu, which .ci/run installs")
def test_terraform_creates_repairs_and_destroys(nodes: Nodes, tmp_path: Path) -> None:
    """The provider reads each record back at once, here from a follower."""
    text = titled(PAGE, "main.tf").replace("198.51.100.1", Lab.address(nodes.followers()[0]))
    (tmp_path / "main.tf").write_text(
        text.replace("example.com", "example.org").replace('"terraform."', '"push."')
    )
    shell = user_shell(tmp_path)
    tofu = f"TF_CLI_ARGS=-no-color TF_VAR_secret=$(cat {nodes.folder}/tsig-secret) {TOFU}/bin/tofu"
    shell(f"{tofu} init -plugin-dir {TOFU}/plugins; {tofu} apply -auto-approve; {tofu} plan -detailed-exitcode")
    expect(nodes, "app.example.org", "192.0.2.1", "192.0.2.2")
    nodes.api("DELETE", 1, "/v1/zones/example.org/rrsets/app.example.org/A").raise_for_status()
    expect(nodes, "app.example.org")
    assert "1 added" in shell(f"{tofu} apply -auto-approve")
    shell(f"{tofu} destroy -auto-approve")
    expect(nodes, "app.example.org")


def test_external_dns_webhook(nodes: Nodes) -> None:
    one, other = nodes.followers()[:2]
    rrset = {"dnsName": "k8s.example.org", "recordType": "A", "recordTTL": 60, "targets": ["192.0.2.7"]}
    adjusted = nodes.api("POST", one, "/external-dns/adjustendpoints", json=[rrset]).json()
    assert nodes.api("POST", one, "/external-dns/records", json={"create": adjusted}).status_code == 204
    expect(nodes, "k8s.example.org", "192.0.2.7")
    assert rrset in nodes.api("GET", other, "/external-dns/records").json()
