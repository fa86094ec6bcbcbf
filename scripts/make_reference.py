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

`qdns init` and `qdns join` write a `cluster.toml` for each machine. With a fixed list of nodes, all use the same file.
`qdns` reads the first one of these:

1. the file given by `--config`
2. the file in the environment variable `CONF`
3. `./cluster.toml`
4. `/etc/quorumdns/cluster.toml`

Zones, services and push targets in the file only fill an empty cluster. Later, `qdns plan` shows the differences between the file
and the cluster, and `qdns apply` applies them. `qdns config check` reports all errors with line and column. `qdns config schema`
prints a JSON schema for editors.

## Example

`qdns init` creates a configuration with certificates. This one uses a shared secret instead:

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

- Durations: `"250ms"`, `"5s"`, `"2m"`, `"1h"`, `"7d"`.
- References to secrets: `"file:/path"` (mode 0600), `"env:NAME"`, `"credential:NAME"` (systemd).
- Paths are relative to the file. `{node}` in them is the name of the node.
- A key without a default is off, unless the table says *required*.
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
    HealthSettings: "Defaults of new services, also of those from `qdns`, the API and the dashboard. `qdns apply` changes them.",
    Service: "A key that is missing here and set in `[health]` has the value from there; `ttl` has that of `[dns] default_ttl`.",
    SecondaryZone: "A table of `[[zones]]` with the key `primary`.",
    ClusterSettings: "This table and `[oidc]` fill an empty cluster. Afterwards use `qdns apply`, their commands or the dashboard.",
    Part: "All keys of a health check, and:",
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
