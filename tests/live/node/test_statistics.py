"""Statistics of a real node, for queries of a known distribution from ``dnsperf``."""

import random
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import requests

from tests.support.process import Process
from tests.support.repository import ROOT
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(not shutil.which("dnsperf"), reason="dnsperf is missing"),
]

CONFIG = """
[dns]
listen = "127.0.0.1:{port}"
rate_limit = false
udp_workers = 1
[[zones]]
name = "example.net"
nameservers = ["ns1.example.org"]
records = '''
*.w A 192.0.2.1
'''
"""
FREQUENT = {f"top{rank}.w.example.net": 1_500 - 100 * rank for rank in range(10)}


def test_top_names_are_right_and_survive_a_restart(tmp_path: Path) -> None:
    names = [f"rare{number}.example.net" for number in range(4_500)]
    for name, count in FREQUENT.items():
        names += [name] * count
    random.Random(1).shuffle(names)
    (tmp_path / "queries").write_text("".join(f"{name} A\n" for name in names))

    node = Process(tmp_path, CONFIG)
    url = f"http://127.0.0.1:{node.api}"

    def read() -> Any:
        return requests.get(f"{url}/v1/stats?zone=example.net&limit=10", timeout=30).json()

    def qdns(words: str) -> "subprocess.CompletedProcess[str]":
        command = [sys.executable, "-m", "node", *words.split(), "--api", url]
        return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    def count_nxdomain() -> int:
        return int(requests.get(f"{url}/v1/stats?by=node&rcode=NXDOMAIN", timeout=30).json()["queries"])

    with node:
        words = f"dnsperf -s 127.0.0.1 -p {node.port} -d queries -n 1 -Q 5000 -q 20 -t 30".split()
        output = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
        assert re.search(r"Queries lost:\s+0 ", output)
        wait_until(lambda: count_nxdomain() >= 4_500, "all queries are counted")
        assert {row["key"] for row in read()["items"]} == set(FREQUENT)
    with node:
        assert count_nxdomain() == 4_500
        assert set(qdns("stats --by name --since 7d --limit 10 -o name").stdout.split()) == set(FREQUENT)
        assert re.search(r"127\.0\.0\.0/24 +[\d,]+ ", qdns("stats --by client").stdout)
