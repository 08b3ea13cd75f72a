"""Holders of pauses with real managers."""

import asyncio

import pytest

HOLDERS = {f"job-{number}" for number in range(20)}


@pytest.mark.long
async def test_simultaneous_holders_survive_an_election(fleet):
    async with fleet.client() as client:
        await asyncio.gather(*map(client.hold_pause, HOLDERS))
    (await fleet.leader()).kill()
    async with fleet.client((await fleet.leader()).name) as client:
        assert set((await fleet.until(client.rebalance_status, "the new leader answers")).holders) == HOLDERS
        await asyncio.gather(*map(client.release_pause, HOLDERS))
        assert (await client.rebalance_status()).paused == ""
