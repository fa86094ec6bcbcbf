"""The Containerfile, compose and Kubernetes examples match the program and each other."""

import json
import re
import shlex

import pytest

from node.api.app import find_route
from node.cli.main import main
from node.config.reader import load
from tests.support.deploy_files import COMPOSE, DEPLOY, KUBERNETES
from tests.support.repository import ROOT

CONTAINERFILE = (DEPLOY / "Containerfile").read_text()


def is_command(words: list[str]) -> bool:
    return main([*words, "--help"]) == 0


def test_image_copies_existing_files() -> None:
    """The last user is not root."""
    sources = re.findall(r"^COPY (?!--from)(.+) \S+$", CONTAINERFILE, re.MULTILINE)
    for source in " ".join(sources).split():
        assert (ROOT / source).exists(), source
    assert {"pyproject.toml", "node", "raft", "LICENSE", "hatch_build.py"} <= set(" ".join(sources).split())
    assert re.findall(r"^USER (.+)$", CONTAINERFILE, re.MULTILINE) == ["65532:65532"]


def test_image_runs_existing_commands() -> None:
    assert 'ENTRYPOINT ["qdns"]' in CONTAINERFILE
    for found in re.findall(r"^(?:CMD|HEALTHCHECK .* CMD) \[(.+)\]$", CONTAINERFILE, re.MULTILINE):
        words = [each.strip().strip('"') for each in found.split(",")]
        assert is_command([word for word in words if word != "qdns"]), found


def test_image_is_built_with_health_checks() -> None:
    """Podman omits them from images in its default format."""
    told = CONTAINERFILE + (ROOT / "docs/guides/containers.md").read_text()
    assert set(re.findall(r"podman build (.*?) -f deploy/Containerfile", told)) == {"--format docker"}


INSTRUCTIONS = {
    "ARG",
    "FROM",
    "RUN",
    "WORKDIR",
    "COPY",
    "USER",
    "VOLUME",
    "EXPOSE",
    "STOPSIGNAL",
    "HEALTHCHECK",
    "ENTRYPOINT",
    "CMD",
}


def test_containerfile_instructions() -> None:
    joined = re.sub(r"\\\n\s*", "", CONTAINERFILE)
    lines = [line for line in joined.splitlines() if line and not line.startswith("#")]
    assert {line.partition(" ")[0] for line in lines} == INSTRUCTIONS
    assert (
        len(re.findall(r"^ARG BASE=docker\.io/library/python:3\.\d+-slim$", CONTAINERFILE, re.MULTILINE)) == 1
    )
    assert len(re.findall(r"^FROM \$\{BASE\}( AS \w+)?$", CONTAINERFILE, re.MULTILINE)) == 2
    copied = re.findall(r"^COPY --from=(\w+) (\S+) (\S+)$", CONTAINERFILE, re.MULTILINE)
    stages = re.findall(r"^FROM \S+ AS (\w+)$", CONTAINERFILE, re.MULTILINE)
    assert copied == [(stages[0], "/opt/quorumdns", "/opt/quorumdns")]
    for line in lines:
        if line.startswith(("ENTRYPOINT", "CMD", "HEALTHCHECK")):
            assert all(isinstance(word, str) for word in json.loads(line[line.index("[") :])), line
    (exposed,) = re.findall(r"^EXPOSE (.+)$", CONTAINERFILE, re.MULTILINE)
    pod = next(each for each in KUBERNETES if each["kind"] == "StatefulSet")["spec"]["template"]["spec"]
    ports = {f"{each['containerPort']}/{each['protocol'].lower()}" for each in pod["containers"][0]["ports"]}
    assert ports == set(exposed.split())
    (volume,) = re.findall(r"^VOLUME (\S+)$", CONTAINERFILE, re.MULTILINE)
    assert f"install -d -o 65532 -g 65532 -m 0700 {volume}" in CONTAINERFILE
    assert all(f"{name}:{volume}" in each["volumes"] for name, each in COMPOSE["services"].items())


def test_compose() -> None:
    """Every service is a node of the configuration, with its host name and secrets."""
    text = (DEPLOY / "compose" / "cluster.toml").read_text()
    config = load(DEPLOY / "compose/cluster.toml", {}, "ns1")
    hosts = {node.name: node.raft.rpartition(":")[0] for node in config.nodes}
    services = COMPOSE["services"]
    assert hosts == {name: name for name in services}
    for name, service in services.items():
        assert is_command(service["command"])
        assert service["command"][-1] == name
        assert service["read_only"]
        assert service["cap_drop"] == ["ALL"]
        assert f"{name}:{config.data_dir}" in service["volumes"]
        assert f"./cluster.toml:{service['command'][2]}:ro" in service["volumes"]
        assert set(service["secrets"]) == set(COMPOSE["secrets"])
    assert set(re.findall(r"credential:([\w-]+)", text)) == set(COMPOSE["secrets"])
    assert set(COMPOSE["volumes"]) == set(services)


def test_kubernetes() -> None:
    """Configuration, probes, mounts and ports match."""
    by_kind = {each["kind"]: each for each in KUBERNETES}
    config = load(DEPLOY / "kubernetes/cluster.toml", {}, "ns-1")
    pod = by_kind["StatefulSet"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    (claim,) = by_kind["StatefulSet"]["spec"]["volumeClaimTemplates"]
    assert is_command(container["args"])
    mounts = {each["mountPath"]: each["name"] for each in container["volumeMounts"]}
    assert {container["args"][-1], str(config.data_dir.parent), "/etc/quorumdns/secrets"} <= set(mounts)
    assert set(mounts.values()) == {claim["metadata"]["name"], *(each["name"] for each in pod["volumes"])}
    ports = {each["name"]: each["containerPort"] for each in container["ports"]}
    assert ports == {"dns-udp": 53, "dns-tcp": 53, "raft": 7300, "api": 7380}
    for probe in ("readinessProbe", "livenessProbe"):
        asked = container[probe]["httpGet"]
        route, _ = find_route("GET", asked["path"].partition("?")[0])
        assert route.scope is None
        assert asked["port"] in ports
    security = container["securityContext"]
    assert security["capabilities"] == {"drop": ["ALL"]}
    assert security["allowPrivilegeEscalation"] is False
    assert pod["securityContext"]["runAsNonRoot"]
    assert f"USER {pod['securityContext']['runAsUser']}:" in (DEPLOY / "Containerfile").read_text()
    assert container["env"] == [{"name": "CREDENTIALS_DIRECTORY", "value": "/etc/quorumdns/secrets"}]
    assert security["readOnlyRootFilesystem"]
    labels = by_kind["StatefulSet"]["spec"]["template"]["metadata"]["labels"]
    assert by_kind["PodDisruptionBudget"]["spec"]["selector"]["matchLabels"] == labels
    majority = len(config.nodes) // 2 + 1
    assert by_kind["PodDisruptionBudget"]["spec"]["minAvailable"] == majority
    assert by_kind["StatefulSet"]["spec"]["updateStrategy"]["type"] == "RollingUpdate"


def test_pods_have_the_host_names_of_the_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    by_name = {(each["kind"], each["metadata"]["name"]): each for each in KUBERNETES}
    spec = by_name["StatefulSet", "ns"]["spec"]
    headless = by_name["Service", spec["serviceName"]]["spec"]
    assert headless["clusterIP"] == "None"
    assert headless["publishNotReadyAddresses"] is True
    assert spec["template"]["metadata"]["labels"] == headless["selector"]
    assert spec["podManagementPolicy"] == "Parallel"
    for number in range(spec["replicas"]):
        pod = f"ns-{number}"
        monkeypatch.setattr("socket.gethostname", lambda pod=pod: pod)
        config = load(DEPLOY / "kubernetes/cluster.toml", {}, None)
        assert config.node.raft == f"{pod}.{spec['serviceName']}:7300"
        assert spec["replicas"] == len(config.nodes)
        assert list(by_name["Service", f"dns-{number}"]["spec"]["selector"].values()) == [pod]


def test_comments_name_existing_files_and_commands() -> None:
    texts = "".join(path.read_text() for path in DEPLOY.rglob("*") if path.is_file())
    for name in set(re.findall(r"\b(?:deploy|docs)/[\w./-]+\w", texts)):
        assert (ROOT / name).exists(), name
    for line in re.findall(r"/usr/bin/qdns ([^\n|']+)", texts):
        words = [word for word in shlex.split(line.replace('"', "")) if not re.search(r"[/$%+)]", word)]
        assert is_command([word for word in words if word != "-c"]), line
