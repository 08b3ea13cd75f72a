"""`service logs`: the output of tasks, each line with the name of its task."""

import argparse
import re
import sys
import time
from collections.abc import Sequence
from contextlib import aclosing, suppress

from swarmlab import api
from swarmlab.cli.connection.client import Client, connect, find_tasks
from swarmlab.cli.output.formats import format_instant
from swarmlab.cli.output.table import uses_color
from swarmlab.formats.docker_json import parse_time
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import count
from swarmlab.formats.notation.terminal import printable
from swarmlab.framework.process.standard_streams import STDERR, STDOUT, has_write_error

#: Colours of tasks on a terminal, as ANSI codes.
_COLOURS = (36, 33, 32, 35, 34, 31, 96, 93, 92, 95, 94, 91)
#: Executors cut longer lines into pieces of this size. Only the last piece is shorter or has the newline.
_PIECE_BYTES = 16 * 1024


async def logs(options: argparse.Namespace) -> None:
    """Print the lines of a service, a task or a slot."""
    wanted = api.LogSubscriptionOptions(
        follow=bool(options.follow), tail=_tail(options.tail), since=parse_since("--since", options.since)
    )
    async with connect(options) as client:
        selector = await _selector(client, options.source)
        printer = _Printer(client, options)
        try:
            async with aclosing(client.subscribe_logs(selector, wanted)) as messages:
                async for message in messages:
                    await printer.add(message)
                    # Without --follow, standard output may be a file that must become complete.
                    if has_write_error(STDOUT) or (has_write_error(STDERR) and wanted.follow):
                        break
        finally:
            await printer.finish()


def _tail(text: str | None) -> int:
    if text in (None, "all"):
        return 0
    try:
        return api.last_lines(count(text or ""))
    except ValueError:
        raise UsageError(f"--tail: {text!r}, wanted: a whole number >= 0, or all") from None


def parse_since(flag: str, text: str | None) -> api.Instant | None:
    """Parse an instant: RFC 3339, seconds since 1970, or a duration before now. None gives None."""
    if text is None:
        return None
    for zone in ("", "Z"):  # A time without a zone is in UTC.
        with suppress(ValueError):
            return parse_time(text + zone)
    if re.fullmatch(r"\d{9,}(\.\d{1,9})?", text):
        seconds, _, rest = text.partition(".")
        return api.Instant(int(seconds) * 1_000_000_000 + int((rest or "0").ljust(9, "0")))
    try:
        return api.Instant(time.time_ns() - api.parse_duration(text))
    except api.InvalidSpec:
        wanted = "a duration such as 10m, or a time such as 2026-01-31T12:00:00Z"
        raise UsageError(f"{flag}: {text!r}, wanted: {wanted}") from None


async def _selector(client: Client, word: str) -> api.LogSelector:
    """Return the selector for the service or the tasks that `word` names."""
    services = await client.list_services()
    named = [one for one in services if word.lower() == api.name_of(one).lower() or word == one.id]
    if named:
        return api.LogSelector(service_ids=(named[0].id,))
    return api.LogSelector(task_ids=tuple(task.id for task in await find_tasks(client, word)))


class _Printer:
    """Prints log lines with the names of their tasks and nodes."""

    def __init__(self, client: Client, options: argparse.Namespace) -> None:
        self._client = client
        self._options = options
        self._tasks: dict[str, api.Task] = {}
        self._nodes: dict[str, api.Node] = {}
        self._colours: dict[str, int] = {}
        #: {(task, stream): pieces of its incomplete line}
        self._pieces: dict[tuple[str, api.LogStream], list[api.LogMessage]] = {}

    async def add(self, message: api.LogMessage) -> None:
        """Print the line that ends with `message`. A piece of a longer line waits for the others."""
        source = (message.context.task_id, message.stream)
        self._pieces.setdefault(source, []).append(message)
        if len(message.data) < _PIECE_BYTES or message.data.endswith(b"\n"):
            await self._show(self._pieces.pop(source))

    async def finish(self) -> None:
        """Print the incomplete lines."""
        while self._pieces:
            await self._show(self._pieces.pop(next(iter(self._pieces))))

    async def _show(self, pieces: Sequence[api.LogMessage]) -> None:
        message = pieces[0]
        text = b"".join(piece.data for piece in pieces).decode(errors="replace")
        text = text if text.endswith("\n") else f"{text}\n"
        if self._options.timestamps and message.timestamp is not None:
            text = f"{format_instant(message.timestamp)} {text}"
        if not self._options.raw:
            text = f"{await self._origin(message)}    | {text}"
        stream = sys.stderr if message.stream is api.LogStream.LOG_STREAM_STDERR else sys.stdout
        stream.write(text)
        stream.flush()

    async def _origin(self, message: api.LogMessage) -> str:
        """Return `SERVICE.SLOT.TASK@NODE`, on a terminal with a colour for each task."""
        context = message.context
        if context.task_id not in self._tasks:
            self._tasks.update({task.id: task for task in await self._client.list_tasks()})
            self._nodes.update({node.id: node for node in await self._client.list_nodes()})
        task, node = self._tasks.get(context.task_id), self._nodes.get(context.node_id)
        name = f"{task.service_annotations.name}.{task.slot or task.node_id}" if task is not None else ""
        shown = context.task_id if self._options.no_trunc else context.task_id[:12]
        if not self._options.no_task_ids:
            name = f"{name}.{shown}" if name else shown
        name = printable(f"{name}@{api.name_of(node) if node is not None else context.node_id}")
        if not uses_color():
            return name
        colour = self._colours.setdefault(context.task_id, _COLOURS[len(self._colours) % len(_COLOURS)])
        return f"\033[{colour}m{name}\033[0m"
