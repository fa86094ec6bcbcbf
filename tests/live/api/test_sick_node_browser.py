"""What a phone shows on a real node with a cut link, with a full disk, and without a quorum."""

import secrets
from pathlib import Path
from typing import Any

import pytest

from tests.live.faults import dropped
from tests.live.loaded_cluster import LoadedCluster, loaded_cluster
from tests.support.browser import BROWSER_MARKS, page_of, sync_api
from tests.support.netns import Lab, namespace_problem
from tests.support.nodes import API_PORT, API_TOKEN, ENDPOINT
from tests.support.wait import wait_until

pytestmark = [
    *BROWSER_MARKS,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]
SERVICE = "/services/www.example.org"
PATIENCE_S = 60


def expect_banner_and_refusal(page: Any, node: int, banner_text: str, refusal_text: str) -> None:
    origin = f"http://{Lab.address(node)}:{API_PORT}"
    page.goto("about:blank")  # an open page would reload itself when it loses its session
    page.context.clear_cookies()
    page.goto(origin + SERVICE)
    page.get_by_label("Token").fill(API_TOKEN)
    page.get_by_role("button", name="Log in").tap()
    banner = page.locator("#freshness .message")
    sync_api.expect(banner).to_contain_text(banner_text, timeout=1000 * PATIENCE_S)
    assert banner.get_by_role("link").all_inner_texts() == [
        f"Open ns{other}" for other in (1, 2, 3) if other != node
    ]

    page.get_by_role("button", name=f"Drain {ENDPOINT}").tap()
    error = page.locator("[data-error]")
    assert refusal_text in error.inner_text()
    sync_api.expect(error).to_be_in_viewport(ratio=0.9, timeout=1000 * PATIENCE_S)


def cut_link(cluster: LoadedCluster, page: Any) -> bool:
    """Return False if an election on a busy machine has given the node a leader again."""
    leader, (behind, other) = cluster.leader_and_others()

    def has_new_leader() -> bool:
        return cluster.nodes.find_leader({behind, other}) is not None

    def is_behind() -> bool:
        return (cluster.nodes.status(behind) or {}).get("state") == "behind"

    with dropped(cluster, (leader, behind), (behind, leader)):
        wait_until(lambda: is_behind() or has_new_leader(), "it is behind", PATIENCE_S, every_s=0.25)
        reason = f"ns{behind} is behind, but the cluster works without it. It cannot reach the leader."
        try:
            assert not has_new_leader()
            expect_banner_and_refusal(page, behind, reason, reason)
        except AssertionError, sync_api.TimeoutError:
            if has_new_leader():
                return False
            raise
    return True


def fill_disk(cluster: LoadedCluster, node: int, writer: int) -> None:
    cluster.disks.fill(cluster.nodes.folder / "data" / f"ns{node}")

    def has_halted() -> bool:
        # The last page of the journal still has room for some entries.
        record = {"rdatas": [f'"{secrets.token_hex(120)}"' for _ in range(8)]}
        cluster.nodes.api("PUT", writer, "/v1/zones/example.org/rrsets/filler.example.org/TXT", json=record)
        return (cluster.nodes.status(node) or {}).get("state") == "halted"

    wait_until(has_halted, "it halts", PATIENCE_S, every_s=0.25)


def test_banner_and_refused_drain(tmp_path: Path) -> None:
    phone = {"viewport": {"width": 390, "height": 600}, "has_touch": True}
    with loaded_cluster(tmp_path) as cluster, page_of(Lab.address(1), [], **phone) as page:
        assert any(cut_link(cluster, page) for _ in range(3))
        cluster.nodes.wait_ready()

        leader, (full, other) = cluster.leader_and_others()
        fill_disk(cluster, full, leader)
        reason = f"ns{full} is behind, but the cluster works without it. It has halted."
        expect_banner_and_refusal(page, full, reason, "No space left on device")

        cluster.nodes.kill(leader)
        wait_until(lambda: (cluster.nodes.status(other) or {}).get("quorum") is False, "no quorum", PATIENCE_S)
        expect_banner_and_refusal(page, other, f"ns{other} has no quorum", "Not changed")
