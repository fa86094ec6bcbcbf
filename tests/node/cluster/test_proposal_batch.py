"""Proposals that arrive together reach the Raft thread together."""

import asyncio
from functools import partial

import pytest

from node.cluster import proposal_batch
from node.cluster.proposal_batch import ProposalBatch


def test_batch_ends_when_no_more_proposals_come(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proposal_batch, "GATHER_S_MAX", 600.0)
    batch = ProposalBatch()
    submitted = list[int]()

    async def propose_one_in_each_turn(numbers: range) -> None:
        for number in numbers:
            batch.add(partial(submitted.append, number))
            await asyncio.sleep(0)
        assert numbers.start == len(submitted)
        for _ in range(proposal_batch.QUIET_TURNS):
            await asyncio.sleep(0)
        assert submitted == list(range(numbers.stop))

    asyncio.run(propose_one_in_each_turn(range(5)))
    asyncio.run(propose_one_in_each_turn(range(5, 10)))


def test_steady_proposals_do_not_wait_for_ever() -> None:
    async def propose_until_submitted() -> None:
        batch = ProposalBatch()
        submitted = asyncio.Event()
        while not submitted.is_set():
            batch.add(submitted.set)
            await asyncio.sleep(0)

    asyncio.run(asyncio.wait_for(propose_until_submitted(), 30))
