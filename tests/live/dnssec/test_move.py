"""Move signed zones here with their keys, as docs/guides/move-signed-zone.md describes.

Their DS records stay valid throughout.
"""

from collections.abc import Callable
from pathlib import Path

import pytest

from node.zone.dnssec.key_algorithms import P384, RSASHA1, RSASHA512
from tests.live.dnssec.old_servers import ZONE, SignedZone, bind, knot, powerdns, run
from tests.live.dnssec.validators import delv, missing, write_anchor
from tests.support.shell import Shell

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.xdist_group("fixed ports"),
    pytest.mark.skipif(bool(missing()), reason=f"not installed: {', '.join(missing())}"),
]


@pytest.mark.parametrize(("sign", "algorithm"), [(bind, RSASHA1), (knot, P384), (powerdns, RSASHA512)])
def test_a_zone_moves_with_its_keys(
    sign: Callable[[Path, int], SignedZone], algorithm: int, shell: Shell, tmp_path: Path
) -> None:
    tmp_path.chmod(0o755)
    (tmp_path / "old").mkdir()
    text, key_files = sign(tmp_path / "old", algorithm)
    file = tmp_path / f"{ZONE}.zone"
    anchor = tmp_path / "anchor"
    file.write_text(text)
    ds = run("dnssec-dsfromkey", "-2", "-f", str(file), ZONE).split(" DS ")[1].strip()
    write_anchor(anchor, ZONE, ds)

    def check() -> None:
        for name, type_ in ((f"ns1.{ZONE}", "A"), (f"a.wild.{ZONE}", "A"), (f"no.{ZONE}", "A"), (ZONE, "MX")):
            found = delv("127.0.0.1", 9000, anchor, ZONE, name, type_)
            assert "fully validated" in found, f"{name} {type_}: {found}"

    shell(f"qdns zone import {file} --yes")
    check()
    shell(f"qdns dnssec import {ZONE} {' '.join(map(str, key_files))}")
    check()
    shell(f"qdns dnssec roll {ZONE} --algorithm")
    assert "new algorithm" in shell(f"qdns dnssec status {ZONE}")
    check()
    shell(f"qdns zone delete {ZONE} --yes")
