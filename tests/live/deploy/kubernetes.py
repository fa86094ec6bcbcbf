"""A Kubernetes API server without controllers or kubelets: it validates and stores objects, but starts no pod."""

import contextlib
import dataclasses
import json
import os
import secrets
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.live.deploy.containers import run_script
from tests.live.release import run
from tests.support.deploy_files import DEPLOY
from tests.support.netns import Lab
from tests.support.repository import ROOT
from tests.support.wait import wait_until

KUBERNETES_PROGRAMS = ROOT / ".ci/kubernetes/bin"


@dataclasses.dataclass(frozen=True)
class Kubernetes:
    """The operator's shell, with a kubectl for the API server."""

    prefix: list[str]
    folder: Path
    """A copy of deploy/kubernetes, in which the commands run."""

    def run(self, script: str) -> str:
        return run_script(self.prefix, self.folder, script)

    def get(self, kind: str, name: str) -> Any:
        """Return an object as the API server has stored it."""
        return json.loads(self.run(f"kubectl -n quorumdns get {kind} {name} -o json"))


@contextlib.contextmanager
def start_api_server(folder: Path) -> Iterator[Kubernetes]:
    """Run etcd and kube-apiserver in a network of their own, with their files and logs in this folder."""
    token = secrets.token_hex(16)
    (folder / "tokens.csv").write_text(f"{token},operator,1,system:masters\n")
    run("openssl", "ecparam", "-genkey", "-name", "prime256v1", "-noout", "-out", folder / "accounts.key")
    cluster = {"server": f"https://{Lab.extra(1)}:6443", "certificate-authority": "apiserver.crt"}
    kubeconfig = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (folder / "kubeconfig").write_text(json.dumps(kubeconfig))
    api_server = [
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        f"--advertise-address={Lab.extra(1)}",
        "--cert-dir=.",
        "--token-auth-file=tokens.csv",
        "--service-cluster-ip-range=10.96.0.0/24",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--service-account-key-file=accounts.key",
        "--service-account-signing-key-file=accounts.key",
        "--disable-admission-plugins=ServiceAccount",  # no controller creates the default account
    ]
    lab = Lab(0)
    prefix = [
        "nsenter",
        f"--net=/run/netns/{lab.router}",
        "env",
        f"PATH={KUBERNETES_PROGRAMS}:{os.environ['PATH']}",
    ]
    prefix += [f"KUBECONFIG={folder}/kubeconfig", f"KUBECACHEDIR={folder}/cache"]
    with contextlib.ExitStack() as stack:
        stack.callback(lab.stop)
        lab.start()
        log = stack.enter_context((folder / "servers.log").open("wb"))
        servers = []
        for command in (["etcd"], api_server):
            server = stack.enter_context(
                subprocess.Popen([*prefix, *command], cwd=folder, stdout=log, stderr=log)
            )
            stack.callback(server.kill)
            servers.append(server)

        def is_ready() -> bool:
            assert all(server.poll() is None for server in servers), (folder / "servers.log").read_text()
            probe = subprocess.run(
                [*prefix, "kubectl", "get", "--raw=/readyz"], check=False, capture_output=True
            )
            return probe.returncode == 0

        wait_until(is_ready, "the API server is ready", 300, every_s=1)
        shutil.copytree(DEPLOY / "kubernetes", folder / "files", ignore=shutil.ignore_patterns("secrets"))
        yield Kubernetes(prefix, folder / "files")
