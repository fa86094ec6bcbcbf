"""Keys of each algorithm from each server: the zone can be changed, and other programs verify it with the old DS."""

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from node.state.apply.signing import signing_work
from node.state.state import Accepted
from node.zone.dnssec.key_algorithms import BY_NUMBER, RSASHA1, RSASHA256
from node.zone.files.zone_file import iter_lines
from node.zone.rrset import DNSKEY, NSEC3PARAM
from tests.live.dnssec.old_servers import TEXT, SignedZone, bind, knot, powerdns, run
from tests.live.dnssec.validators import missing
from tests.support.api.fake_cluster import ZONE, Api, FakeCluster

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(bool(missing()), reason=f"not installed: {', '.join(missing())}"),
]
PATH = "/v1/zones/example.org"


def import_zone(signed: SignedZone) -> Api:
    cluster = FakeCluster()
    cluster.now_ms = int(time.time() * 1000)
    api = Api(cluster)
    imported = api.call("PUT", f"{PATH}/file", content=signed.text.encode())
    assert imported.is_success, imported.text
    return api


def key_bodies(files: list[Path]) -> dict[str, list[dict[str, str]]]:
    return {"keys": [{"name": file.name, "private_key": file.read_text()} for file in files]}


@pytest.mark.parametrize("algorithm", BY_NUMBER)
@pytest.mark.parametrize("sign", [bind, knot, powerdns])
def test_the_zone_is_valid_after_a_change(
    sign: Callable[[Path, int], SignedZone], algorithm: int, tmp_path: Path
) -> None:
    signed = sign(tmp_path, algorithm)
    file = tmp_path / "whole"
    ds = tmp_path / "ds"
    file.write_text(signed.text)
    ds.write_text(run("dnssec-dsfromkey", "-2", "-f", str(file), "example.org"))
    api = import_zone(signed)
    before = api.cluster.state.zones[ZONE]
    assert api.put(f"{PATH}/dnssec", json=key_bodies(signed.key_files)).is_success
    assert api.put(f"{PATH}/rrsets/a.new.example.org./A", json={"rdatas": ["192.0.2.9"]}).is_success
    for command in filter(None, signing_work(api.cluster.state, ZONE, api.cluster.now_ms // 1000)):
        assert isinstance(api.cluster.do(command), Accepted)

    status = api.get(f"{PATH}/dnssec").json()
    name = BY_NUMBER[algorithm].name
    assert [(key["role"], key["algorithm"]) for key in status["keys"]] == [("zsk", name), ("ksk", name)]
    assert status["step"] == "signed"
    assert status["nsec3"] == (algorithm != RSASHA1)
    zone = api.cluster.state.zones[ZONE]
    for type_ in (DNSKEY, NSEC3PARAM):
        old, new = (getattr(version.get(ZONE, type_), "rdatas", ()) for version in (before, zone))
        assert set(old) == set(new)
    file.write_text("".join(iter_lines(zone.iter_rrsets(), ZONE)))
    assert "192.0.2.9" in file.read_text()
    run("dnssec-verify", "-q", "-o", "example.org", str(file))
    file.write_text(run("named-compilezone", "-q", "-i", "none", "-o", "-", "example.org", str(file)))
    run("ldns-verify-zone", "-k", str(ds), str(file))


def test_bind_signs_with_exported_rsa_keys(tmp_path: Path) -> None:
    signed = bind(tmp_path, RSASHA256)
    api = import_zone(signed)
    assert api.put(f"{PATH}/dnssec", json=key_bodies(signed.key_files)).is_success
    folder = tmp_path / "exported"
    folder.mkdir()
    for key in api.get(f"{PATH}/dnssec/keys").json()["keys"]:
        (folder / f"{key['name']}.key").write_text(key["public_key"])
        (folder / f"{key['name']}.private").write_text(key["private_key"])
    assert {file.name for file in folder.glob("*.private")} == {file.name for file in signed.key_files}
    zone = folder / "zone"
    zone.write_text(TEXT + "".join(file.read_text() for file in folder.glob("*.key")))
    # The program verifies what it has signed.
    run("dnssec-signzone", "-K", str(folder), "-d", str(folder), "-o", "example.org", "-f", "-", str(zone))
