"""The examples of docs/reference/integrations.md for infrastructure as code, against three nodes."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.documents import ROOT, titled
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import API_PORT, API_TOKEN, Nodes, three_nodes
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


ZONES = """\
terraform {
  required_providers {
    restapi = { source = "registry.terraform.io/hashicorp/restapi" }
  }
}

locals {
  records = {
    "firm.test/rrsets/ns1.firm.test/A"         = "NODE"
    "firm.test/rrsets/www.firm.test/A"         = "192.0.2.1"
    "lab.firm.test/rrsets/www.lab.firm.test/A" = "192.0.2.2"
  }
}

resource "restapi_object" "zone" {
  object_id     = "firm.test"
  data          = jsonencode({ nameservers = ["ns1.firm.test"] })
  path          = "/v1/zones"
  create_method = "PUT"
  create_path   = "/v1/zones/{id}"

  ignore_server_additions = true
}

resource "restapi_object" "subzone" {
  depends_on    = [restapi_object.zone]
  object_id     = "lab.firm.test"
  data          = jsonencode({ nameservers = ["ns1.firm.test"] })
  path          = "/v1/zones"
  create_method = "PUT"
  create_path   = "/v1/zones/{id}"

  ignore_server_additions = true
}

resource "restapi_object" "record" {
  depends_on    = [restapi_object.subzone]
  for_each      = local.records
  object_id     = each.key
  data          = jsonencode({ rdatas = [each.value] })
  path          = "/v1/zones"
  create_method = "PUT"
  create_path   = "/v1/zones/{id}"
  destroy_path  = "/v1/zones/{id}"

  ignore_server_additions = true
}
"""
"""A zone with its own name server, which has the address of a node, and a subzone."""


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


def zone_names(nodes: Nodes) -> set[str]:
    return {row["zone"].rstrip(".") for row in nodes.api("GET", 1, "/v1/zones").json()["items"]}


@pytest.mark.skipif(not shutil.which("octodns-sync"), reason="needs octoDNS")
def test_octodns_creates_fills_and_empties_a_zone_and_a_subzone(nodes: Nodes, tmp_path: Path) -> None:
    """octoDNS has no command that deletes a zone, so the test sends that request of the PowerDNS API itself."""
    config = titled(ROOT / "docs" / "guides" / "octodns.md", "octodns.yaml").partition("zones:\n")[0]
    config = config.replace("https", "http").replace("192.0.2.1", Lab.address(1))
    zones = "".join(
        f"  {zone}: {{sources: [config], targets: [cluster]}}\n" for zone in ("shop.test.", "lab.shop.test.")
    )
    (tmp_path / "config").write_text(f"{config}zones:\n{zones}")
    (tmp_path / "zones").mkdir()

    def sync(parent: str, subzone: str) -> str:
        servers = "'': {type: NS, value: ns1.shop.test.}\n"
        (tmp_path / "zones" / "shop.test.yaml").write_text(servers + parent)
        (tmp_path / "zones" / "lab.shop.test.yaml").write_text(servers + subzone)
        return user_shell(tmp_path)(
            f"QDNS_TOKEN={API_TOKEN} octodns-sync --config-file config --doit 2>&1 || true"
        )

    server = f"ns1: {{type: A, value: {Lab.address(1)}}}\n"
    www = "www: {type: A, value: 192.0.2.1}\n"
    parent = f"lab: {{type: NS, value: ns1.shop.test.}}\n{server}{www}"
    assert "total changes" in sync(parent, www)
    expect(nodes, "www.shop.test", "192.0.2.1")
    expect(nodes, "www.lab.shop.test", "192.0.2.1")
    assert "No changes were planned" in sync(parent, www)

    assert "this would take away the address of ns1.shop.test" in sync("", "")
    expect(nodes, "ns1.shop.test", Lab.address(1))
    assert "total changes" in sync(server, "")
    expect(nodes, "www.shop.test")
    expect(nodes, "www.lab.shop.test")

    for zone in ("lab.shop.test.", "shop.test."):
        nodes.api("DELETE", 1, f"/api/v1/servers/localhost/zones/{zone}").raise_for_status()
    assert zone_names(nodes).isdisjoint(("shop.test", "lab.shop.test"))


@pytest.mark.skipif(not TOFU.exists(), reason="needs OpenTofu, which .ci/run installs")
def test_terraform_creates_fills_and_destroys_a_zone_and_a_subzone(nodes: Nodes, tmp_path: Path) -> None:
    """It deletes records before their zone, so the last address of the name server needs ``accept_loss``."""
    text = ZONES.replace("NODE", Lab.address(1))
    (tmp_path / "main.tf").write_text(text)
    shell = user_shell(tmp_path)
    login = f"REST_API_URI=http://{Lab.address(1)}:{API_PORT} REST_API_BEARER={API_TOKEN}"
    tofu = f"TF_CLI_ARGS=-no-color {login} {TOFU}/bin/tofu"
    shell(f"{tofu} init -plugin-dir {TOFU}/plugins; {tofu} apply -auto-approve; {tofu} plan -detailed-exitcode")
    expect(nodes, "www.firm.test", "192.0.2.1")
    expect(nodes, "www.lab.firm.test", "192.0.2.2")

    assert "ns1.firm.test" in shell(f"! {tofu} destroy -auto-approve 2>&1 >/dev/null")
    expect(nodes, "ns1.firm.test", Lab.address(1))

    destroy_path = 'destroy_path  = "/v1/zones/{id}'
    (tmp_path / "main.tf").write_text(text.replace(destroy_path, f"{destroy_path}?accept_loss=true"))
    shell(f"{tofu} apply -auto-approve; {tofu} destroy -auto-approve")
    assert zone_names(nodes).isdisjoint(("firm.test", "lab.firm.test"))


def test_external_dns_webhook(nodes: Nodes) -> None:
    one, other = nodes.followers()[:2]
    rrset = {"dnsName": "k8s.example.org", "recordType": "A", "recordTTL": 60, "targets": ["192.0.2.7"]}
    adjusted = nodes.api("POST", one, "/external-dns/adjustendpoints", json=[rrset]).json()
    assert nodes.api("POST", one, "/external-dns/records", json={"create": adjusted}).status_code == 204
    expect(nodes, "k8s.example.org", "192.0.2.7")
    assert rrset in nodes.api("GET", other, "/external-dns/records").json()
