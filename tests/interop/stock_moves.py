"""swarmlab moves tasks of a stock Docker Swarm, through the API of its manager."""

import json
import multiprocessing
import time
from collections.abc import Callable
from typing import Any

from attached.swarm.mover_harness import MoverHarness
from attached.swarm.swarmkit_model import Json, OutdatedVersionError
from docker import APIClient
from docker.errors import APIError, NotFound
from interop import (
    stock_attach,
    stock_clients,
    stock_harm,
    stock_limits,
    stock_refusals,
    stock_remedies,
    stock_rules,
    stock_stopping,
)
from interop.hosts import PATIENCE_SECONDS, until
from interop.stock_stage import Stage
from interop.stock_stage import stage as stage
from interop.stock_swarm import IMAGE, QUICK

from swarmlab import api
from swarmlab.attached.swarm.spec_edits import find_label, has_remains
from swarmlab.scheduling.moves import MOVE_TIMEOUT


class ManagerApi:
    """Reads and writes services at a manager. Counts the running replicas."""

    def __init__(self, docker_host: str) -> None:
        self._client = APIClient(base_url=docker_host, version="auto")
        #: {service: the fewest running tasks that were read}
        self.fewest: dict[str, int] = {}

    def read(self, service: str) -> tuple[Json | None, tuple[Json, ...]]:
        """Return the service, or None if it is gone, and its tasks."""
        try:
            data = self._client.inspect_service(service)
        except NotFound:
            return None, ()
        tasks = tuple(self._client.tasks(filters={"service": service}))
        running = sum(task["Status"]["State"] == task["DesiredState"] == "running" for task in tasks)
        self.fewest[service] = min(self.fewest.get(service, running), running)
        return data, tasks

    def write(self, service: str, version: int, spec: Json, *, rolls_back: bool = False) -> None:
        """Replace the spec. Raises `OutdatedVersionError`."""
        url = self._client._url("/services/{0}/update", service)
        answer = self._client._post_json(
            url, data=spec, params={"version": version, "rollback": "previous" if rolls_back else None}
        )
        try:
            self._client._raise_for_status(answer)
        except APIError as error:
            if "update out of sequence" in str(error):
                raise OutdatedVersionError(str(error)) from error
            raise

    def read_nodes(self) -> list[Json]:
        """Return all nodes."""
        return list(self._client.nodes())

    def read_on(self, node: str) -> tuple[list[Json], list[Json]]:
        """Return all services, and the tasks on the node."""
        return self._client.services(), self._client.tasks(filters={"node": node})

    def write_node(self, node: str, spec: Json) -> None:
        """Replace the spec of a node."""
        self._client.update_node(node, self._client.inspect_node(node)["Version"]["Index"], spec)


def run_moves(*movers: MoverHarness) -> None:
    """Run the movers until nothing is left to do."""
    end = time.monotonic() + PATIENCE_SECONDS
    while not all(mover.is_idle for mover in movers):
        if time.monotonic() > end:
            raise TimeoutError(f"no end within {PATIENCE_SECONDS:g} s: {[mover.timers for mover in movers]}")
        if sum(mover.act() for mover in movers) == 0:
            time.sleep(0.02)


def start_mover(docker_host: str, *services: str) -> tuple[MoverHarness, ManagerApi]:
    """Return an instance of the mover that knows these services."""
    manager = ManagerApi(docker_host)
    return MoverHarness(manager, lambda: api.Instant(time.time_ns()), services), manager


def move_one(docker_host: str, service: str, source: str, target: str) -> None:
    """Move one task. For a process that is killed."""
    mover, _ = start_mover(docker_host, service)
    mover.move(service, source, target)
    run_moves(mover)


def returned_node_gets_the_surplus(stage: Stage) -> None:
    """A worker loses its power and returns. Then only the surplus moves there, and two services move side by side."""
    swarm, steps = stage.swarm, stage.steps
    steps.step("a worker loses its power and returns")
    services = stage.create_even()
    before = stage.lose_worker()
    swarm.return_power("worker3")
    steps.checked(all(swarm.spread(name)[2] == 0 for name in services), "stock Swarm leaves it empty")
    start = time.monotonic()
    mover, manager = start_mover(swarm.docker_host, *services.values())
    for name, service in services.items():
        spread = swarm.spread(name)
        for worker, count in zip(swarm.workers, spread, strict=True):
            if count > sum(spread) // 3:
                mover.move(service, stage.node(worker), stage.node("worker3"), count - sum(spread) // 3)
    run_moves(mover)
    seconds = time.monotonic() - start
    steps.checked(mover.failed == {}, f"{len(mover.queued)} moves in {seconds:.1f} s")
    stage.check_surplus_moved(before)
    fewest = [manager.fewest[service] for service in services.values()]
    steps.checked(fewest == [9, 6], "all replicas ran all the time")
    swarm.docker("service", "rm", *services)


def update_is_not_disturbed(stage: Stage) -> None:
    """A service whose update is under way is left alone."""
    stage.steps.step("a move during an update")
    service = stage.create("slow", 4, "--update-delay", "1000s")
    stage.docker("service", "update", "--detach", "--env-add", "A=1", "slow")
    until(lambda: "updating" in stage.swarm.docker("service", "inspect", "slow"), what="the update begins")
    mover, _ = start_mover(stage.swarm.docker_host, service)
    mover.move(service, stage.node("worker1"), stage.node("worker3"))
    run_moves(mover)
    [why] = mover.failed.values()
    stage.steps.checked((why, mover.writes) == ("its update is in progress", 0), f"refused: {why}")
    stage.swarm.docker("service", "rm", "slow")


def move_without_room_is_undone(stage: Stage) -> None:
    """No running task is lost if the new one finds no room."""
    swarm, steps = stage.swarm, stage.steps
    steps.step("a move to a node without room")
    memory = json.loads(swarm.docker("node", "inspect", "worker3"))[0]["Description"]["Resources"]["MemoryBytes"]
    crowded = stage.create("crowded", 4, "--reserve-memory", str(int(memory * 0.3)))
    there = ("--constraint", "node.hostname==worker3", "--reserve-memory", str(int(memory * 0.8)))
    stage.docker("service", "create", "--name", "big", *QUICK, *there, IMAGE, "sleep", "1000")
    swarm.wait_spread("big", 0, 0, 1)
    _check_undone(stage, "crowded", crowded, (2, 2, 0), "the new task finds no node: no suitable node")
    swarm.docker("service", "rm", "big", "crowded")


def failed_moves_are_undone(stage: Stage) -> None:
    """No running task is lost if the new one never gets healthy."""
    swarm, steps = stage.swarm, stage.steps
    steps.step("a move to a node where tasks never get healthy")
    health = ("--health-cmd", "test $(hostname) != worker3", "--health-interval", "1s", "--health-retries", "2")
    picky = stage.create("picky", 6, "--hostname", "{{.Node.Hostname}}", *health)
    _check_undone(stage, "picky", picky, (3, 3, 0), "the new task is failed: task: non-zero exit")
    swarm.docker("service", "rm", "picky")
    steps.step("moves to a node where tasks hang")
    stuck = stage.create("stuck", 6, "--hostname", "{{.Node.Hostname}}", *health, "--health-start-period", "1000s")
    for _ in range(3):
        _check_undone(stage, "stuck", stuck, (3, 3, 0), "the new task did not run in time", hangs=True)
    swarm.docker("service", "rm", "stuck")


def _check_undone(
    stage: Stage, name: str, service: str, spread: tuple[int, ...], why: str, *, hangs: bool = False
) -> None:
    """Check that a move fails without a trace. `hangs`: its time is over while the new task starts."""
    before, spec = stage.swarm.placement(name), stage.spec(name)
    mover, manager = start_mover(stage.swarm.docker_host, service)
    mover.move(service, stage.node("worker1"), stage.node("worker3"))
    if hangs:

        def is_starting() -> bool:
            mover.act()
            return any(task["Status"]["State"] == "starting" for task in stage.swarm.live_tasks(name))

        until(is_starting, what="the new task starts")
        mover.ahead = api.Duration(MOVE_TIMEOUT + api.MINUTE)
    run_moves(mover)
    [seen] = mover.failed.values()
    stage.steps.checked(seen.startswith(why), f"undone: {seen}")
    stage.swarm.wait_spread(name, *spread)
    stage.steps.checked(stage.swarm.placement(name) == before, "the same tasks run as before")
    stage.steps.checked(manager.fewest[service] == len(before), "all the time")
    stage.steps.checked(stage.spec(name) == spec, "its spec is as before")


def killed_move_is_finished(stage: Stage) -> None:
    """The next instance finishes what a killed one has begun, without a request."""
    swarm, steps = stage.swarm, stage.steps
    steps.step("kill -9 in the middle of a move")
    service = stage.create("web", 6)
    spec = stage.spec("web")
    arguments: tuple[Any, ...] = (swarm.docker_host, service, stage.node("worker1"), stage.node("worker3"))
    process = multiprocessing.get_context("spawn").Process(target=move_one, args=arguments)
    process.start()
    manager = ManagerApi(swarm.docker_host)
    until(lambda: find_label((manager.read(service)[0] or {})["Spec"]) is not None, what="the move begins")
    process.kill()
    process.join()
    steps.checked(has_remains(manager.read(service)[0] or {}), "its temporary spec is left")
    mover, manager = start_mover(swarm.docker_host, service)
    run_moves(mover)
    swarm.wait_spread("web", 2, 3, 1)
    steps.checked(manager.fewest[service] == 6, "the next instance finishes the move; all replicas ran all the time")
    stage.check_nodes_unmarked()
    steps.checked(stage.spec("web") == spec, "its spec is as before")
    swarm.docker("service", "rm", "web")


def instances_agree(stage: Stage) -> None:
    """Two instances with the same plan do not move twice as much."""
    swarm, steps = stage.swarm, stage.steps
    steps.step("two instances move tasks of one service")
    service = stage.create("web", 6)
    spec = stage.spec("web")
    movers, managers = zip(*(start_mover(swarm.docker_host, service) for _ in range(2)), strict=True)
    for mover in movers:
        for source in ("worker1", "worker2"):
            mover.move(service, stage.node(source), stage.node("worker3"))
    run_moves(*movers)
    swarm.wait_spread("web", 2, 2, 2)
    steps.checked(min(manager.fewest[service] for manager in managers) == 6, "all replicas ran all the time")
    reasons = {why for mover in movers for why in mover.failed.values()}
    steps.checked(reasons == {"its tasks have changed since the plan"}, "one of them has moved both tasks")
    steps.checked(stage.spec("web") == spec, "its spec is as before")
    swarm.docker("service", "rm", "web")


def command_moves_the_surplus(stage: Stage) -> None:
    """`swarmlab rebalance apply` needs nothing but the address of the manager's Engine."""
    stage.steps.step("a node gets its share of a service with one command")
    stage.create("web", 18)
    with stage.moving("web", 6, 6, 6, 6):
        plan = stage.apply(6)
    stage.steps.checked("without a health check" in plan, "the plan says that Docker believes each new task")
    stage.swarm.docker("service", "rm", "web")


def command_moves_the_surplus_to_a_returned_node(stage: Stage) -> None:
    """A worker loses its power and returns. `swarmlab rebalance apply` makes five moves."""
    stage.steps.step("swarmlab rebalance apply, after a worker has lost its power and returned")
    with stock_attach.asking_client(stage) as before:
        stage.apply(5)
        stage.check_surplus_moved(before)


def move_is_killed_at_each_step(stage: Stage) -> None:
    """An instance ends after its first change of the swarm, the next one after its second, and so on."""
    swarm = stage.swarm
    for changes in range(1, 5):
        stage.steps.step(f"a move ends abruptly after {changes} of its 5 changes, and a command runs later")
        service = stage.create("web", 6)
        with stage.moving("web", *((1, 2, 3, 1) if changes > 1 else (0, 3, 3, 0))):
            mover, _ = start_mover(swarm.docker_host, service)
            mover.move(service, stage.node("worker1"), stage.node("worker3"))
            while mover.changes < changes:
                if not mover.act():
                    time.sleep(0.02)
            stage.swarmlab("rebalance", "plan")
            stage.spec("web")
            stage.check_nodes_unmarked()
        swarm.docker("service", "rm", "web")


def a_killed_repetition_has_no_secret_in_labels(stage: Stage) -> None:
    swarm = stage.swarm
    stage.steps.step("an update copies a temporary spec, and each instance ends after one write")
    service = stage.create("web", 2, *stock_limits.STUCK, "--health-retries=10", "--update-order=start-first")
    good, before = stage.spec("web"), swarm.placement("web")
    mover, _ = start_mover(swarm.docker_host, service)
    mover.move(service, stage.node("worker1"), stage.node("worker3"))
    until(lambda: not mover.act() and mover.begun, what="the move begins")
    # Otherwise a task of the new version may run there first, and then the update is not taken back.
    stage.docker("node", "update", "--availability=pause", "worker3")
    stage.docker(
        "service", "update", "--detach", "--no-resolve-image", "--env-add=KEY=s3cret", "--no-healthcheck", "web"
    )
    for write in ("takes it back", "parks it", "restores the last good spec", "repeats it"):
        stage.steps.checked(swarm.placement("web") == before, f"the same tasks run before the write that {write}")
        mover, _ = start_mover(swarm.docker_host, service)
        spec = stage.read("web")["Spec"]
        until(lambda mover=mover, spec=spec: mover.act() and stage.read("web")["Spec"] != spec, what=write)
        labels = [stage.read("web")[key]["Labels"] for key in ("Spec", "PreviousSpec")]
        stage.steps.checked("s3cret" not in str(labels), "no label has the secret")
    until(lambda: stage.read("web")["UpdateStatus"]["State"] == "completed", what="the update ends")
    stage.steps.checked("s3cret" in str(stage.spec("web")), "the update is made, and nothing is left")
    stage.steps.checked(stage.read("web")["PreviousSpec"] == good, "a rollback would bring the last good spec")
    stage.docker("node", "update", "--availability=active", "worker3")
    swarm.docker("service", "rm", "web")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (
    returned_node_gets_the_surplus,
    update_is_not_disturbed,
    move_without_room_is_undone,
    failed_moves_are_undone,
    killed_move_is_finished,
    instances_agree,
    command_moves_the_surplus,
    command_moves_the_surplus_to_a_returned_node,
    move_is_killed_at_each_step,
    a_killed_repetition_has_no_secret_in_labels,
    *(
        chapter
        for module in (stock_attach, stock_stopping, stock_rules, stock_refusals, stock_harm, stock_remedies)
        for chapter in module.CHAPTERS
    ),
    *stock_limits.CHAPTERS,
    stock_clients.services_of_all_clients,
)
