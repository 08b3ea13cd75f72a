"""Services of a stock swarm whose tasks stop first, and SwarmKit's own control socket."""

import asyncio
import json
from collections import defaultdict
from collections.abc import Callable
from datetime import datetime

from interop.hosts import PATIENCE_SECONDS
from interop.stock_stage import Stage, attached
from interop.stock_swarm import IMAGE, QUICK

from swarmlab import api
from swarmlab.attached.swarm import AttachedSwarm, SwarmConfig
from swarmlab.framework.store import Committed

STOP_FIRST = ("--label", "swarmlab.rebalance.order=stop-first")
#: Lets the tasks of `a` and `b` change places once.
EXCHANGE = '''
from swarmlab.plugin import Move, Moves, Strategy


class Exchange(Strategy):
    """Moves `a` to the second worker, and `b` to the first one."""

    name = "exchange"

    def rebalance(self, view, trigger):
        nodes = {node.hostname: node.id for node in view.nodes}
        wanted = {"a": nodes["worker2"], "b": nodes["worker1"]}
        moves = (
            Move(task.id, wanted[service.name], "it belongs there")
            for service in view.services.values()
            for task in view.movable_tasks(service.id, trigger)
            if service.name in wanted and task.node_id != wanted[service.name]
        )
        return Moves(moves=tuple(moves))
'''


def each_state_of_a_task_arrives(stage: Stage) -> None:
    """Docker's API alone would show a task every half second at best."""
    stage.steps.step("the states of a task, from SwarmKit's control socket")
    states: dict[api.TaskId, list[api.TaskState]] = defaultdict(list)
    ended = asyncio.Event()

    def on_commit(commit: Committed) -> None:
        for task in (change.object for change in commit.changes):
            if isinstance(task, api.Task) and task.service_annotations.name == "short":
                states[task.id].append(task.status.state)
                if task.status.state is api.TaskState.COMPLETE:
                    ended.set()

    async def follow() -> None:
        config = SwarmConfig(docker=stage.swarm.docker_host, socket=stage.swarm.manager.home / "states.sock")
        async with AttachedSwarm(config) as swarm, asyncio.timeout(PATIENCE_SECONDS):
            stage.steps.checked(swarm.swarmkit is not None, "the socket is found")
            swarm.core.store.watch(None, on_commit)
            words = ("--name", "short", *QUICK, "--restart-condition", "none", IMAGE, "sleep", "0.3")
            await asyncio.to_thread(stage.docker, "service", "create", *words)
            await ended.wait()

    asyncio.run(follow())
    [seen] = [[state.name.lower() for state in dict.fromkeys(each)] for each in states.values()]
    stage.steps.checked({"pending", "assigned", "running", "complete"} <= set(seen), ", ".join(seen))
    stage.swarm.docker("service", "rm", "short")


def old_tasks_end_before_new_ones_start(stage: Stage) -> None:
    """Root with SwarmKit's control socket gets the same moves as a user behind a proxy."""
    swarm = stage.swarm
    with stage.proxy() as proxy:
        for options, docker_host in (((), ""), (("--hostname", "db{{.Task.Slot}}"), proxy)):
            stage.steps.step(
                f"tasks that stop first, {'with names by slot, behind a proxy' if docker_host else 'as root'}"
            )
            stage.create("db", 6, *STOP_FIRST, *options)
            before = {task["Slot"]: task for task in swarm.live_tasks("db")}
            with stage.moving("db", 2, 2, 2, 2):
                stage.apply(2, docker_host)
            for new in swarm.live_tasks("db"):
                if new["ID"] != (old := before[new["Slot"]])["ID"]:
                    gap = _container_time(stage, new, "StartedAt") - _container_time(stage, old, "FinishedAt")
                    stage.steps.checked(gap > 0, f"slot {new['Slot']}: the new task started {gap:.1f} s after the end")
            swarm.docker("service", "rm", "db")


def _container_time(stage: Stage, task: dict, field: str) -> float:
    host = stage.swarm.hosts[stage.swarm.nodes()[task["NodeID"]]]
    [container] = json.loads(host.docker("inspect", task["Status"]["ContainerStatus"]["ContainerID"]))
    return datetime.fromisoformat(container["State"][field]).timestamp()


def full_nodes_exchange_tasks(stage: Stage) -> None:
    """The third node is full, too. So `a` stops first, and waits for the room of `b`, which never stops."""
    swarm = stage.swarm
    stage.steps.step("two full nodes exchange their tasks")
    memory = json.loads(swarm.docker("node", "inspect", "worker1"))[0]["Description"]["Resources"]["MemoryBytes"]
    large = ("--reserve-memory", str(int(memory * 0.6)), "--label", "swarmlab.rebalance.allow=one-replica")
    swarm.docker("node", "update", "--availability", "pause", "worker2")
    swarm.docker("node", "update", "--availability", "pause", "worker3")
    for place, (name, options) in enumerate((("a", STOP_FIRST), ("b", ()), ("c", ()))):
        swarm.docker("node", "update", "--availability", "active", swarm.workers[place])
        stage.docker("service", "create", "--name", name, *QUICK, *large, *options, IMAGE, "sleep", "1000")
        swarm.wait_spread(name, *(int(place == each) for each in range(3)))
    file = swarm.manager.home / "exchange.py"
    file.write_text(EXCHANGE)
    with (
        stage.moving("a", 1, 0, 1, 0),
        stage.moving("b", 1, 1, 0, 0),
        stage.moving("c", 0, 0, 0, 1),
        attached(swarm.manager, "exchange", "--strategy", f"{file}:Exchange") as swarmlab,
    ):
        stage.wait_plan(swarmlab, 2)
        stage.steps.shown("swarmlab rebalance apply --wait", swarmlab("rebalance", "apply", "--wait"))
    swarm.docker("service", "rm", "a", "b", "c")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (
    each_state_of_a_task_arrives,
    old_tasks_end_before_new_ones_start,
    full_nodes_exchange_tasks,
)
