"""Proposals that arrive together reach the Raft thread together."""

import asyncio
from functools import partial

import pytest

from node.cluster import proposal_batch
from node.cluster.proposal_batch import ProposalBatch


async def test_batch_ends_when_a_turn_brings_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proposal_batch, "GATHER_S_MAX", 600.0)
    batch, submitted = ProposalBatch(), list[int]()
    for first in (0, 5):
        for number in range(first, first + 5):
            batch.add(partial(submitted.append, number))
            await asyncio.sleep(0)
        assert first == len(submitted)
        await asyncio.sleep(0)
        assert list(range(first + 5)) == submitted


async def test_steady_proposals_do_not_wait_for_ever() -> None:
    batch, submitted = ProposalBatch(), asyncio.Event()
    async with asyncio.timeout(30):
        while not submitted.is_set():
            batch.add(submitted.set)
            await asyncio.sleep(0)
