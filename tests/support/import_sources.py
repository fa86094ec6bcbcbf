"""Small sources for ``qdns import``. For BIND, Knot, NSD and PowerDNS, ``tests/live/imports`` runs the real servers.

The files of Route 53 have only what its API Reference allows for ``ResourceRecordSet`` and ``HealthCheckConfig``.
That of Cloudflare follows developers.cloudflare.com/dns/manage-dns-records/how-to/import-and-export.
"""

import gzip
import io
import json
import zipfile
from pathlib import Path

SOA = "ns1.example.net. host.example.net. 7 3600 600 604800 60"
HEAD = f"$TTL 300\n@ SOA {SOA}\n@ NS ns1.example.net.\n"
CLOUDFLARE_EXPORT = """\
;; Domain:     new.test.
;; Exported:   2026-11-05 23:01:03
new.test 3600 IN SOA ada.ns.cloudflare.com. dns.cloudflare.com. 1 10000 2400 604800 3600
new.test. 86400 IN NS ada.ns.cloudflare.com.
www.new.test. 1 IN A 192.0.2.1 ; cf_tags=cf-proxied:false
"""
_ROUTE53_TYPES = "A AAAA CAA CNAME DS HTTPS MX NAPTR NS PTR SOA SPF SRV SSHFP SVCB TLSA TXT"
_ROUTE53_POLICIES = "CidrRoutingConfig Failover GeoLocation GeoProximityLocation MultiValueAnswer Region Weight"
_ROUTE53_CHECK_TYPES = (
    "CALCULATED CLOUDWATCH_METRIC HTTP HTTPS HTTPS_STR_MATCH HTTP_STR_MATCH RECOVERY_CONTROL TCP"
)


def write(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def record_set(name: str, type_: str, value: str, **policy: object) -> dict[str, object]:
    return {"Name": name, "Type": type_, "TTL": 60, "ResourceRecords": [{"Value": value}], **policy}


def listing(*record_sets: dict[str, object]) -> str:
    """Return a listing with one record set in each line; the first one is in line 3."""
    rows = (record_set("example.org.", "SOA", SOA), *record_sets)
    lines = [json.dumps(_as_route53_has_it(row, number)) for number, row in enumerate(rows)]
    return '{"ResourceRecordSets": [\n' + ",\n".join(lines) + "]}"


def _as_route53_has_it(row: dict[str, object], number: int) -> dict[str, object]:
    """Fail for a record set that Route 53 would refuse, and give one with a routing policy its identifier."""
    policies = row.keys() & _ROUTE53_POLICIES.split()
    assert row["Type"] in _ROUTE53_TYPES.split()
    assert len(policies) <= 1
    assert row.get("Weight", 0) in range(256)
    assert row.get("Failover") in (None, "PRIMARY", "SECONDARY")
    assert ("AliasTarget" in row) != ("TTL" in row)
    return {"SetIdentifier": str(number), **row} if policies else row


def health_checks(configs: dict[str, dict[str, object]]) -> str:
    """Return the output of ``aws route53 list-health-checks`` for these settings by ID."""
    for config in configs.values():
        assert config["Type"] in _ROUTE53_CHECK_TYPES.split()
        assert config.get("RequestInterval", 30) in (10, 30)
        assert config.get("FailureThreshold", 3) in range(1, 11)
        assert config["Type"] != "TCP" or "Port" in config
        assert str(config["Type"]).endswith("_STR_MATCH") == ("SearchString" in config)
    checks = [{"Id": name, "HealthCheckConfig": config} for name, config in configs.items()]
    return json.dumps({"HealthChecks": checks})


def _zip_archive() -> bytes:
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("a.test.zone", HEAD)
    return content.getvalue()


UNSUPPORTED_FILES = {
    "zones.zip": (_zip_archive(), "unpack the archive"),
    "zones.tar.gz": (gzip.compress(b"www 60 A 192.0.2.1\n", mtime=0), "unpack the file"),
    "a.test.zone": (b"DZ\4\1a\4test\0;\r\1\n", "export the zones as zone files"),
    "pdns.sql": (b"INSERT INTO domains VALUES (1,'a.test','NATIVE');\n", "its SQLite file"),
    "config": (b"plugins => { multifo => { web => [192.0.2.1] } }\n", "import the zone files"),
    "a.test.yaml": (b"---\nserver:\n  type: A\n  value: 192.0.2.1\n", "octodns-sync"),
    "data": (b".a.test::ns1.example.net\n+www.a.test:192.0.2.1\n", "dig AXFR"),
}
"""By file name: the content of a file that is refused, and a part of the advice."""
