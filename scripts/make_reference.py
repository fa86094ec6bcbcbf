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

This page lists every key of the configuration file `cluster.toml`. \
Usually, `qdns init` and `qdns join` write a separate file for each
machine. If you write the file yourself and list all nodes in it, every machine can use the same copy.

`qdns` looks for the file in this order:

1. the file given by `--config`
2. the file in the environment variable `CONF`
3. `./cluster.toml`
4. `/etc/quorumdns/cluster.toml`

Zones, services and [push targets](push.md) are copied from the file only at the first start of a new cluster. \
After that, the cluster keeps its own
copy, so editing them in the file and restarting does not change them. \
Use `qdns plan` to see how the file differs from the cluster, and
`qdns apply` to make the cluster match it, \
as described in [Keep your DNS configuration in Git](../guides/configuration-in-git.md).

`qdns config check` reports every error in the file with its line and column. \
`qdns config schema` prints a JSON schema, which editors
can use to complete and check the keys.

## Example

In this example, three nodes authenticate each other with a shared secret. \
A file from `qdns init` uses certificates instead.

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
- Where a table asks for a *reference* to a secret, \
write where the secret is stored instead of the secret itself: `"file:/path"` for a
  file with mode 0600, `"env:NAME"` for an environment variable, or `"credential:NAME"` for a systemd credential.
- Relative paths start at the folder of `cluster.toml`. In a path, `{node}` is replaced by the name of the node.
- You can leave out every key that is not marked *required*. \
If neither the column "default" nor the description gives a default, the
  feature is off until you set the key.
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
        "These are the defaults for new services, including services that you create with `qdns`, the API or "
        "the dashboard. To change the defaults of a running cluster, edit this table and run `qdns apply`."
    ),
    FlapLimit: (
        "An endpoint *flaps* when it keeps going down and up. The table `flap_limit` keeps such an endpoint "
        "out of DNS until it is stable."
    ),
    Service: (
        "If a service leaves out a key that is set in `[health]`, it uses the value from `[health]`. If it "
        "leaves out `ttl`, it uses `[dns] default_ttl`."
    ),
    SecondaryZone: (
        "A `[[zones]]` table that has the key `primary` describes a secondary zone, which the cluster copies "
        "from another server."
    ),
    ClusterSettings: (
        "This table and `[oidc]` are copied from the file only at the first start of a new cluster. To change "
        "them later, use `qdns apply`, `qdns settings set`, `qdns oidc set` or the dashboard."
    ),
    Part: (
        "Each entry of `parts` is a health check of its own. "
        "It takes the keys above, and these two in addition:"
    ),
    schema.EgressTable: (
        "Users and tokens without the scope `admin` are *limited clients*. By default, their health checks "
        "and ALIAS records can use only public addresses, so that they cannot explore your internal network "
        "through the nodes. This table opens or closes further networks for them."
    ),
    schema.RaftTable: (
        "A node stores each change as an entry in a log. From time to time it writes a *snapshot*, a full "
        "copy of its data, so that it can delete old entries."
    ),
    Catalog: (
        "A *catalog* is a special zone that lists other zones, so that your secondaries add and remove those "
        "zones automatically."
    ),
    ClientClass: (
        "A *client class* is a group of networks, such as your office, whose DNS queries get their own answers."
    ),
    Target: (
        "A *push target* is a DNS provider or another name server to which the cluster "
        "[sends its records](push.md) whenever they change."
    ),
    Oidc: (
        "This table sets up [single sign-on](../guides/single-sign-on.md) with an OpenID Connect provider. A "
        "*claim* is a fact that the provider reports about a user, such as their name or groups."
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
