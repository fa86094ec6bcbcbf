"""The configurations in docs/reference/dns.md load, and its list of RFCs is complete.

tests/live/docs/test_dns.py runs the rest of the page.
"""

import re
from pathlib import Path

import trustme

from node.config.reader import load
from tests.support.documents import ROOT, titled
from tests.support.servers import TSIG_SECRET

PAGE = ROOT / "docs" / "reference" / "dns.md"


def test_the_configurations_load(tmp_path: Path) -> None:
    for secret in ("tsig-certbot", "tsig-xfr"):
        (tmp_path / secret).write_text(TSIG_SECRET)
        (tmp_path / secret).chmod(0o600)
    certificate = trustme.CA().issue_cert("127.0.0.1")
    certificate.cert_chain_pems[0].write_to_path(tmp_path / "dns.pem")
    (tmp_path / "dns.key").touch(0o600)
    certificate.private_key_pem.write_to_path(tmp_path / "dns.key")
    for title in ("with DNS over TLS", "for updates", "for secondaries"):
        (tmp_path / "cluster.toml").write_text(titled(PAGE, f"cluster.toml {title}"))
        assert load(tmp_path / "cluster.toml", {}).warnings == ()


def test_every_rfc_that_the_code_cites_is_listed() -> None:
    modules = (ROOT / "node" / "dns").rglob("*.py")
    cited = {number for path in modules for number in re.findall(r"RFC (\d+)", path.read_text())}
    assert cited - set(re.findall(r"\b\d{4}\b", PAGE.read_text().partition("\n## Standards\n")[2])) == set()
