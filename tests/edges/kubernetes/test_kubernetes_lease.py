"""Contenders for a Lease of a real API server. Most tests move the contenders' clock themselves."""

import asyncio
import contextlib
import subprocess
import sys

import pytest
from aiohttp import web
from fake_api_server import never
from support.waiting import until

from swarmlab.edges.kubernetes import LeaderLease, LeaseTimes, lease

#: Limits that a busy machine does not reach, and short pauses.
TIMES = LeaseTimes(duration=1200, validity=900, renewal=0.02, retry=0.02, attempt=120, release=120)


class StoppedClock:
    seconds = 0.0


@pytest.fixture
def clock(monkeypatch):
    clock = StoppedClock()
    monkeypatch.setattr(lease, "_read_clock", lambda: clock.seconds)
    return clock


@pytest.fixture
async def pair(kubernetes, connect, clock):
    return [LeaderLease(await connect(), "default", identity=name, times=TIMES) for name in "ab"]


@contextlib.asynccontextmanager
async def holding(contender):
    """Run `hold`. Yield the values of `is_held` at each call of `on_change`."""
    changes = []
    task = asyncio.create_task(contender.hold(lambda: changes.append(contender.is_held)))
    try:
        yield changes
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


async def test_one_of_several_contenders_wins(kubernetes, connect, clock):
    client = await connect()
    contenders = [LeaderLease(client, "default", identity=name, times=TIMES) for name in "abcde"]
    for _ in range(3):  # The Lease is missing, then free.
        won = await asyncio.gather(*(each.try_acquire() for each in contenders))
        assert (sum(won), {each.error for each in contenders}) == (1, {None})
        await contenders[won.index(True)].release()
    assert kubernetes.get("leases", "swarmlab")["spec"]["leaseTransitions"] == 2


@pytest.mark.parametrize("year", [2001, 2999])
async def test_a_successor_waits_by_its_own_clock_until_the_holder_has_stopped(kubernetes, pair, clock, year):
    a, b = pair
    assert await a.try_acquire()
    kubernetes.patch("leases", "swarmlab", {"spec": {"renewTime": f"{year}-01-01T00:00:00.000000Z"}})
    assert (await b.try_acquire(), b.holder, await b.read_holder()) == (False, "a", "a")
    clock.seconds = TIMES.duration - 1
    assert (a.is_held, await b.try_acquire()) == (False, False)
    clock.seconds += 1
    assert (await b.read_holder(), await b.try_acquire()) == ("", True)
    assert (await a.try_acquire(), a.holder) == (False, "b")
    await a.release()
    assert kubernetes.get("leases", "swarmlab")["spec"]["holderIdentity"] == "b"


async def test_a_renewed_lease_is_not_taken_even_if_it_is_deleted(kubernetes, pair, clock):
    a, b = pair
    for _ in range(3):
        clock.seconds += TIMES.duration
        assert (await a.try_acquire(), await b.try_acquire()) == (True, False)
    kubernetes.delete("leases", "swarmlab")
    assert (await b.try_acquire(), await a.try_acquire()) == (False, True)


async def test_hold_reports_a_gap_and_hands_over_when_it_is_cancelled(pair, clock):
    a, b = pair
    async with contextlib.AsyncExitStack() as stack:
        async with holding(a) as changes:
            await until(lambda: changes)
            waiting = await stack.enter_async_context(holding(b))
            await until(lambda: waiting)
            clock.seconds += TIMES.validity  # as if the loop had been blocked
            assert not a.is_held
            await until(lambda: len(changes) == 3)
            assert changes == [True, False, True]
        assert (a.is_held, a.error) == (False, None)
        await until(lambda: waiting[-1])
        assert b.holder == "b"


async def test_the_rights_of_the_manifest_suffice_and_missing_ones_are_named(kubernetes, connect):
    kubernetes.apply_manifest()
    reader, writer = [
        await connect(kubernetes.service_account(name, "swarmlab")) for name in ("swarmlab-reader", "swarmlab")
    ]
    a, b = LeaderLease(reader, "kube-system", identity="a"), LeaderLease(writer, "kube-system", identity="b")
    assert not await a.try_acquire()
    assert "lacks the RBAC permission to update leases.coordination.k8s.io swarmlab in namespace kube-system" in str(
        a.error
    )
    assert (await b.try_acquire(), await a.read_holder()) == (True, "b")
    elsewhere = LeaderLease(await connect(), "typo", identity="c")
    assert not await elsewhere.try_acquire()
    assert 'namespaces "typo" not found' in str(elsewhere.error)


async def test_the_loss_is_reported_although_the_server_does_not_answer(server, connect):
    server.answers = [web.Response(status=404), web.json_response({})]
    server.default = never
    times = LeaseTimes(validity=2, renewal=0.02, attempt=1000, release=0.02)
    contender = LeaderLease(await connect(server.kubeconfig()), "default", identity="a", times=times)
    async with holding(contender) as changes:
        await until(lambda: contender.error and not changes[-1])
        assert "has not answered in time" in str(contender.error)


_HOLDER = """
import asyncio
from swarmlab.edges.kubernetes import LeaderLease, connect_kubernetes

async def main():
    await LeaderLease(await connect_kubernetes(), "default", identity="killed").hold(lambda: print(flush=True))

asyncio.run(main())
"""


@pytest.mark.long
async def test_a_successor_takes_over_soon_after_a_kill(kubernetes, connect, clock):
    successor, times = LeaderLease(await connect(), "default", identity="next"), LeaseTimes()
    assert times.validity < times.duration <= 15 - 2 * times.retry
    holder = await asyncio.create_subprocess_exec(sys.executable, "-c", _HOLDER, stdout=subprocess.PIPE)
    try:
        await holder.stdout.readline()
    finally:
        holder.kill()
        await holder.communicate()
    async with holding(successor):
        await until(lambda: successor.holder == "killed")
        clock.seconds = times.duration - 1
        assert not await successor.try_acquire()
        clock.seconds = times.duration
        await until(lambda: successor.is_held)
