"""Commands that root runs on a stopped systemd service leave only files that the service can use."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(os.geteuid() != 0, reason="namespaces need root"),
]

SCRIPT = """
ip link set lo up
ip address add 192.0.2.1/32 dev lo
mount -t tmpfs -o mode=755 none /run
mount -t tmpfs -o mode=755 none /var/lib
cp -a /etc /run/etc
mount --bind /run/etc /etc
id quorumdns || useradd --system --no-log-init quorumdns
mkdir -p /run/systemd/system /run/bin /run/quorumdns
ln -s /bin/true /run/bin/systemctl
PATH=/run/bin:$PATH

expect_no_files_of_root() {
    test -z "$(find /var/lib/quorumdns /etc/quorumdns/tls /etc/quorumdns/secrets ! -user quorumdns)"
}

qdns init --name ns1 --address 192.0.2.1 --no-start
# A unit with User=root keeps that user.
RUNTIME_DIRECTORY=/run/quorumdns sh -c 'SYSTEMD_EXEC_PID=$$ exec qdns run' &
until qdns zone create example.com; do kill -0 $!; done
grep '^Uid:.0' /proc/$!/status
qdns backup create today.qdns
kill $!
wait $!
qdns node set-aside
chown -R quorumdns: /etc/quorumdns/tls
rm -r /run/quorumdns

qdns restore today.qdns &
until qdns zone show example.com; do kill -0 $!; done
until dig +short SOA example.com @192.0.2.1 | grep example.com; do kill -0 $!; done
grep 'CapPrm:.0*400$' /proc/$!/status
qdns doctor | grep 'clock of ns1 .* ok'
kill $!
wait $!
expect_no_files_of_root

for name in . checkpoint journal; do
    chown root: /var/lib/quorumdns/ns1/$name
    qdns run 2>&1 | grep -o 'chown -R quorumdns: /var/lib/quorumdns/ns1' >repair
    sh repair
done
qdns run &
until qdns zone create example.org; do kill -0 $!; done
# Other users may enter neither root's home nor the package's folder.
chown root:quorumdns /etc/quorumdns
chmod 750 /etc/quorumdns .
runuser -u quorumdns qdns config check
runuser -u nobody qdns status 2>&1 | grep 'use sudo'
QDNS_TOKEN=secret runuser -u nobody -- qdns status --api https://192.0.2.1:7380 2>&1 | grep 'unknown CA'
kill $!
wait $!
expect_no_files_of_root

qdns node force-new-cluster --yes | grep 'systemctl start quorumdns'
expect_no_files_of_root
qdns node set-aside
expect_no_files_of_root
"""


def test_recovery_as_root(tmp_path: Path) -> None:
    namespaces = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    environ = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin", "HOME": str(tmp_path)}
    subprocess.run([*namespaces, "bash", "-exc", SCRIPT], cwd=tmp_path, env=environ, check=True, timeout=300)
