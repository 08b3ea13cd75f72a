"""Write load: clients that create and change configs, of the size of a small one."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any, Self

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.studies.bench.latency import latencies

#: Share of the time for the warm-up, which is not counted.
_WARM_UP = 0.1
#: Timeout of a write.
CALL_SECONDS = 5.0
#: First and longest pause before a writer tries another manager; the pause doubles each time. Without it, the
#: clients would take CPU time from the managers.
FIRST_PAUSE_SECONDS, LONGEST_PAUSE_SECONDS = 0.05, 0.4

#: Changes the config of one client. Its argument is the number of the change.
Writer = Callable[[int], Awaitable[object]]


def config_spec(name: str, count: int = 0) -> api.ConfigSpec:
    """Return the spec of a config after `count` changes."""
    return api.ConfigSpec(annotations=api.Annotations(name, {"count": str(count)}), data=b"x" * 64)


async def measure_writers(writers: Iterable[Writer], seconds: float) -> Mapping[str, float]:
    """Let each client write again as soon as its last write is done.

    Returns:
        Writes per second and their latencies, and the CPU time of this process. Only writes that begin and end within
        `seconds`, after the warm-up, are counted.
    """
    durations: list[float] = []
    start = time.monotonic() + _WARM_UP * seconds
    end = start + seconds

    async def run(write: Writer) -> None:
        count = 0
        while (begun := time.monotonic()) < end:
            count += 1
            await write(count)
            done = time.monotonic()
            if start <= begun and done <= end:
                durations.append(done - begun)

    async with asyncio.TaskGroup() as group:
        for write in writers:
            group.create_task(run(write))
        await asyncio.sleep(start - time.monotonic())
        busy = time.process_time()
        await asyncio.sleep(end - time.monotonic())
        busy = time.process_time() - busy
    return {"per_second": len(durations) / seconds, "cpu_seconds": busy, **latencies(durations)}


async def measure_control_calls(socket: Path, clients: int, seconds: float) -> Mapping[str, float]:
    """Measure clients of the Control API."""

    async def create_writer(client: Client, name: str) -> Writer:
        config = await client.create_config(config_spec(name))

        async def write(count: int) -> None:
            nonlocal config
            config = await client.update_config(config.id, config.meta.version.index, config_spec(name, count))

        return write

    async with CleanupStack() as stack:
        connected = [await stack.enter_async_context(Client(socket)) for _ in range(clients)]
        writers = [await create_writer(client, f"control-{number}") for number, client in enumerate(connected)]
        return await measure_writers(writers, seconds)


class WriteLoad:
    """Clients that each create one config after the other, at any available manager.

    A failed write is repeated at another manager until it is acknowledged. If the first attempt did succeed, the name
    is already in use, which also counts as an acknowledgement.

    An async context in which the clients write.
    """

    def __init__(self, sockets: Sequence[Path], clients: int, prefix: str) -> None:
        self._sockets = sockets
        self._clients = clients
        self._prefix = prefix
        self._stopped = False
        self._on_acknowledged = asyncio.Event()
        self._group = asyncio.TaskGroup()
        #: {name: time of its acknowledgement by the monotonic clock}, in that order.
        self.acknowledged: dict[str, float] = {}
        #: Number of failed calls.
        self.failures = 0

    async def __aenter__(self) -> Self:
        await self._group.__aenter__()
        for number in range(self._clients):
            self._group.create_task(self._write(number))
        return self

    async def __aexit__(self, *failure: Any) -> None:
        self._stopped = True
        await self._group.__aexit__(*failure)

    async def wait_acknowledged(self) -> None:
        """Wait for the next acknowledgement."""
        self._on_acknowledged.clear()
        await self._on_acknowledged.wait()

    def longest_gap(self) -> float:
        """Return the longest time between two acknowledgements, in seconds."""
        return max((after - before for before, after in pairwise(self.acknowledged.values())), default=0.0)

    async def _write(self, number: int) -> None:
        place = number
        count = 0
        pause = FIRST_PAUSE_SECONDS
        while not self._stopped:
            place += 1
            try:
                async with Client(self._sockets[place % len(self._sockets)], CALL_SECONDS) as client:
                    while not self._stopped:
                        name = f"{self._prefix}-{number}-{count}"
                        # No other writer uses this name: if it exists, an earlier attempt has succeeded.
                        with suppress(api.NameConflict):
                            await client.create_config(config_spec(name))
                        self.acknowledged[name] = time.monotonic()
                        self._on_acknowledged.set()
                        count += 1
                        pause = FIRST_PAUSE_SECONDS
            except api.SwarmlabError:
                self.failures += 1
                await asyncio.sleep(pause)
                pause = min(2 * pause, LONGEST_PAUSE_SECONDS)
