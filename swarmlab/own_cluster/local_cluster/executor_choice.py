"""Resolves the executor "auto" of a local cluster, once for all its nodes.

Users expect containers, so without a usable Engine their commands must not run on the host instead: the tasks are
simulated. A node of a real cluster has no such way out, since it would only pretend to run its tasks.
"""

import asyncio
import os
from pathlib import Path
from typing import NamedTuple

from swarmlab import api
from swarmlab.api.quantities import natural_sort_key
from swarmlab.edges.disk import make_directory
from swarmlab.edges.stacked_context import CleanupStack
from swarmlab.own_cluster.daemon.executors import PROCESSES, find_last_executor, offer_processes, set_mark

#: File in the state directory of a cluster whose last run was simulated. Earlier versions start no processes there.
_SIMULATED = "simulated"
#: Time for all answers of the Engine.
_ENGINE_SECONDS = 30.0


class ExecutorChoice(NamedTuple):
    """The executor of all nodes of a local cluster."""

    name: str
    #: Why the tasks are simulated although nobody asked for it, with the remedies.
    why_simulated: str = ""


async def resolve_executor(name: str, state_dir: Path) -> ExecutorChoice:
    """Return the executor `name`. "auto" keeps the containers or processes of the last run in `state_dir`.

    Otherwise it is docker, or sim without a usable Engine.

    Raises:
        ExecutorError: There is no usable Engine, and the last run may have had containers.
        StateError: `state_dir` is not writable.
    """
    if name != "auto":
        return ExecutorChoice(name)
    make_directory(state_dir)
    last = _find_last_executor(state_dir)
    if last in ("docker", "process"):
        return ExecutorChoice(last)
    from swarmlab.edges.docker import EngineAbsentError  # A slow import.

    try:
        await _try_engine()
    except EngineAbsentError:
        cause, remedy = "no Docker Engine answers", "Start one"
    except api.SwarmlabError as error:
        cause, remedy = f"the Docker Engine cannot be used: {error}", "Correct this"
    else:
        return ExecutorChoice("docker")
    why = f"{cause}. {remedy} and restart swarmlab{offer_processes()}"
    if not last and _has_cluster(state_dir):
        raise api.ExecutorError(f"the tasks in {state_dir} may be containers, but {why}; --executor sim simulates them")
    return ExecutorChoice("sim", why)


def record_executor(name: str, state_dir: Path) -> None:
    """Store whether this run is simulated. Raises `StateError`."""
    set_mark(state_dir, _SIMULATED, exists=name == "sim")


def _find_last_executor(state_dir: Path) -> str:
    """Return the executor of the cluster's last run; empty if the directory does not show it."""
    # The first nodes are part of each run. Later ones may be left from a run with more --workers.
    nodes = sorted(state_dir.glob("nodes/*"), key=lambda node: natural_sort_key(node.name))
    last = next(filter(None, map(find_last_executor, nodes)), "")
    if last != "docker" and os.path.lexists(state_dir / _SIMULATED):
        return "sim"
    if not last and any(state_dir.glob(f"workers/*/{PROCESSES}")):  # See `earlier_state`.
        return "process"
    return last


def _has_cluster(state_dir: Path) -> bool:
    return any(state_dir.glob("nodes/*/node.json")) or os.path.lexists(state_dir / "manager")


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
