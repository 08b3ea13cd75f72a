"""Decides whether a local cluster with the executor "auto" simulates its tasks, once for all its nodes.

Beside an Engine, users expect containers, so their commands must not run on the host instead. A node of a real cluster
has no such way out: it would only pretend to run its tasks.
"""

import asyncio
import os
from pathlib import Path

from swarmlab import api
from swarmlab.edges.disk import make_directory
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.framework.process.system_calls import has_pidfd
from swarmlab.own_cluster.daemon.executors import CONTAINERS, NO_PROCESSES, set_mark

#: File in the state directory of a cluster that has begun beside an unusable Engine.
_SIMULATED = "simulated"
#: Time for all answers of the Engine.
_ENGINE_SECONDS = 30.0


async def decide_simulation(executor: str, state_dir: Path) -> str:
    """Return why the tasks are simulated although nobody asked for it, with the remedy; empty if they are not.

    A cluster that has had real tasks is left to `choose_executor`. Raises `StateError` if `state_dir` is not writable.
    """
    was_simulated = _was_simulated(state_dir)
    if executor == "process" and was_simulated:
        set_mark(state_dir, _SIMULATED, exists=False)
    if executor != "auto" or _has_had_real_tasks(state_dir):
        return ""
    from swarmlab.edges.docker import EngineAbsentError  # A slow import.

    try:
        await _try_engine()
    except api.SwarmlabError as error:
        if isinstance(error, EngineAbsentError) and not was_simulated:
            return (
                "" if has_pidfd() else f"no Docker Engine answers, and {NO_PROCESSES}. Start one, and restart swarmlab"
            )
        set_mark(state_dir, _SIMULATED, exists=True)
        other = ", or use --executor process" if has_pidfd() else ""
        return f"the Docker Engine cannot be used: {error}. Correct this and restart swarmlab{other}"
    return ""


def _has_had_real_tasks(state_dir: Path) -> bool:
    """Return whether an earlier run had containers, or may have had processes."""
    make_directory(state_dir)
    if any(state_dir.glob(f"nodes/*/{CONTAINERS}")):
        return True
    has_run = any(state_dir.glob("nodes/*/node.json")) or os.path.lexists(state_dir / "manager")
    return has_run and has_pidfd() and not _was_simulated(state_dir)


def _was_simulated(state_dir: Path) -> bool:
    return os.path.lexists(state_dir / _SIMULATED)


async def _try_engine() -> None:
    """Make the requests with which a worker begins: a proxy may allow only some. Raises `SwarmlabError`."""
    from swarmlab.edges.docker import Engine, check_engine, engine_url

    try:
        async with asyncio.timeout(_ENGINE_SECONDS), CleanupStack() as stack:
            engine = Engine(await check_engine())
            stack.push_async_callback(engine.close)
            await engine.info()
            await engine.request("GET", "/containers/json", {"limit": "1"})
    except TimeoutError as error:
        raise api.ExecutorError(f"{engine_url()} does not answer within {_ENGINE_SECONDS:g} s") from error
