"""Log lines of a Docker Swarm, from the API of one manager."""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator

from swarmlab import api
from swarmlab.control_plane.agent.exec import LogOptions
from swarmlab.edges.docker import Engine
from swarmlab.edges.loop_driver import cancel_and_wait
from swarmlab.framework.store import Snapshot

#: Lines that wait for a slow reader.
_QUEUED_LINES = 1000


async def read_logs(
    engine: Engine, view: Snapshot, selector: api.LogSelector, options: api.LogSubscriptionOptions
) -> AsyncGenerator[api.SubscribeLogsMessage]:
    """Yield the selected lines of services and tasks. `view` has the tasks of nodes. Errors are `ExecutorError`s."""
    on_nodes = (task.id for node in selector.node_ids for task in view.tasks_on(node))
    sources = [("services", str(key)) for key in selector.service_ids]
    sources += [("tasks", str(key)) for key in dict.fromkeys((*selector.task_ids, *on_nodes))]
    #: None: a source has ended.
    lines: asyncio.Queue[api.LogMessage | None] = asyncio.Queue(_QUEUED_LINES)

    async def read(kind: str, name: str) -> None:
        wanted = LogOptions(
            streams=options.streams,
            follow=options.follow,
            tail=None if options.tail >= 0 else -options.tail - 1,
            since=options.since,
        )
        try:
            async with engine.read_logs(kind, name, wanted) as messages:
                async for message in messages:
                    await lines.put(message)
        finally:
            await lines.put(None)

    readers = [asyncio.create_task(read(*source), name="logs") for source in sources]
    #: Lines of each task that were left out.
    skipped = Counter[str]()
    try:
        open_sources = len(readers)
        while open_sources:
            line = await lines.get()
            if line is None:
                open_sources -= 1
            elif skipped[line.context.task_id] < options.tail:
                skipped[line.context.task_id] += 1
            else:
                yield api.SubscribeLogsMessage((line,))
        for reader in readers:
            await reader
    finally:
        await cancel_and_wait(*readers)
