"""The container image on a minimal Debian, started by Podman as the manifests say."""

import contextlib
import json
import secrets
import tempfile
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import requests

from tests.live.deploy.conftest import needs
from tests.live.release import run
from tests.support.deploy_files import COMPOSE, DEPLOY, KUBERNETES
from tests.support.netns import Lab
from tests.support.nodes import ask
from tests.support.repository import ROOT
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.timeout(900),
    pytest.mark.xdist_group("package"),
    pytest.mark.machines,
    needs("podman"),
]
NUMBERS = (1, 2, 3)
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
SETTINGS = """
[containers]
default_ulimits = []
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
"""


@pytest.fixture(name="podman", scope="module")
def _podman(debian: Path) -> Iterator[list[str]]:
    """Build the image; yield the command of a Podman with storage of its own."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:  # Podman needs short paths
        folder = Path(name)
        (folder / "containers.conf").write_text(SETTINGS)
        (folder / "pip.conf").write_text(f"[global]\ncert = {CERTIFICATES}\n")
        podman = ["env", f"CONTAINERS_CONF={folder}/containers.conf", "podman", "--storage-driver=overlay"]
        podman += [f"--{each}={folder}/{each}" for each in ("root", "runroot", "tmpdir")]
        run("tar", "-C", debian, "-cf", folder / "base.tar", ".")
        run(*podman, "import", folder / "base.tar", "localhost/base")
        trust = [f"-v={CERTIFICATES}:{CERTIFICATES}:ro", f"-v={folder}/pip.conf:/etc/pip.conf:ro"]
        options = ["--isolation=chroot", "--layers=false", "--build-arg=BASE=localhost/base", *trust]
        run(
            *podman,
            "build",
            *options,
            "--format=docker",
            "-f",
            DEPLOY / "Containerfile",
            "-t",
            "quorumdns",
            ROOT,
        )
        yield podman


@pytest.fixture(name="lab")
def _lab(podman: list[str]) -> Iterator[Lab]:
    lab = Lab(3)
    with contextlib.ExitStack() as stack:
        stack.callback(lab.stop)
        stack.callback(run, *podman, "rm", "--all", "--force")
        stack.callback(run, *podman, "pod", "rm", "--all", "--force")
        lab.start()
        with lab.entered():
            yield lab


def write_files(folder: Path, configuration: str) -> None:
    """Write the secrets, and the configuration with the lab's addresses: the lab has no names for containers."""
    for number, node in zip(NUMBERS, tomllib.loads(configuration)["nodes"], strict=True):
        configuration = configuration.replace(node["raft"], f"{Lab.address(number)}:7300")
    (folder / "cluster.toml").write_text(configuration)
    (folder / "secrets").mkdir()
    for name in COMPOSE["secrets"]:
        (folder / "secrets" / name).write_text(secrets.token_hex(32))
        (folder / "secrets" / name).chmod(0o400)


def all_succeed(path: str) -> bool:
    try:
        return all(requests.get(f"http://{Lab.address(each)}:7380{path}", timeout=5).ok for each in NUMBERS)
    except requests.RequestException:
        return False


def test_services_of_compose_become_healthy(podman: list[str], lab: Lab, tmp_path: Path) -> None:
    write_files(tmp_path, (DEPLOY / "compose" / "cluster.toml").read_text())
    run("chown", "-R", "65532", tmp_path / "secrets")
    for number, (name, service) in enumerate(COMPOSE["services"].items(), 1):
        options = [
            "--read-only",
            f"--network=ns:/run/netns/{lab.namespace(number)}",
            f"-v={tmp_path}/secrets:/run/secrets:ro",
        ]
        options += [f"-v={each.replace('./', f'{tmp_path}/')}" for each in service["volumes"]]
        for key in ("tmpfs", "cap_drop", "security_opt"):
            options += [f"--{key.replace('_', '-')}={each.removesuffix(':true')}" for each in service[key]]
        for option, key in (("env", "environment"), ("sysctl", "sysctls")):
            options += [f"--{option}={'='.join(each)}" for each in service[key].items()]
        run(
            *podman,
            "run",
            "--detach",
            "--pull=never",
            f"--name={name}",
            *options,
            service["image"],
            *service["command"],
        )
    wait_until(lambda: all_succeed("/readyz"), "the nodes are ready", 120)
    wait_until(lambda: ask(Lab.address(3), 53, "www.demo.test") == {"192.0.2.1"}, "a node answers")
    run(*podman, "healthcheck", "run", "ns2")
    run(*podman, "stop", "ns1")
    assert "0\n" == run(*podman, "wait", "ns1")


def test_pods_of_the_stateful_set_form_a_cluster(podman: list[str], lab: Lab, tmp_path: Path) -> None:
    by_kind = {each["kind"]: each for each in KUBERNETES}
    write_files(tmp_path, by_kind["ConfigMap"]["data"]["cluster.toml"])
    spec: dict[str, Any] = by_kind["StatefulSet"]["spec"]["template"]["spec"]
    (container,) = spec["containers"]
    for number in NUMBERS:
        # Podman 4 lacks subPath, so files of the host stand for all volumes.
        volumes = []
        for name in (each["name"] for each in container["volumeMounts"]):
            path = tmp_path / {"configuration": "cluster.toml", "secrets": "secrets"}.get(
                name, f"{name}{number}"
            )
            if not path.exists():
                path.mkdir()
            run("chown", "-R", f"0:{spec['securityContext']['fsGroup']}", path)  # as the kubelet does
            run("chmod", "-R", "g+rX" if name in ("secrets", "configuration") else "g+rwX", path)
            volumes.append({"name": name, "hostPath": {"path": str(path)}})
        mounts = [each | {"subPath": ""} for each in container["volumeMounts"]]
        own: dict[str, Any] = {
            "volumes": volumes,
            "containers": [container | {"volumeMounts": mounts, "ports": []}],
        }
        # The pod has the network of the lab's machine, so its sysctls must be set there.
        own |= {"hostNetwork": True, "securityContext": spec["securityContext"] | {"sysctls": []}}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"pod{number}"}, "spec": spec | own}
        (tmp_path / "pod.json").write_text(json.dumps(pod))
        with lab.entered(lab.namespace(number)):
            for sysctl in spec["securityContext"]["sysctls"]:
                Path("/proc/sys", *sysctl["name"].split(".")).write_text(sysctl["value"])
            run(*podman, "kube", "play", tmp_path / "pod.json")
    paths = [container[each]["httpGet"]["path"] for each in ("readinessProbe", "livenessProbe")]
    wait_until(lambda: all(map(all_succeed, paths)), "the probes succeed", 120)
    qdns = [*podman, "exec", "--env=QDNS_TOKEN_FILE=/etc/quorumdns/secrets/api-token", "pod1-quorumdns", "qdns"]
    run(*qdns[:-1], "/opt/quorumdns/bin/python", "-c", "import node.cli.sources.octodns")
    run(*qdns, "zone", "create", "example.org", "--ns", "ns.example.net")
    wait_until(lambda: ask(Lab.address(3), 53, "example.org", "NS"), "is not the node that")
