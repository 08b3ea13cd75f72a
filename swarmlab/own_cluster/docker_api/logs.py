"""Log lines of services and tasks, as streams in the format of a Docker Engine."""

import re
from collections.abc import AsyncGenerator
from contextlib import aclosing

from aiohttp import web

from swarmlab import api
from swarmlab.edges.grpc.client import Client
from swarmlab.formats.docker_json.logs import ERROR_STREAM, format_line, frame
from swarmlab.own_cluster.docker_api.answers import DockerError
from swarmlab.own_cluster.docker_api.queries import find_named, is_set
from swarmlab.own_cluster.docker_api.requests import DockerRequest

_TIME = re.compile(r"(\d{1,12})(?:\.(\d{1,9}))?")


async def service_logs(client: Client, docker: DockerRequest) -> web.StreamResponse:
    """Answer with the lines of a service."""
    options = _options(docker)
    service = await find_named(client, api.Service, docker)
    lines = client.subscribe_logs(api.LogSelector(service_ids=(service.id,)), options)
    return await _send(docker, lines, service.spec.task)


async def task_logs(client: Client, docker: DockerRequest) -> web.StreamResponse:
    """Answer with the lines of a task."""
    options = _options(docker)
    task = await find_named(client, api.Task, docker)
    lines = client.subscribe_logs(api.LogSelector(task_ids=(task.id,)), options)
    return await _send(docker, lines, task.spec)


def parse_time(name: str, text: str) -> api.Instant | None:
    """Return the instant of `SECONDS[.NANOSECONDS]`; None for an empty text and 0. Raises DockerError."""
    match = _TIME.fullmatch(text or "0")
    if match is None:
        raise DockerError(400, f"{name}: {text!r}, wanted: seconds since 1970, such as 1795403496.5")
    instant = int(match[1]) * api.SECOND + int((match[2] or "").ljust(9, "0"))
    return api.Instant(instant) if instant else None


def _options(docker: DockerRequest) -> api.LogSubscriptionOptions:
    streams = {"stdout": api.LogStream.LOG_STREAM_STDOUT, "stderr": api.LogStream.LOG_STREAM_STDERR}
    wanted = tuple(stream for name, stream in streams.items() if is_set(docker, name))
    if not wanted:
        raise DockerError(500, "Bad parameters: you must choose at least one stream")
    tail = docker.query.get("tail") or "all"
    if tail != "all" and not (tail.isascii() and tail.isdecimal()):
        raise DockerError(500, f'tail: {tail!r}: tail value must be a positive integer or "all"')
    return api.LogSubscriptionOptions(
        streams=wanted,
        follow=is_set(docker, "follow"),
        tail=0 if tail == "all" else api.last_lines(int(tail)),
        since=parse_time("since", docker.query.get("since", "")),
    )


async def _send(docker: DockerRequest, lines: AsyncGenerator[api.LogMessage], spec: api.TaskSpec) -> web.StreamResponse:
    """Send the lines as they come. A slow client slows down only its own stream."""
    is_raw = spec.container is not None and spec.container.tty
    timestamps, details = is_set(docker, "timestamps"), is_set(docker, "details")
    kind = "raw" if is_raw else "multiplexed"
    response = web.StreamResponse(headers={"Content-Type": f"application/vnd.docker.{kind}-stream"})
    await response.prepare(docker.http)  # Clients wait for the headers.
    try:
        async with aclosing(lines):
            async for message in lines:
                line = format_line(message, timestamps=timestamps, details=details)
                await response.write(line if is_raw else frame(int(message.stream), line))
    except api.SwarmlabError as error:
        line = f"Error grabbing logs: {error}\n".encode()
        await response.write(line if is_raw else frame(ERROR_STREAM, line))
    await response.write_eof()
    return response
