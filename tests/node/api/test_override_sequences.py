"""No order of commands ends a drain or a "force down" that was not asked to end, or keeps one for ever."""

import random

import pytest

from node.state.model.command_types import ApplySchedule
from tests.support.api.fake_cluster import WWW, Api

PATH = "/v1/services/www.example.org"
ADDRESSES = ("192.0.2.10", "192.0.2.11", "2001:db8::12")
TIMER_S = 60


class Model:
    """The overrides as the manual describes them."""

    def __init__(self) -> None:
        self.is_timed: dict[tuple[str, str], bool] = {}
        """By address and kind."""
        self.met_drain: set[str] = set()

    def having(self, kind: str) -> set[str]:
        return {address for address in ADDRESSES if (address, kind) in self.is_timed}

    def end(self, addresses: set[str], *kinds: str) -> None:
        for address in addresses:
            for kind in kinds:
                self.is_timed.pop((address, kind), None)

    def add(self, addresses: set[str], kind: str, is_timed: bool) -> None:
        self.end(addresses, *(("drain", "down") if kind == "up" else ("up",)))
        self.is_timed |= {(address, kind): is_timed for address in addresses}

    def would_cut(self, address: str, kind: str, is_timed: bool) -> bool:
        """Return whether a selector skips the address."""
        replaced = ("drain", "down") if kind == "up" else ("up",)
        is_shortened = is_timed and self.is_timed.get((address, kind)) is False
        return is_shortened or any(address in self.having(other) for other in replaced)

    def release(self, addresses: set[str]) -> None:
        if addresses & (self.having("drain") | self.met_drain):
            self.met_drain |= addresses
            self.end(addresses, "drain", "up")
        else:
            self.end(addresses, "up", "down")

    def settle(self) -> None:
        self.met_drain = (self.met_drain | self.having("drain")) & self.having("down")


def play_command(api: Api, model: Model, rng: random.Random) -> None:
    address = rng.choice(ADDRESSES)
    pattern, named = rng.choice([(address, {address}), (address, {address}), ("*", set(ADDRESSES))])
    is_timed = rng.random() < 0.5
    timer = {"for_s": TIMER_S} if is_timed else {}
    query = "?allow_empty=true"
    body = {"endpoints": [f"www.example.org/{pattern}"]}
    match rng.choice(["drain", "force-up", "force-down", "release", "force-auto", "failover", "auto", "timer"]):
        case "drain" | "force-up" | "force-down" as action:
            api.call("POST", f"/v1/overrides{query}", json=body | timer | {"action": action}).raise_for_status()
            kind = action.removeprefix("force-")
            skipped = {key for key in named if pattern == "*" and model.would_cut(key, kind, is_timed)}
            model.add(named - skipped, kind, is_timed)
        case "release":
            api.call("POST", f"/v1/overrides{query}", json=body | {"action": "release"}).raise_for_status()
            model.release(named)
        case "force-auto":
            api.call("POST", f"/v1/overrides{query}", json=body | {"action": "force-auto"})
            model.end(named, "up", "down")
        case "failover" if pattern == "*" and named == model.having("drain"):
            assert api.put(f"{PATH}/failover{query}", json={"to": pattern} | timer).status_code == 409
        case "failover":
            api.put(f"{PATH}/failover{query}", json={"to": pattern} | timer).raise_for_status()
            model.end(named - model.having("drain") or named, "drain")
            model.end(named, "up", "down")
            model.add(set(ADDRESSES) - named, "down", is_timed)
        case "auto":
            api.call("DELETE", f"{PATH}/failover{query}").raise_for_status()
            model.end(set(ADDRESSES), "up", "down")
        case _:
            api.cluster.now_ms += TIMER_S * 1000
            api.cluster.do(ApplySchedule(api.cluster.now_ms))
            model.is_timed = {key: False for key, has_timer in model.is_timed.items() if not has_timer}
    model.settle()


@pytest.mark.parametrize("seed", range(8))
def test_overrides_follow_the_manual(api: Api, seed: int) -> None:
    rng = random.Random(seed)
    model = Model()
    for _ in range(60):
        play_command(api, model, rng)
        overrides = api.cluster.state.services[WWW].overrides
        stored = {(key, part.kind): part.until_ms > 0 for key, override in overrides for part in override.parts}
        assert stored == model.is_timed
