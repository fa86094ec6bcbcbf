"""Write docs/reference/configuration.md: every table and key of cluster.toml, from the schema that reads it.

python scripts/make_reference.py          # writes the page
python scripts/make_reference.py --check  # exits 1 when the page is out of date
"""

import sys
from pathlib import Path

from node.config import schema
from node.health.check import Check, Part, TlsRequirements
from node.health.flap_damping import FlapLimit
from node.health.service import Endpoint, HealthSettings, Service
from node.state.model.class_types import ClientClass
from node.state.model.command_types import Target
from node.state.model.secondary_types import SecondaryZone
from node.state.model.settings_types import ClusterSettings, Oidc, OidcRole
from node.util.fields import json_schemas, reference
from node.util.validation import Model
from node.zone.catalog import Catalog

PAGE = Path(__file__).resolve().parent.parent / "docs" / "reference" / "configuration.md"
HEAD = """# Configuration

`qdns init` and `qdns join` write a `cluster.toml` for each machine. \
If you write one yourself and list all nodes in it, every machine can use
the same copy. `qdns` takes the first of `--config`, the variable `CONF`, \
`./cluster.toml` and `/etc/quorumdns/cluster.toml`.

Zones, services, push targets, `[settings]` and `[oidc]` are copied from the file \
only at the first start of a new cluster. Later edits take effect
with [`qdns plan` and `qdns apply`](../guides/configuration-in-git.md), not with a restart.

`qdns config check` reports every error with its line and column, \
and `qdns config schema` prints a JSON schema for editors.

## Example

These nodes authenticate each other with a shared secret. A file from `qdns init` uses certificates instead.

```toml
[cluster]
name   = "prod"
secret = "file:/etc/quorumdns/raft-secret"

[[nodes]]
name = "ns1"
raft = "198.51.100.1:7300"

[[nodes]]
name = "ns2"
raft = "198.51.100.2:7300"

[[nodes]]
name = "ns3"
raft = "198.51.100.3:7300"

[dns]
listen = ["{address}:53"]

[[zones]]
name        = "example.com"
nameservers = ["ns1.example.com", "ns2.example.com", "ns3.example.com"]
records     = '''
ns1 300 A 198.51.100.1
ns2 300 A 198.51.100.2
ns3 300 A 198.51.100.3
'''

[[services]]
fqdn        = "www.example.com"
healthcheck = "https://{}:443/health"
endpoints   = ["192.0.2.10", "192.0.2.11", "2001:db8::12"]

[[push]]
name   = "knot"
type   = "rfc2136"
server = "203.0.113.10:53"
zones  = ["example.com"]
tsig   = "push-knot"

[[tsig]]
name   = "push-knot"
secret = "file:/etc/quorumdns/tsig-push-knot"

[api]
tls = { cert = "/etc/quorumdns/api.pem", key = "file:/etc/quorumdns/api.key" }

[[api.tokens]]
name  = "operator"
token = "file:/etc/quorumdns/api-token"
```

## Values

- Write a duration with its unit: `"250ms"`, `"5s"`, `"2m"`, `"1h30m"`, `"7d"` or `"1w"`.
- A *reference* says where a secret is stored: `"file:/path"` for a file with mode 0600, \
`"env:NAME"` for an environment variable, or
  `"credential:NAME"` for a systemd credential.
- Relative paths start at the folder of `cluster.toml`. In a path, `{node}` stands for the node's name.
- Only the keys marked *required* are needed. A key without a default in its row is off until you set it.
"""
TITLES: dict[type[Model], str] = {
    schema.ClusterTable: "[cluster]",
    schema.ClusterTlsTable: "[cluster] tls",
    schema.NodeTable: "[[nodes]]",
    schema.RaftTable: "[raft]",
    schema.DnsTable: "[dns]",
    schema.DnsTlsTable: "[dns] tls",
    schema.RateLimitTable: "[dns] rate_limit",
    schema.DnstapTable: "[dns] dnstap",
    schema.EncryptionTable: "[encryption]",
    schema.ZoneTable: "[[zones]]",
    schema.ZoneDnssecTable: "[[zones]] dnssec",
    SecondaryZone: "Secondary zones",
    Catalog: "[[catalogs]]",
    HealthSettings: "[health]",
    FlapLimit: "Flap limit",
    Service: "[[services]]",
    Endpoint: "Endpoints of a service",
    Check: "Health check of a service",
    Part: "Parts of a health check",
    TlsRequirements: "TLS of a health check",
    schema.ChecksTable: "[checks]",
    schema.ExecTable: "[checks.exec.NAME]",
    schema.CredentialsTable: "[checks.credentials.NAME]",
    schema.EgressTable: "[egress]",
    ClientClass: "[[classes]]",
    Target: "[[push]]",
    ClusterSettings: "[settings]",
    Oidc: "[oidc]",
    OidcRole: "[[oidc.roles]]",
    schema.TsigTable: "[[tsig]]",
    schema.ApiTable: "[api]",
    schema.ApiTlsTable: "[api] tls",
    schema.AcmeTable: "[api] acme",
    schema.PublicTlsTable: "[api] public_tls",
    schema.TokenTable: "[[api.tokens]]",
    schema.NotifyTable: "[[notify]]",
    schema.StatsdTable: "[statsd]",
    schema.LogTable: "[log]",
}
INTRODUCTIONS: dict[type[Model], str] = {
    HealthSettings: (
        "These are the defaults for all new services, however you create them. In a running cluster, an edit "
        "takes effect with `qdns apply`."
    ),
    FlapLimit: "The table `flap_limit` keeps an endpoint that keeps going down and up out of DNS.",
    Service: "Keys that a service leaves out come from `[health]`, and `ttl` from `[dns] default_ttl`.",
    SecondaryZone: "A `[[zones]]` table with the key `primary` is copied from another server.",
    ClusterSettings: "`qdns settings set` and the dashboard change these too.",
    Part: "Each entry of `parts` is a health check with the keys above, and these two:",
    schema.EgressTable: (
        "Users and tokens without the scope `admin` are *limited clients*. By default, their health checks "
        "and ALIAS records can use only public addresses, so that they cannot explore your internal network."
    ),
    Catalog: "A *catalog* lists other zones, so that your secondaries add and remove them automatically.",
    Target: "A *push target* is a DNS provider or name server to which the cluster [sends its records](push.md).",
    Oidc: (
        "This table, `qdns oidc set` or the dashboard sets up [single sign-on](../guides/single-sign-on.md). "
        "A *claim* is a fact that the provider reports about a user."
    ),
}


def page() -> str:
    """Return the page. Exits if a table of the file has no title."""
    untitled = json_schemas(schema.Root).keys() - {table.__name__ for table in (schema.Root, *TITLES)}
    if untitled:
        sys.exit(f"scripts/make_reference.py: TITLES lacks {', '.join(sorted(untitled))}")
    paragraphs = [HEAD.rstrip()]
    for table, title in TITLES.items():
        paragraphs.append(f"## `{title}`" if title.startswith("[") else f"## {title}")
        if table in INTRODUCTIONS:
            paragraphs.append(INTRODUCTIONS[table])
        paragraphs.append(reference(table, without=Check if table is Part else None))
    return "\n\n".join(paragraphs) + "\n"


if __name__ == "__main__":
    text = page()
    if "--check" in sys.argv[1:]:
        sys.exit(
            0
            if PAGE.read_text() == text
            else "docs/reference/configuration.md is out of date: python scripts/make_reference.py"
        )
    PAGE.write_text(text)
