"""Write docs/configuration.md: every table and key of cluster.toml, from the schema that reads it.

python scripts/make_reference.py          # writes the page
python scripts/make_reference.py --check  # exits 1 when the page is out of date
"""

import json
import sys
from pathlib import Path
from typing import Any

from node.config.schema import config_schema
from scripts.config_key_texts import TEXTS

PAGE = Path(__file__).resolve().parent.parent / "docs" / "configuration.md"
HEAD = """# Configuration

All nodes use the same file, `cluster.toml`. `qdns` reads the first one of these:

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
ORDER = (
    ("ClusterTable", "[cluster]"), ("ClusterTlsTable", "[cluster] tls"), ("NodeTable", "[[nodes]]"),
    ("RaftTable", "[raft]"), ("DnsTable", "[dns]"), ("DnsTlsTable", "[dns] tls"),
    ("RateLimitTable", "[dns] rate_limit"), ("EncryptionTable", "[encryption]"), ("ZoneTable", "[[zones]]"),
    ("ZoneDnssecTable", "[[zones]] dnssec"), ("CatalogTable", "[[catalogs]]"), ("HealthTable", "[health]"),
    ("FlapLimitTable", "Flap limit"), ("ServiceTable", "[[services]]"), ("EndpointTable", "Endpoints of a service"),
    ("CheckTable", "Health check of a service"), ("PartTable", "Parts of a health check"),
    ("TlsCheckTable", "TLS of a health check"), ("ChecksTable", "[checks]"), ("ExecTable", "[checks.exec.NAME]"),
    ("CredentialsTable", "[checks.credentials.NAME]"), ("EgressTable", "[egress]"), ("ClassTable", "[[classes]]"),
    ("PushTable", "[[push]]"), ("TsigTable", "[[tsig]]"), ("ApiTable", "[api]"), ("ApiTlsTable", "[api] tls"),
    ("TokenTable", "[[api.tokens]]"), ("OidcTable", "[api.oidc]"), ("OidcRoleTable", "[[api.oidc.roles]]"), ("NotifyTable", "[[notify]]"), ("StatsdTable", "[statsd]"),
    ("LogTable", "[log]"),
)  # fmt: skip


def page() -> str:
    """Return the page; ends with what is missing when a table or key has no words."""
    tables = config_schema()["$defs"]
    check_words(tables)
    parts = [HEAD]
    for name, title in ORDER:
        rows = [row(name, key, tables[name], value) for key, value in own(name, tables).items()]
        heading = f"`{title}`" if title.startswith("[") else title
        inherited = "\nAll keys of a health check, and:\n" if name == "PartTable" else ""
        parts.append(
            f"## {heading}\n{inherited}\n| key | value | default | meaning |\n|---|---|---|---|\n"
            + "\n".join(rows)
            + "\n"
        )
    return "\n".join(parts)


def own(name: str, tables: dict[str, Any]) -> dict[str, Any]:
    """Return a table's keys; of a part those alone that a whole check has not."""
    keys: dict[str, Any] = tables[name]["properties"]
    if name != "PartTable":
        return keys
    return {key: value for key, value in keys.items() if key not in tables["CheckTable"]["properties"]}


def check_words(tables: dict[str, Any]) -> None:
    """End when a key lacks words, or words lack their key."""
    found = {(name, key) for name in tables if name != "Root" for key in own(name, tables)}
    written = {(name, key) for name, keys in TEXTS.items() for key in keys}
    placed = {name for name, _ in ORDER}
    faults = [
        f"scripts/config_key_texts.py: no words for {key} of {name}" for name, key in sorted(found - written)
    ]
    faults += [f"scripts/config_key_texts.py: {name} has no key {key}" for name, key in sorted(written - found)]
    faults += [
        f"scripts/make_reference.py: ORDER lacks {name}" for name, _ in sorted(found) if name not in placed
    ]
    if faults:
        sys.exit("\n".join(faults))


def row(name: str, key: str, table: dict[str, Any], value: dict[str, Any]) -> str:
    """Return a key's line."""
    default = value.get("default")
    if key in table.get("required", ()):
        shown = "required"
    else:
        shown = "" if default in (None, "", {}, []) else f"`{json.dumps(default, ensure_ascii=False)}`"
    return f"| `{key}` | {kind(value)} | {shown} | {TEXTS[name][key]} |"


def kind(value: dict[str, Any]) -> str:
    """Say what a key may hold."""
    options = [
        inner
        for each in value.get("anyOf", [value])
        for inner in each.get("anyOf", [each])
        if inner.get("type") != "null"
    ]
    return " or ".join(dict.fromkeys(one(each) for each in options))


def one(value: dict[str, Any]) -> str:
    """Say what one form of a value is."""
    if "enum" in value:
        return ", ".join(f"`{each}`" for each in value["enum"])
    if "const" in value:
        return f"`{value['const']}`"
    if "$ref" in value or value.get("default") == {}:
        return "table"
    words = {
        "string": "text",
        "integer": "number",
        "boolean": "`true`, `false`",
        "array": "list",
        "object": "table",
    }
    given = value.get("type", "array")
    word = words[given if isinstance(given, str) else given[0]]
    low, high = value.get("minimum"), value.get("maximum", value.get("exclusiveMaximum"))
    return f"{low} to {high}" if low is not None and high is not None else word


if __name__ == "__main__":
    text = page()
    if "--check" in sys.argv[1:]:
        sys.exit(
            0
            if PAGE.read_text() == text
            else "docs/configuration.md is out of date: python scripts/make_reference.py"
        )
    PAGE.write_text(text)
