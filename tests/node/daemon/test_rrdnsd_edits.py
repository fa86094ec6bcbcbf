"""Only edits of rrdnsd's file that are not in effect are reported."""

import json
from pathlib import Path

from node.config.model import Config
from node.config.reader import load
from node.daemon.rrdnsd_edits import FILE_NAME, _read_applied, compare
from node.state.model.command import DeleteService, PutService
from tests.support.push.memory_target import Log


def write_file(folder: Path, **addresses: str) -> Config:
    common = {"zone": "example.org", "ttl": 5, "healthcheck": "http://{}:80/"}
    services = [common | {"fqdn": f"{name}.example.org", "ipaddrs": [text]} for name, text in addresses.items()]
    path = folder / "rrdnsd.json"
    nodes = {"nodes": ["127.0.0.1:3333"], "update_resolvers": ["192.0.2.53:53"]}
    path.write_text(json.dumps({"conf_version": 1, "services": services} | nodes))
    return load(path, {}, None)


def test_edits_are_reported_until_they_are_applied(tmp_path: Path) -> None:
    def restart(config: Config) -> str:
        path = tmp_path / FILE_NAME
        return compare(config, log.state, _read_applied(path), path)[1]

    first = write_file(tmp_path, www="192.0.2.1", shop="192.0.2.2")
    log = Log(*map(PutService, first.services), *first.objects)
    assert restart(first) == ""

    edited = write_file(tmp_path, www="192.0.2.3", shop="192.0.2.2")
    for _ in range(2):
        assert restart(edited) == (
            f"the changes of service www.example.org in its file are not in effect; run: qdns apply -f {edited.path}"
        )
    log.do(PutService(edited.services[0]))
    assert restart(edited) == ""

    log.do(PutService(first.services[0]))  # through the API
    assert restart(edited) == ""

    shorter = write_file(tmp_path, www="192.0.2.3")
    assert restart(shorter).endswith("run: qdns service delete shop.example.org")
    log.do(DeleteService(first.services[1].fqdn))
    assert restart(shorter) == ""
