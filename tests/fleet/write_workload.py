"""Write workload: writes in a loop through any manager, and stores what was acknowledged."""

import asyncio
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Self

from msgspec.structs import replace

from swarmlab.api import Annotations, Config, ConfigSpec, Filters, NameConflict, OutOfSequence, SwarmlabError
from swarmlab.edges.grpc.client import Client

#: Seconds until a write without a response is repeated on another manager.
WRITE_SECONDS = 4.0
#: Seconds between two pairs of writes of one writer. A higher rate only costs processor time: a fault must hit a
#: pending write, for which `until_acknowledged` waits.
PAUSE_SECONDS = 0.3


class WriteWorkload:
    """Several writers, each with one pending write, which is repeated until it is acknowledged.

    Each creates configs whose names begin with `mark`. Names that differ only in case are equal. After each, it
    increases the label `last` of its first config. A repeated write that was already done counts as acknowledged.

    An async context: it writes until its exit.
    """

    def __init__(self, sockets: Sequence[Path], mark: str, writers: int = 3, size: int = 1) -> None:
        self._sockets = sockets
        #: Size of a config in bytes.
        self._size = size
        self._mark = mark
        self._number = writers
        self._stopping = False
        #: Number of writes without a response.
        self._pending = 0
        self._tasks: list[asyncio.Task[None]] = []
        #: Acknowledged names.
        self.created: set[str] = set()
        #: {name of a writer's first config: last acknowledged number}
        self.counted: dict[str, int] = {}
        #: Time of the last acknowledgement, and their number.
        self.last_at = 0.0
        self.acknowledged = 0
        #: Longest time in seconds without an acknowledgement.
        self.longest_pause = 0.0
        #: Attempts that failed, or whose result is unknown.
        self.failed = 0

    async def __aenter__(self) -> Self:
        self._tasks = [asyncio.create_task(self._write(number)) for number in range(self._number)]
        return self

    async def __aexit__(self, *failure: object) -> None:
        self._stopping = True
        await asyncio.gather(*self._tasks)

    async def until_acknowledged(self, more: int = 1) -> float:
        """Wait for that many further acknowledgements, and then for a pending write.

        Return the time of the last acknowledgement.
        """
        wanted = self.acknowledged + more
        while self.acknowledged < wanted or not self._pending:
            for task in self._tasks:
                if task.done():
                    task.result()
            await asyncio.sleep(0.01)
        return self.last_at

    async def lost(self, client: Client) -> list[str]:
        """Return acknowledged writes that are missing. The writers may still run."""
        created, counted = set(self.created), dict(self.counted)
        there = {config.spec.annotations.name: config for config in await client.list_configs()}
        lost = sorted(created - there.keys())
        for name, number in sorted(counted.items()):
            found = _count(there[name]) if name in there else -1
            if found < number:
                lost.append(f"{name} counts {found}, acknowledged: {number}")
        return lost

    async def _write(self, writer: int) -> None:
        place = writer
        first = f"{self._mark}-{writer}-0"
        first_id = ""
        number = 0
        while not self._stopping:
            try:
                async with Client(self._sockets[place % len(self._sockets)], WRITE_SECONDS) as client:
                    while not self._stopping:
                        await self._create(client, f"{self._mark}-{writer}-{number}")
                        number += 1
                        if not first_id:
                            [config] = await client.list_configs(Filters(names=(first,)))
                            first_id = config.id
                        await self._count_up(client, first, first_id)
                        await asyncio.sleep(PAUSE_SECONDS)
            except SwarmlabError:
                self.failed += 1
                place += 1
                await asyncio.sleep(PAUSE_SECONDS)

    async def _create(self, client: Client, name: str) -> None:
        self._pending += 1
        try:
            await client.create_config(ConfigSpec(annotations=Annotations(name=name), data=bytes(self._size)))
        except NameConflict:
            # An earlier attempt has succeeded.
            if name in self.created:
                raise AssertionError(f"{name} was made twice") from None
        finally:
            self._pending -= 1
        self.created.add(name)
        self._heard()

    async def _count_up(self, client: Client, name: str, config_id: str) -> None:
        config = await client.get_config(config_id)
        number = _count(config) + 1
        labels = {"last": str(number)}
        spec = replace(config.spec, annotations=replace(config.spec.annotations, labels=labels))
        self._pending += 1
        try:
            await client.update_config(config.id, config.meta.version.index, spec)
        except OutOfSequence:
            return  # an earlier attempt has succeeded
        finally:
            self._pending -= 1
        self.counted[name] = number
        self._heard()

    def _heard(self) -> None:
        now = time.monotonic()
        if self.acknowledged:
            self.longest_pause = max(self.longest_pause, now - self.last_at)
        self.acknowledged += 1
        self.last_at = now


def _count(config: Config) -> int:
    return int(config.spec.annotations.labels.get("last", "0"))
