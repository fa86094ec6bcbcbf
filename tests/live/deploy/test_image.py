"""The container image, started as the guides and the manifests say.

Buildah runs it without control groups, so that works in a container, too. Podman adds the read-only root,
published ports, the health check and the pods' security context. The base is a minimal Debian with an optimized
Python, like the official one.
"""

import base64
import contextlib
import dataclasses
import json
import os
import re
import secrets
import shlex
import shutil
import signal
import ssl
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import requests

from node.util.version import version
from tests.live.deploy.containers import CONTAINERS_GUIDE, build_image, in_storage, run_script
from tests.live.deploy.kubernetes import KUBERNETES_PROGRAMS, Kubernetes, start_api_server
from tests.live.release import run
from tests.support.deploy_files import COMPOSE, DEPLOY, KUBERNETES
from tests.support.documents import QDNS, titled
from tests.support.installations import CHECK_READER, needs
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import ask
from tests.support.repository import ROOT
from tests.support.wait import wait_until

INSTALL_GUIDE = ROOT / "docs/guides/install-kubernetes.md"
UPGRADE_GUIDE = ROOT / "docs/guides/upgrade.md"
DOCKER_COMPOSE = ROOT / ".ci/compose/bin/docker-compose"
pytestmark = [
    pytest.mark.live,
    pytest.mark.release,
    pytest.mark.timeout(1800),
    pytest.mark.xdist_group("package"),
    pytest.mark.skipif(not DOCKER_COMPOSE.exists(), reason="make check-release installs Compose"),
    needs("buildah"),
    needs("podman"),
]
NUMBERS = (1, 2, 3)
BY_KIND = {manifest["kind"]: manifest for manifest in KUBERNETES}
STATEFUL_SET = BY_KIND["StatefulSet"]
POD_NAMES = [f"{STATEFUL_SET['metadata']['name']}-{number - 1}" for number in NUMBERS]
POD_HOSTS = [f"{name}.{STATEFUL_SET['spec']['serviceName']}" for name in POD_NAMES]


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


@pytest.fixture(name="storage", scope="module")
def _storage(debian: Path) -> Iterator[Path]:
    """A container storage with the image."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:  # Podman needs short paths
        storage = Path(name)
        build_image(storage, debian)
        yield storage
        run(*in_storage(storage), "buildah", "rm", "--all")


@pytest.fixture(name="kubernetes", scope="module")
def _kubernetes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubernetes]:
    """An API server on which the steps of the installation guide have run."""
    if reason := namespace_problem():
        pytest.skip(reason)
    if not (KUBERNETES_PROGRAMS.exists() and shutil.which("etcd")):
        pytest.skip("make check-release installs kube-apiserver and etcd")
    with start_api_server(tmp_path_factory.mktemp("kubernetes")) as kubernetes:
        output = kubernetes.run(
            "".join(titled(INSTALL_GUIDE, step) for step in ("secrets", "certificate", "apply"))
        )
        assert output.endswith(titled(INSTALL_GUIDE, "applied"))
        yield kubernetes


@pytest.fixture(name="buildah_run", scope="module")
def _buildah_run(storage: Path) -> Callable[[list[str]], list[str]]:
    """A function that returns the start of a command in the image, given Buildah's options.

    All commands share one root, because each copy takes seconds. Nodes write only to their volumes.
    """
    buildah = [*in_storage(storage), "buildah"]
    hosts = [*add_hosts(list(COMPOSE["services"])), *add_hosts(POD_HOSTS)]
    name = run(*buildah, "from", "--pull-never", *hosts, "quorumdns").strip()
    # Buildah sometimes mounts the image's own volume over the one that a command names, and all nodes would share it.
    run(*buildah, "config", "--volume=/var/lib/quorumdns-", name)
    return lambda options: [*buildah, "run", "--isolation=chroot", "--cap-drop=ALL", *options, name]


@pytest.fixture(name="podman")
def _podman(storage: Path, lab: Lab) -> Iterator[list[str]]:
    podman = [*in_storage(storage), "podman"]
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


def create_compose_project(folder: Path) -> Path:
    """Copy deploy/compose into a folder, create the secrets as the guide says, and return the copy."""
    shutil.copytree(DEPLOY / "compose", folder / "deploy/compose", ignore=shutil.ignore_patterns("secrets"))
    run_script([], folder, titled(CONTAINERS_GUIDE, "secrets"))
    return folder / "deploy/compose"


def prepare_compose(folder: Path) -> list[Container]:
    """Create the secrets and volumes, and return the services as Docker Compose reads them."""
    compose_file = create_compose_project(folder) / "compose.yaml"
    project = json.loads(run(DOCKER_COMPOSE, "-f", compose_file, "config", "--format=json"))
    containers = []
    for name, service in project["services"].items():
        mounts = {
            secret["target"]: Path(project["secrets"][secret["source"]]["file"])
            for secret in service["secrets"]
        }
        for volume in service["volumes"]:
            if volume["type"] == "bind":
                mounts[volume["target"]] = Path(volume["source"])
            else:
                mounts[volume["target"]] = folder / volume["source"]
                mounts[volume["target"]].mkdir(0o700)
                shutil.chown(mounts[volume["target"]], 65532)
        hostname = secrets.token_hex(6)  # as in Docker
        containers.append(
            Container(hostname, name, service["command"], service["environment"], mounts, service["sysctls"])
        )
    return containers


def project_secrets(kubernetes: Kubernetes, pod: dict[str, Any], folder: Path) -> None:
    """Write or update the files of the pod's Secrets."""
    (projection,) = (volume["projected"] for volume in pod["volumes"] if "projected" in volume)
    folder.mkdir(exist_ok=True)
    for source in projection["sources"]:
        for name, content in kubernetes.get("secret", source["secret"]["name"])["data"].items():
            (folder / name).write_bytes(base64.b64decode(content))
            (folder / name).chmod(projection["defaultMode"])


def get_pod_spec(kubernetes: Kubernetes) -> dict[str, Any]:
    return dict(kubernetes.get("statefulset", "ns")["spec"]["template"]["spec"])


def prepare_pods(kubernetes: Kubernetes, folder: Path) -> list[Container]:
    """Create the volumes from the API server's objects as the kubelet does, and return the pods of the StatefulSet."""
    pod = get_pod_spec(kubernetes)
    (container,) = pod["containers"]
    project_secrets(kubernetes, pod, folder / "secrets")
    (config_map,) = (volume["configMap"]["name"] for volume in pod["volumes"] if "configMap" in volume)
    (folder / "configuration").write_text(kubernetes.get("configmap", config_map)["data"]["cluster.toml"])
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
                path.chmod(0o2777)
            mounts[mount["mountPath"]] = path
        containers.append(Container(name, host, container["args"], environment, mounts, sysctls))
    run("chown", "-R", f"0:{pod['securityContext']['fsGroup']}", *folder.iterdir())
    run("chmod", "-R", "g+rX", *folder.iterdir())
    return containers


def add_hosts(names: list[str]) -> list[str]:
    """Return the options that stand for the name service of Docker or Kubernetes."""
    return [f"--add-host={name}:{Lab.address(number)}" for number, name in enumerate(names, 1)]


def format_options(container: Container) -> list[str]:
    """Return Buildah's options for a container."""
    return [
        f"--hostname={container.hostname}",
        *(f"--env={name}={value}" for name, value in container.environment.items()),
        *(f"--volume={source}:{target}" for target, source in container.mounts.items()),
    ]


def set_sysctls(container: Container) -> None:
    """Apply a container's sysctls to the network namespace that this thread has entered."""
    for name, value in container.sysctls.items():
        Path("/proc/sys", *name.split(".")).write_text(value)


def succeeds(*command: object) -> bool:
    return subprocess.run([*map(str, command)], check=False, stdin=subprocess.DEVNULL).returncode == 0


def wait_for_probes(pod: dict[str, Any]) -> None:
    """Wait until all pods pass their probes. Like the kubelet, this does not verify certificates."""
    (container,) = pod["containers"]
    probes = [container[name]["httpGet"] for name in ("readinessProbe", "livenessProbe")]
    urls = [
        f"{probe['scheme']}://{Lab.address(number)}:7380{probe['path']}"
        for probe in probes
        for number in NUMBERS
    ]
    wait_until(
        lambda: succeeds("curl", "-fskm5", "--fail-early", *urls), "the probes succeed", 120, every_s=0.5
    )


@contextlib.contextmanager
def start_containers(
    buildah_run: Callable[[list[str]], list[str]], lab: Lab, containers: list[Container]
) -> Iterator[list[str]]:
    """Run each container on a machine of the lab, and yield the start of a command that runs beside the first one."""
    with contextlib.ExitStack() as stack:
        for number, container in enumerate(containers, 1):
            qdns = [*buildah_run(format_options(container)), "qdns"]
            with lab.entered(lab.namespace(number)):
                set_sysctls(container)
                stack.enter_context(subprocess.Popen([*qdns, *container.arguments], stdin=subprocess.DEVNULL))
            stack.callback(stop_processes_in, lab.namespace(number))
        yield ["nsenter", f"--net=/run/netns/{lab.namespace(1)}", *buildah_run(format_options(containers[0]))]


def test_image_has_its_python_and_the_compiled_reader(buildah_run: Callable[[list[str]], list[str]]) -> None:
    python = [*buildah_run([]), "/opt/quorumdns/bin/python"]
    (python_version,) = re.findall(r"python:([\d.]+)-slim", (DEPLOY / "Containerfile").read_text())
    assert run(*python, "--version").startswith(f"Python {python_version}."), (
        "change the version in .ci/release, too"
    )
    run(*python, "-c", CHECK_READER)


def test_services_of_compose_read_their_secrets_and_find_each_other(
    buildah_run: Callable[[list[str]], list[str]], lab: Lab, tmp_path: Path
) -> None:
    with start_containers(buildah_run, lab, prepare_compose(tmp_path)) as in_container:
        wait_until(lambda: ask(Lab.address(3), 53, "www.demo.test"), "a node answers", 120, every_s=0.2)
        wait_until(lambda: succeeds(*in_container, "qdns", "status"), "the cluster is healthy")


def test_api_server_accepts_the_files_but_no_misspelt_field(kubernetes: Kubernetes) -> None:
    apply = "kubectl apply --validate=strict --warnings-as-errors --dry-run=server -f -"
    kubernetes.run(f"kubectl kustomize | {apply}")
    with pytest.raises(AssertionError, match=r"unknown field \S+readynessProbe"):
        kubernetes.run(f"kubectl kustomize | sed s/readinessProbe/readynessProbe/ | {apply}")


def test_api_server_admits_the_pods_but_no_less_restricted_ones(kubernetes: Kubernetes) -> None:
    """Pod security is enforced for pods only, so the StatefulSet's acceptance does not show this."""
    spec = get_pod_spec(kubernetes)
    spec["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "data-ns-0"}})
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "ns-0"}, "spec": spec}
    create = "kubectl -n quorumdns create --dry-run=server -f - <<< "
    kubernetes.run(create + shlex.quote(json.dumps(pod)))
    del spec["securityContext"]["seccompProfile"]
    with pytest.raises(AssertionError, match='violates PodSecurity "restricted'):
        kubernetes.run(create + shlex.quote(json.dumps(pod)))


def test_api_server_gets_the_changes_of_the_upgrade_guide(kubernetes: Kubernetes) -> None:
    installed = kubernetes.get("statefulset", "ns")["spec"]
    assert installed["template"]["spec"]["containers"][0]["image"].endswith(f":{version()}")
    assert titled(UPGRADE_GUIDE, "rolled out") in kubernetes.run(titled(UPGRADE_GUIDE, "roll out"))
    assert get_pod_spec(kubernetes)["containers"][0]["image"].endswith(":1.0.1")
    kubernetes.run(titled(UPGRADE_GUIDE, "pause"))
    strategy = kubernetes.get("statefulset", "ns")["spec"]["updateStrategy"]
    assert installed["replicas"] == strategy["rollingUpdate"]["partition"]
    kubernetes.run(titled(UPGRADE_GUIDE, "go back"))
    assert kubernetes.get("statefulset", "ns")["spec"] == installed

    kubernetes.run("echo '# changed' >> cluster.toml; kubectl apply -k .")
    assert installed["template"]["spec"] != get_pod_spec(kubernetes), (
        "only a changed template restarts the pods"
    )


def test_nodes_run_from_the_objects_of_kubernetes(
    buildah_run: Callable[[list[str]], list[str]], kubernetes: Kubernetes, lab: Lab, tmp_path: Path
) -> None:
    pod = get_pod_spec(kubernetes)
    secrets_folder = kubernetes.folder / "secrets"
    with start_containers(buildah_run, lab, prepare_pods(kubernetes, tmp_path)) as in_pod:
        wait_for_probes(pod)
        wait_until(lambda: succeeds(*in_pod, "qdns", "status"), "the cluster is healthy")
        script = "".join(titled(UPGRADE_GUIDE, step) for step in ("backup", "check", "finish"))
        script += titled(INSTALL_GUIDE, "check") + titled(INSTALL_GUIDE, "fingerprint")
        output = kubernetes.run(script.replace("kubectl -n quorumdns exec ns-0 --", shlex.join(in_pod)))
        assert titled(INSTALL_GUIDE, "checked") in output
        assert titled(UPGRADE_GUIDE, "finished") in output
        run(QDNS, "backup", "verify", secrets_folder / "before-upgrade.qdns")
        wait_until(lambda: ask(Lab.address(3), 53, "example.org", "NS"), "another node answers")

        # A forwarded port ends at localhost in the network of a pod.
        forwarded = lab.command(2, "env", f"PATH={QDNS.parent}:{os.defpath}")
        assert "example.org" in run_script(forwarded, kubernetes.folder, titled(INSTALL_GUIDE, "client"))

        kubernetes.run(titled(INSTALL_GUIDE, "certificate"))
        project_secrets(kubernetes, pod, tmp_path / "secrets")
        renewed = (secrets_folder / "tls.crt").read_text()
        wait_until(
            lambda: ssl.get_server_certificate((Lab.address(3), 7380)) == renewed,
            "the certificate is renewed",
            every_s=0.5,
        )

        service = kubernetes.get("service", "api")["spec"]
        (port,) = service["ports"]
        assert service["selector"] == STATEFUL_SET["spec"]["template"]["metadata"]["labels"]
        route = f"api.quorumdns.svc:{port['port']}:{Lab.address(3)}:{port['targetPort']}"
        run(
            "curl",
            "-fsS",
            "--cacert",
            secrets_folder / "ca.crt",
            "--connect-to",
            route,
            "https://api.quorumdns.svc:7380/healthz",
        )


def stop_processes_in(namespace: str) -> None:
    """Kill a container with its UDP workers. Without a control group, only its network tells which they are."""
    for pid in run("ip", "netns", "pids", namespace).split():
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(pid), signal.SIGKILL)


@pytest.mark.machines
@needs("podman-compose")
def test_containers_guide(podman: list[str], storage: Path, tmp_path: Path) -> None:
    project = create_compose_project(tmp_path)

    def follow(step: str) -> str:
        return run_script(in_storage(storage), project, titled(CONTAINERS_GUIDE, step))

    def start() -> None:
        follow("up")
        status = [*in_storage(storage), "sh", "-c", titled(CONTAINERS_GUIDE, "status")]
        wait_until(lambda: succeeds(*status), "the cluster is healthy", 120, every_s=1)

    assert version() in follow("version")
    start()
    assert titled(CONTAINERS_GUIDE, "healthy") == follow("status")
    assert follow("record").endswith("\n" + titled(CONTAINERS_GUIDE, "answer"))
    token = (project / "secrets/api-token").read_text().strip()
    dashboards = re.findall(r"<(http://127\S+)>", CONTAINERS_GUIDE.read_text())
    assert len(dashboards) == len(NUMBERS)
    for url in dashboards:
        assert "Log in" in requests.get(url, timeout=30).text
        assert requests.get(f"{url}/v1/zones", headers={"Authorization": f"Bearer {token}"}, timeout=30).ok
    wait_until(lambda: succeeds(*podman, "healthcheck", "run", "quorumdns-ns2"), "the health check passes")
    run(*podman, "stop", "quorumdns-ns1")
    assert run(*podman, "wait", "quorumdns-ns1") == "0\n"
    follow("down")
    assert run(*podman, "ps", "--all", "--quiet") == ""
    start()
    wait_until(lambda: ask("127.0.0.1", 9001, "shop.demo.test") == {"192.0.2.7"}, "the record is still there")


@pytest.mark.machines
def test_pods_of_the_stateful_set_form_a_cluster(
    podman: list[str], kubernetes: Kubernetes, lab: Lab, tmp_path: Path
) -> None:
    template = get_pod_spec(kubernetes)
    (container,) = template["containers"]
    run(*podman, "tag", "localhost/quorumdns", container["image"])
    # Podman 4 ignores hostAliases in the network of the host.
    hosts = tmp_path / "hosts"
    hosts.write_text("".join(f"{Lab.address(number)} {host}\n" for number, host in enumerate(POD_HOSTS, 1)))
    for number, pod in enumerate(prepare_pods(kubernetes, tmp_path), 1):
        # Podman 4 lacks subPath, so files of the host stand for all volumes.
        mounts = [mount | {"subPath": ""} for mount in container["volumeMounts"]]
        volumes = [
            {"name": mount["name"], "hostPath": {"path": str(pod.mounts[mount["mountPath"]])}}
            for mount in mounts
        ]
        mounts.append({"name": "hosts", "mountPath": "/etc/hosts"})
        volumes.append({"name": "hosts", "hostPath": {"path": str(hosts)}})
        spec = template | {
            "hostname": pod.hostname,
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
    wait_for_probes(template)
    qdns = [*podman, "exec", "ns-0-quorumdns", "qdns"]
    run(*qdns, "zone", "create", "example.org", "--ns", "ns.example.net")
    wait_until(lambda: ask(Lab.address(3), 53, "example.org", "NS"), "another node answers")
