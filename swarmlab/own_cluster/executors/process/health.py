"""Health checks of tasks that run as processes."""

import asyncio
from collections.abc import Callable

from msgspec.structs import replace

from swarmlab import api
from swarmlab.own_cluster.executors.container_spec import format_probe_failure
from swarmlab.own_cluster.executors.process.child_process import ChildProcess, LaunchSpec

#: The output of a probe is kept from this many bytes before its end.
_OUTPUT_BYTES = 400


class HealthCheck(api.Value, frozen=True, kw_only=True):
    """A health check, completed with docker's defaults."""

    argv: tuple[str, ...]
    interval: api.Duration
    timeout: api.Duration
    #: Consecutive failures that make the task unhealthy.
    retries: int
    start_period: api.Duration
    start_interval: api.Duration


def parse_health_check(config: api.HealthConfig | None) -> HealthCheck | None:
    """Return the check of `config`, or None without one. An unknown kind of test is a final `ExecutorError`."""
    match config.test if config is not None else ():
        case () | ("NONE",):
            return None
        case ("CMD", *words) if words:
            argv = tuple(words)
        case ("CMD-SHELL", line):
            argv = ("/bin/sh", "-c", line)
        case test:
            seen = " ".join(test)
            raise api.ExecutorError(
                f"health check {seen!r}, wanted: NONE, CMD with a program, or CMD-SHELL with a line"
            )
    assert config is not None
    return HealthCheck(
        argv=argv,
        interval=config.interval or api.Duration(30 * api.SECOND),
        timeout=config.timeout or api.Duration(30 * api.SECOND),
        retries=config.retries or 3,
        start_period=config.start_period or api.Duration(0),
        start_interval=config.start_interval or api.Duration(5 * api.SECOND),
    )


async def watch_health(check: HealthCheck, launch: LaunchSpec, healthy: Callable[[], None]) -> str:
    """Probe until the task is unhealthy, then return the reason. `healthy` is called after each success.

    As in docker, the first probe comes after one interval, and failures in the start period count only after a success.
    """
    loop = asyncio.get_running_loop()
    begin = loop.time()
    passed_once = False
    failures = 0
    while True:
        starting = not passed_once and (loop.time() - begin) * api.SECOND < check.start_period
        await asyncio.sleep((min(check.start_interval, check.interval) if starting else check.interval) / api.SECOND)
        failure = await probe(check, launch)
        if failure is None:
            passed_once = True
            failures = 0
            healthy()
            continue
        if passed_once or (loop.time() - begin) * api.SECOND >= check.start_period:
            failures += 1
        if failures >= check.retries:
            return failure


async def probe(check: HealthCheck, launch: LaunchSpec) -> str | None:
    """Run the test in the task's environment. Return None on success, else the reason of the failure."""
    printed = bytearray()

    def on_output(_: api.LogStream, data: bytes) -> None:
        printed.extend(data)
        del printed[:-_OUTPUT_BYTES]

    try:
        child = ChildProcess.start(replace(launch, argv=check.argv, program=check.argv[0]), on_output)
    except api.ExecutorError as error:
        return str(error)
    timed_out = False
    try:
        async with asyncio.timeout(check.timeout / api.SECOND):
            await asyncio.shield(child.ended)
    except TimeoutError:
        timed_out = True
    finally:
        child.kill()
        await asyncio.shield(child.ended)
        code = await child.reap()
    if timed_out:
        return f"health check took longer than {check.timeout / api.SECOND:g} s"
    if code == 0:
        return None
    return format_probe_failure(code, printed.decode(errors="replace"))
