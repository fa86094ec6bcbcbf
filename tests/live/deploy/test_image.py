"""The container image, started as the manifests say.

Buildah builds it and runs it without control groups, so that works in a container, too. Podman adds the read-only root,
the health check and the pods' security context. The base is a minimal Debian with an optimized Python, like the official one.
"""

import contextlib
import dataclasses
import json
import os
import re
import secrets
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import requests

from tests.docs.commands import QDNS
from tests.live.deploy.conftest import CHECK_READER, needs
from tests.live.release import run
from tests.support.deploy_files import COMPOSE, DEPLOY, KUBERNETES
from tests.support.netns import Lab
from tests.support.nodes import ask
from tests.support.repository import ROOT
from tests.support.wait import wait_until

BASE_PYTHON = ROOT / ".ci/image-python"
DOCKER_COMPOSE = ROOT / ".ci/compose/bin/docker-compose"
pytestmark = [
    pytest.mark.live,
    pytest.mark.timeout(1800),
    pytest.mark.xdist_group("package"),
    pytest.mark.skipif(
        not (BASE_PYTHON.exists() and DOCKER_COMPOSE.exists()), reason=".ci/run installs Python and Compose"
    ),
    needs("buildah"),
]
NUMBERS = (1, 2, 3)
BY_KIND = {manifest["kind"]: manifest for manifest in KUBERNETES}
STATEFUL_SET = BY_KIND["StatefulSet"]
POD_NAMES = [f"{STATEFUL_SET['metadata']['name']}-{number - 1}" for number in NUMBERS]
POD_HOSTS = [f"{name}.{STATEFUL_SET['spec']['serviceName']}" for name in POD_NAMES]
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
SETTINGS = """
[containers]
default_ulimits = []
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
"""


@dataclasses.dataclass(frozen=True)
class Container:
    """A container as its manifest describes it."""

    hostname: str
    dns_name: str
    """The name by which the other containers find it."""
    arguments: list[str]
    environment: dict[str, str]
    mounts: dict[str, Path]
    """The files of the host, by their paths in the container."""
    sysctls: dict[str, str]


def in_storage(program: str, storage: Path) -> list[str]:
    """Return the command of a Buildah or Podman that uses only this folder. The driver works on any file system."""
    folders = [f"--root={storage}/root", f"--runroot={storage}/runroot"]
    return ["env", f"CONTAINERS_CONF={storage}/containers.conf", program, "--storage-driver=vfs", *folders]


@pytest.fixture(name="storage", scope="module")
def _storage(debian: Path) -> Iterator[Path]:
    """A container storage with the image."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:  # Podman needs short paths
        storage = Path(name)
        (storage / "containers.conf").write_text(SETTINGS)
        (storage / "pip.conf").write_text(f"[global]\ncert = {CERTIFICATES}\n")
        buildah = in_storage("buildah", storage)
        base = run(*buildah, "from", "scratch").strip()
        root = Path(run(*buildah, "mount", base).strip())
        run("cp", "-a", f"{debian}/.", root)
        run("cp", "-a", f"{BASE_PYTHON}/.", root / "usr/local")
        run(*buildah, "config", "--env=PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", base)
        run(*buildah, "commit", "--rm", base, "localhost/base")
        trust = [f"-v={CERTIFICATES}:{CERTIFICATES}:ro", f"-v={storage}/pip.conf:/etc/pip.conf:ro"]
        options = ["--isolation=chroot", "--format=docker", "--build-arg=BASE=localhost/base", *trust]
        run(*buildah, "build", *options, "-f", DEPLOY / "Containerfile", "-t", "quorumdns", ROOT)
        yield storage


@pytest.fixture(name="buildah_run", scope="module")
def _buildah_run(storage: Path) -> Callable[[list[str]], list[str]]:
    """A function that returns the start of a command in the image, given Buildah's options.

    All commands share one root, because each copy takes seconds. Nodes write only to their volumes.
    """
    buildah = in_storage("buildah", storage)
    hosts = [*add_hosts(list(COMPOSE["services"])), *add_hosts(POD_HOSTS)]
    name = run(*buildah, "from", "--pull-never", *hosts, "quorumdns").strip()
    # Buildah sometimes mounts the image's own volume over the one that a command names, and all nodes would share it.
    run(*buildah, "config", "--volume=/var/lib/quorumdns-", name)
    return lambda options: [*buildah, "run", "--isolation=chroot", "--cap-drop=ALL", *options, name]


@pytest.fixture(name="podman")
def _podman(storage: Path, lab: Lab) -> Iterator[list[str]]:
    podman = [*in_storage("podman", storage), f"--tmpdir={storage}/tmpdir"]
    yield podman
    run(*podman, "pod", "rm", "--all", "--force")
    run(*podman, "rm", "--all", "--force")


@pytest.fixture(name="lab")
def _lab(storage: Path) -> Iterator[Lab]:
    """Enter the lab only after the build, which needs the package index."""
    lab = Lab(3)
    try:
        lab.start()
        with lab.entered():
            yield lab
    finally:
        lab.stop()


def write_secrets(folder: Path) -> None:
    folder.mkdir()
    for name in COMPOSE["secrets"]:
        (folder / name).write_text(secrets.token_hex(32))
        (folder / name).chmod(0o400)


def prepare_compose(folder: Path) -> list[Container]:
    """Create the secrets and volumes, and return the services as Docker Compose reads them."""
    project = json.loads(run(DOCKER_COMPOSE, "-f", DEPLOY / "compose/compose.yaml", "config", "--format=json"))
    write_secrets(folder / "secrets")
    containers = []
    for name, service in project["services"].items():
        mounts = {secret["target"]: folder / "secrets" / secret["source"] for secret in service["secrets"]}
        for volume in service["volumes"]:
            if volume["type"] == "bind":
                mounts[volume["target"]] = Path(volume["source"])
            else:
                mounts[volume["target"]] = folder / volume["source"]
                mounts[volume["target"]].mkdir(0o700)
        hostname = secrets.token_hex(6)  # as in Docker
        containers.append(
            Container(hostname, name, service["command"], service["environment"], mounts, service["sysctls"])
        )
    run("chown", "-R", "65532", *folder.iterdir())
    return containers


def prepare_pods(folder: Path) -> list[Container]:
    """Create the volumes as the kubelet does, and return the pods of the StatefulSet."""
    pod = STATEFUL_SET["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    write_secrets(folder / "secrets")
    (folder / "configuration").write_text(BY_KIND["ConfigMap"]["data"]["cluster.toml"])
    environment = {variable["name"]: variable["value"] for variable in container["env"]}
    sysctls = {sysctl["name"]: sysctl["value"] for sysctl in pod["securityContext"]["sysctls"]}
    containers = []
    for name, host in zip(POD_NAMES, POD_HOSTS, strict=True):
        mounts = {}
        for mount in container["volumeMounts"]:
            path = folder / mount["name"]
            if not path.exists():
                path = folder / f"{name}-{mount['name']}"
                path.mkdir()
                path.chmod(0o770)
            mounts[mount["mountPath"]] = path
        containers.append(Container(name, host, container["args"], environment, mounts, sysctls))
    run("chown", "-R", f"0:{pod['securityContext']['fsGroup']}", *folder.iterdir())
    run("chmod", "-R", "g+rX", *folder.iterdir())
    return containers


def add_hosts(names: list[str]) -> list[str]:
    """Return the options that stand for the name service of Docker or Kubernetes."""
    return [f"--add-host={name}:{Lab.address(number)}" for number, name in enumerate(names, 1)]


def format_options(container: Container) -> list[str]:
    """Return the options that Buildah and Podman have in common."""
    return [
        f"--hostname={container.hostname}",
        *(f"--env={name}={value}" for name, value in container.environment.items()),
        *(f"--volume={source}:{target}" for target, source in container.mounts.items()),
    ]


def set_sysctls(container: Container) -> None:
    """Set them in the network that this thread has entered."""
    for name, value in container.sysctls.items():
        Path("/proc/sys", *name.split(".")).write_text(value)


def all_succeed(path: str) -> bool:
    try:
        return all(requests.get(f"http://{Lab.address(number)}:7380{path}", timeout=5).ok for number in NUMBERS)
    except requests.RequestException:
        return False


def test_image_has_its_python_and_the_compiled_reader(buildah_run: Callable[[list[str]], list[str]]) -> None:
    python = [*buildah_run([]), "/opt/quorumdns/bin/python"]
    (version,) = re.findall(r"python:([\d.]+)-slim", (DEPLOY / "Containerfile").read_text())
    assert run(*python, "--version").startswith(f"Python {version}."), "change the version in .ci/run, too"
    run(*python, "-c", f"{CHECK_READER}import node.migrate.sources.octodns")


@pytest.mark.parametrize("prepare", [prepare_compose, prepare_pods], ids=["compose", "kubernetes"])
def test_containers_find_each_other_by_name(
    buildah_run: Callable[[list[str]], list[str]],
    lab: Lab,
    tmp_path: Path,
    prepare: Callable[[Path], list[Container]],
) -> None:
    with contextlib.ExitStack() as stack:
        for number, container in enumerate(prepare(tmp_path), 1):
            qdns = [*buildah_run(format_options(container)), "qdns"]
            with lab.entered(lab.namespace(number)):
                set_sysctls(container)
                stack.enter_context(subprocess.Popen([*qdns, *container.arguments], stdin=subprocess.DEVNULL))
            stack.callback(stop_processes_in, lab.namespace(number))
        wait_until(lambda: all_succeed("/readyz"), "the nodes are ready", 300, every_s=0.2)
        connection = [f"--api=http://{Lab.address(1)}:7380", f"--token-file={tmp_path}/token"]
        (tmp_path / "token").touch(0o600)
        (tmp_path / "token").write_text((tmp_path / "secrets/api-token").read_text())
        run(QDNS, "zone", "create", "example.org", "--ns", "ns.example.net", *connection)
        wait_until(lambda: ask(Lab.address(3), 53, "example.org", "NS"), "another node answers")


def stop_processes_in(namespace: str) -> None:
    """Kill a container with its UDP workers. Without a control group, only its network tells which they are."""
    for pid in run("ip", "netns", "pids", namespace).split():
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(pid), signal.SIGKILL)


@pytest.mark.machines
@needs("podman")
def test_services_of_compose_become_healthy(podman: list[str], lab: Lab, tmp_path: Path) -> None:
    containers = prepare_compose(tmp_path)
    for number, container in enumerate(containers, 1):
        service = COMPOSE["services"][container.dns_name]
        options = [
            "--detach",
            "--pull=never",
            "--read-only",
            f"--network=ns:/run/netns/{lab.namespace(number)}",
        ]
        options += [
            f"--name={container.dns_name}",
            *add_hosts(list(COMPOSE["services"])),
            *format_options(container),
        ]
        options += [f"--sysctl={name}={value}" for name, value in container.sysctls.items()]
        for key in ("tmpfs", "cap_drop", "security_opt"):
            options += [f"--{key.replace('_', '-')}={value.removesuffix(':true')}" for value in service[key]]
        run(*podman, "run", *options, service["image"], *container.arguments)
    wait_until(lambda: all_succeed("/readyz"), "the nodes are ready", 300, every_s=0.2)
    wait_until(lambda: ask(Lab.address(3), 53, "www.demo.test") == {"192.0.2.1"}, "a node answers")
    run(*podman, "healthcheck", "run", "ns2")
    run(*podman, "stop", "ns1")
    assert "0\n" == run(*podman, "wait", "ns1")


@pytest.mark.machines
@needs("podman")
def test_pods_of_the_stateful_set_form_a_cluster(podman: list[str], lab: Lab, tmp_path: Path) -> None:
    template: dict[str, Any] = STATEFUL_SET["spec"]["template"]["spec"]
    (container,) = template["containers"]
    aliases = [{"ip": Lab.address(number), "hostnames": [host]} for number, host in enumerate(POD_HOSTS, 1)]
    for number, pod in enumerate(prepare_pods(tmp_path), 1):
        # Podman 4 lacks subPath, so files of the host stand for all volumes.
        mounts = [mount | {"subPath": ""} for mount in container["volumeMounts"]]
        volumes = [
            {"name": mount["name"], "hostPath": {"path": str(pod.mounts[mount["mountPath"]])}}
            for mount in mounts
        ]
        spec = template | {
            "hostname": pod.hostname,
            "hostAliases": aliases,
            "volumes": volumes,
            "containers": [container | {"volumeMounts": mounts, "ports": []}],
            # The pod has the network of the lab's machine, so its sysctls must be set there.
            "hostNetwork": True,
            "securityContext": template["securityContext"] | {"sysctls": []},
        }
        manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod.hostname}, "spec": spec}
        (tmp_path / "pod.json").write_text(json.dumps(manifest))
        with lab.entered(lab.namespace(number)):
            set_sysctls(pod)
            run(*podman, "kube", "play", tmp_path / "pod.json")
    paths = [container[probe]["httpGet"]["path"] for probe in ("readinessProbe", "livenessProbe")]
    wait_until(lambda: all(map(all_succeed, paths)), "the probes succeed", 300, every_s=0.2)
    qdns = [*podman, "exec", "--env=QDNS_TOKEN_FILE=/etc/quorumdns/secrets/api-token", "ns-0-quorumdns", "qdns"]
    run(*qdns, "zone", "create", "example.org", "--ns", "ns.example.net")
    wait_until(lambda: ask(Lab.address(3), 53, "example.org", "NS"), "another node answers")
