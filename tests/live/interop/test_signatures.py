"""``check_zone`` compared with ``dnssec-verify`` of BIND."""

import subprocess
import time
from pathlib import Path

import pytest

from node.zone.check import check_zone
from node.zone.files.zone_file import iter_lines, parse
from node.zone.name import Name, from_text, to_text
from node.zone.rrset import NS, SOA, RRset
from tests.live.interop.references import missing_programs
from tests.live.interop.signing import signed

pytestmark = [pytest.mark.live, pytest.mark.safety]
UNSIGNED = Path(__file__).parent / "zones" / "unsigned.zone"
ORIGIN = from_text("signed.test")


def is_valid_for_bind(rrsets: list[RRset], file: Path) -> bool:
    file.write_text("".join(iter_lines(rrsets, ORIGIN)))
    words = ["dnssec-verify", "-z", "-q", "-o", "signed.test", str(file)]
    return subprocess.run(words, check=False, capture_output=True, timeout=30).returncode == 0


def errors(rrsets: list[RRset]) -> list[str]:
    """Return our errors about signatures."""
    plain = {str(each) for each in check_zone(rrsets, ORIGIN)}
    found = [str(each) for each in check_zone(rrsets, ORIGIN, now_s=int(time.time()))]
    return [each for each in found if each not in plain and each.startswith("error")]


@pytest.mark.parametrize("options", [(), ("-3", "ab", "-H", "3", "-A")])
def test_missing_rrset_is_an_error_if_bind_says_so(options: tuple[str, ...], tmp_path: Path) -> None:
    missing = missing_programs("dnssec-signzone", "dnssec-keygen", "dnssec-verify")
    if missing:
        pytest.skip(f"not installed: {', '.join(missing)}")
    file = signed(UNSIGNED, "signed.test", tmp_path, *options)
    rrsets = list(parse(file.read_text(), ORIGIN, 300).rrsets)
    assert is_valid_for_bind(rrsets, file) is True
    assert errors(rrsets) == []
    needed: set[tuple[Name, int]] = {(ORIGIN, SOA), (ORIGIN, NS)}
    for each in rrsets[::5]:
        if (each.name, each.type) not in needed:  # others are no zone
            rest = [other for other in rrsets if other is not each]
            assert is_valid_for_bind(rest, file) == (not errors(rest)), (
                f"{to_text(each.name)} {each.type} {errors(rest)}"
            )
