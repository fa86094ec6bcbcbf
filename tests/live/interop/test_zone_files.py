"""Zone files read as by BIND."""

import shutil
import subprocess
from pathlib import Path

import pytest

from node.zone.files.zone_file import open_text, parse
from node.zone.name import Name, from_text
from tests.live.interop.references import missing_programs

pytestmark = pytest.mark.live
ORIGIN = from_text("example.com")
TOP = "@ SOA ns1 host 1 3600 600 604800 60\n@ NS ns1\nns1 A 192.0.2.1\n"
ZONES = Path(__file__).parent / "zones"
TEXTS = {
    "no TTL": f"{TOP}a 700 A 192.0.2.1\nb A 192.0.2.2\n",
    "no $TTL": f"@ 900 {TOP[2:]}a 700 A 192.0.2.1\nb A 192.0.2.2\n  TXT x\n",
    "a late $TTL": f"{TOP}$TTL 1D\na A 192.0.2.1\n",
    "units, classes": f"$TTL 1h30m\n{TOP}a 1W IN A 192.0.2.1\nb in 2D a 192.0.2.2\nc IN MX 1 a\n",
    "a TTL beyond the limit": f"$TTL 5\n{TOP}a 3000000000 A 192.0.2.1\n",
    "two TTLs, the lower first": f"$TTL 5\n{TOP}a 300 A 192.0.2.1\na 600 A 192.0.2.2\n",
    "out of the zone": (
        f"$TTL 5\n{TOP}ns.example.net. A 192.0.2.1\n AAAA ::1\nb A 192.0.2.2\nexample.net. SOA a b 1 2 3 4 5\n"
    ),
    "origins": (
        f"$TTL 5\n{TOP}$ORIGIN sub\na CNAME b\n$ORIGIN .\n"
        "b.example.com A 192.0.2.1\n$ORIGIN Example.COM.\nc CNAME d\n"
    ),
    "Windows": (
        "; Database file\r\n@ IN  SOA dc1 host. (\r\n\t109 ; serial\r\n\t900\r\n\t600\r\n\t86400\r\n\t3600 ) ; TTL\r\n"
        '@\t\tNS\tdc1\r\ndc1\t600\tA\t192.0.2.1\r\n\t\tAAAA\t::1\r\ntxt\tTXT\t( "v=spf1 a mx -all" )\r\n'
    ),
    "Latin-1": f'$TTL 5\n{TOP}a TXT "Z\xfcrich" \xfc ; \xfc\nz\xfcrich A 192.0.2.1\n',
    "escapes": (
        f"$TTL 5\n{TOP}a\\046b A 192.0.2.1\n\\097x A 192.0.2.2\n"
        'a\\ b TXT "x\\"y" \\"z a\\;b "\\200" "" "a""b"\n'
    ),
    "generated": (
        f"$TTL 5\n{TOP}$GENERATE 1-3 h${{0,3,d}} A 192.0.2.$ ; x\n$GENERATE 10-20/5 ${{-5,2,x}} 9 IN CNAME a$\n"
        '$GENERATE 1-2 c$ IN 300 MX "10 a$"\n$GENERATE 9-17 ${-11,3,n} PTR $$.\\$\n'
        '$GENERATE 1-2 d${-2} TXT "a ${-9,0,x}"\n'
    ),
    "after generated ones": f"$TTL 5\n{TOP}a A 192.0.2.1\n$GENERATE 1-2 h$ 9 A 192.0.2.$\n TXT x\n",
    "unknown types": (
        f"$TTL 5\n{TOP}a TYPE65 \\# 3 000100\nb CLASS1 TYPE1 \\# 4 c0000201\nc HTTPS 1 . alpn=h2,h3 key667=x\n"
    ),
    "old types": (
        f"$TTL 5\n{TOP}a MB b\na MINFO b c.\nb RP a.b c\n"
        'c HINFO PC Linux\nc NID 9 14:0:fff:1\nd SPF "v=spf1 -all"\n'
    ),
    "duplicates": f"$TTL 5\n{TOP}{TOP}A.Example.Com. A 192.0.2.1\na A 192.0.2.1\n",
    "the date of writing": f"$DATE 20240101000000\n$TTL 5\n{TOP}",
    "another file": f"$TTL 5\n{TOP}$INCLUDE more sub\nw A 192.0.2.1\n",
}


def compile_zone(folder: Path, zone: str, *options: str) -> str:
    """Return the zone file that BIND writes for ``zone``."""
    command = ["named-compilezone", "-i", "none", "-k", "ignore", "-o", "compile_zone", *options, zone, "zone"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
    return (folder / "compile_zone").read_text()


def records(text: str, origin: Name, folder: Path) -> set[tuple[Name, int, int, bytes]]:
    contents = parse(text, origin, 5, include=lambda name: (folder / name).read_text())
    return {(each.name, each.type, each.ttl, rdata) for each in contents.rrsets for rdata in each.rdatas}


@pytest.mark.skipif(bool(missing_programs("named-compilezone")), reason="named-compilezone is not installed")
@pytest.mark.parametrize("title", TEXTS)
def test_same_records_as_bind(title: str, tmp_path: Path) -> None:
    data = TEXTS[title].encode("latin-1")
    (tmp_path / "zone").write_bytes(data)
    (tmp_path / "more").write_text("x 7 A 192.0.2.7\n$ORIGIN deep\ny A 192.0.2.8\n")
    expected = records(compile_zone(tmp_path, "example.com"), ORIGIN, tmp_path)
    assert records(open_text(data).read(), ORIGIN, tmp_path) == expected


@pytest.mark.skipif(bool(missing_programs("named-compilezone")), reason="named-compilezone is not installed")
@pytest.mark.parametrize("style", ["full", "relative"])
def test_zone_file_written_by_bind(style: str, tmp_path: Path) -> None:
    shutil.copy(ZONES / "example.test.zone", tmp_path / "zone")
    origin = from_text("example.test")
    original = records((tmp_path / "zone").read_text(), origin, tmp_path)
    assert records(compile_zone(tmp_path, "example.test", "-s", style), origin, tmp_path) == original
