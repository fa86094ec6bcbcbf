"""Small sources for ``qdns import``."""

import json
from pathlib import Path

SOA = "ns1.example.net. host.example.net. 7 3600 600 604800 60"
HEAD = f"$TTL 300\n@ SOA {SOA}\n@ NS ns1.example.net.\n"


def write(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def record_set(name: str, type_: str, value: str, **policy: object) -> dict[str, object]:
    return {"Name": name, "Type": type_, "TTL": 60, "ResourceRecords": [{"Value": value}], **policy}


def listing(*record_sets: dict[str, object]) -> str:
    """Return a listing with one record set in each line; the first one is in line 3."""
    lines = map(json.dumps, (record_set("example.org.", "SOA", SOA), *record_sets))
    return '{"ResourceRecordSets": [\n' + ",\n".join(lines) + "]}"
