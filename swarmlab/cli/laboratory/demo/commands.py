"""`demo rejoin`: a node fails and returns, once with each strategy, and a table compares the results."""

import argparse
import asyncio
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING

from swarmlab import api
from swarmlab.api.value import MILLISECOND
from swarmlab.cli.connection.client import is_heard_from, is_serving
from swarmlab.cli.laboratory.demo.arguments import STRATEGIES
from swarmlab.cli.laboratory.demo.idle import idle_container, make_image
from swarmlab.cli.output.formats import show_data
from swarmlab.cli.output.table import Column, on_terminal, print_table
from swarmlab.formats.notation.errors import CommandError, UsageError
from swarmlab.scheduling.moves import MOVE_FROM
from swarmlab.studies.bench.cluster import idle_service

if TYPE_CHECKING:
    from swarmlab.framework.store import Committed, Snapshot
    from swarmlab.own_cluster.local_cluster import EmbeddedCluster

#: {service: replicas}
SERVICES = {"web": 4, "api": 6}
WORKERS = 4
LOST = "w4"
_SETTLE = api.Duration(500 * MILLISECOND)
#: Allows moves of the tasks, which are only seconds old when the node returns.
_SETTINGS = {"min-age": "0s"}
#: Timeout of one step, even if containers start slowly.
_STEP_SECONDS = 60.0
_LOOK_SECONDS = 0.05
#: The cluster is idle after this number of polls in a row without a commit: that is longer than any timer above.
#: Polls are counted, not seconds: if this process gets no processor time, the timers are late as well.
_QUIET_LOOKS = 20
#: Headings of the results: for each service, and for each strategy.
_PLACEMENT = ("service", "before", "after failure", "after return", "max-min")
_TOTALS = ("moves", "other restarts", "seconds")

#: {service: {node: running tasks}}
Counts = dict[str, dict[str, int]]
Say = Callable[[str], None]


class RejoinResult(api.Value, frozen=True, kw_only=True):
    """Result of the scenario with one strategy."""

    strategy: str
    #: {service: {node: running tasks}}, with all nodes.
    before: Counts
    after_loss: Counts
    after_return: Counts
    #: Tasks that were moved.
    moves: int
    #: Tasks that ended, other than those of the lost node and those that were moved.
    restarts_outside_moves: int
    seconds: float


async def run_rejoin(strategy: str, *, executor: str, image: str, seed: int | None, say: Say) -> RejoinResult:
    """Start a cluster, run the scenario, stop the cluster.

    Raises:
        CommandError: A step did not end in time.
    """
    from swarmlab.control_plane.manager.controlapi import create_service
    from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
    from swarmlab.scheduling.rebalancer import configure

    async def wait_and_count(what: str, holds: Callable[[Snapshot], bool]) -> Counts:
        """Wait until `holds` is true and nothing else changes, and return the tasks on each node."""
        await wait_until(cluster, what, holds)
        await _wait_until_idle(cluster)
        await wait_until(cluster, "every task runs", all_services_running)
        return count_running(cluster.view)

    start = time.monotonic()
    config = EmbeddedConfig(strategy=strategy, workers=WORKERS, executor=executor, seed=seed, settle=_SETTLE)
    async with EmbeddedCluster(config) as cluster:
        say(f"{WORKERS} workers, executor {cluster.executor}")
        if cluster.why_simulated:
            say(f"Tasks are simulated: {cluster.why_simulated}.")
        await prepare(cluster.executor, image)
        churn = TaskChurn()
        cluster.watch(None, churn.on_commit)
        await wait_until(
            cluster, "every worker is ready", lambda view: sum(map(is_heard_from, view.nodes())) == WORKERS
        )
        await cluster.mutate(lambda view, *_: configure(view, _SETTINGS))
        for name, replicas in SERVICES.items():
            spec = idle_service(name, replicas, idle_container(cluster.executor, image))
            await cluster.mutate(lambda view, ids, now, spec=spec: create_service(view, spec, ids, now))  # type: ignore[misc]
        before = await wait_and_count("every task runs", all_services_running)
        say(f"running: {format_counts(before)}")
        say(f"{LOST} fails")
        churn.lost = frozenset(task.id for task in cluster.view.tasks() if _node(cluster.view, task) == LOST)
        await cluster.stop_worker(LOST)
        after_loss = await wait_and_count(
            f"{LOST} is down and every task runs elsewhere",
            lambda view: is_lost(view) and all_services_running(view),
        )
        say(f"after the failure: {format_counts(after_loss)}")
        say(f"{LOST} returns")
        await cluster.start_worker(LOST)
        after_return = await wait_and_count(f"{LOST} is ready", lambda view: not is_lost(view))
        moves, restarts = churn.moves, len(churn.restarts)
        say(f"after the return: {format_counts(after_return)}; {moves} moves")
    return RejoinResult(
        strategy=strategy,
        before=before,
        after_loss=after_loss,
        after_return=after_return,
        moves=moves,
        restarts_outside_moves=restarts,
        seconds=round(time.monotonic() - start, 3),
    )


async def prepare(executor: str, image: str) -> None:
    """Create the idle image if tasks run as containers and the user chose no image."""
    if executor != "docker" or image:
        return
    from swarmlab.edges.docker import Engine

    engine = Engine()
    try:
        await make_image(engine)
    finally:
        await engine.close()


class TaskChurn:
    """Counts tasks that ended or were moved, from the commits."""

    def __init__(self) -> None:
        #: Tasks on the lost node: their end is no restart.
        self.lost: frozenset[api.TaskId] = frozenset()
        self._ended: set[api.TaskId] = set()
        #: {task that a move replaces: the new task}
        self._moved: dict[str, api.TaskId] = {}
        self._arrived: set[api.TaskId] = set()

    def on_commit(self, commit: Committed) -> None:
        """Count the tasks that a commit changes."""
        for change in commit.changes:
            task = change.object
            if not isinstance(task, api.Task):
                continue
            origin = task.annotations.labels.get(MOVE_FROM)
            if origin is not None:
                self._moved[origin] = task.id
                if task.status.state is api.TaskState.RUNNING:
                    self._arrived.add(task.id)
            if task.status.state > api.TaskState.RUNNING or task.desired_state > api.TaskState.COMPLETE:
                self._ended.add(task.id)

    @property
    def moves(self) -> int:
        """Number of moves whose new task has run."""
        return len(self._arrived)

    @property
    def restarts(self) -> frozenset[api.TaskId]:
        """Tasks that ended for another reason than the failure or a move."""
        moved = {api.TaskId(origin) for origin, task in self._moved.items() if task in self._arrived}
        return frozenset(self._ended - self.lost - moved)


def is_lost(view: Snapshot) -> bool:
    """Return whether the node of the scenario is down."""
    return any(api.name_of(node) == LOST and not is_heard_from(node) for node in view.nodes())


def all_services_running(view: Snapshot) -> bool:
    """Return whether each service has exactly its wanted number of running tasks."""
    return bool(view.services()) and all(
        sum(is_serving(view, task) for task in view.tasks_of(service.id))
        == (service.spec.replicated.replicas if service.spec.replicated else 0)
        for service in view.services()
    )


def count_running(view: Snapshot) -> Counts:
    """Return {service: {node: running tasks}}, by name."""
    names = sorted(api.name_of(node) for node in view.nodes())
    found = {}
    for service in sorted(view.services(), key=api.name_of):
        numbers = dict.fromkeys(names, 0)
        for task in view.tasks_of(service.id):
            if is_serving(view, task):
                numbers[_node(view, task)] += 1
        found[api.name_of(service)] = numbers
    return found


def format_counts(found: Counts) -> str:
    """Return the counts as `api 2 2 1 1, web 1 1 1 1`."""
    return ", ".join(f"{service} {' '.join(map(str, nodes.values()))}" for service, nodes in found.items())


def _node(view: Snapshot, task: api.Task) -> str:
    node = view.node(task.node_id)
    return api.name_of(node) if node is not None else ""


async def wait_until(cluster: EmbeddedCluster, what: str, holds: Callable[[Snapshot], bool]) -> None:
    """Wait until `holds` returns true for the state of the cluster.

    Raises:
        CommandError: That did not happen within a minute.
    """
    deadline = time.monotonic() + _STEP_SECONDS
    while not holds(cluster.view):
        if time.monotonic() > deadline:
            errors = sorted({task.status.err for task in cluster.view.tasks() if task.status.err})
            why = f": {'; '.join(errors)}" if errors else ""
            raise CommandError(f"timeout after {_STEP_SECONDS:.0f} s: {what}{why}")
        await asyncio.sleep(_LOOK_SECONDS)


async def _wait_until_idle(cluster: EmbeddedCluster) -> None:
    """Wait until no task changes and no commit happens for a while.

    Raises:
        CommandError: The cluster did not become idle in time.
    """

    def has_unsettled_tasks(view: Snapshot) -> bool:
        """Return whether a task has not reached its desired state, on a ready node or on none."""
        return any(
            (node := view.node(task.node_id)) is None or is_heard_from(node)
            for task in view.tasks()
            if task.status.state <= api.TaskState.RUNNING and not is_serving(view, task)
        )

    deadline = time.monotonic() + _STEP_SECONDS
    version, looks = cluster.view.version, 0
    while looks < _QUIET_LOOKS:
        if time.monotonic() > deadline:
            raise CommandError(f"the cluster did not converge within {_STEP_SECONDS:.0f} s")
        await asyncio.sleep(_LOOK_SECONDS)
        looks += 1
        if (
            cluster.view.version != version
            or has_unsettled_tasks(cluster.view)
            or cluster.lab.rebalance_status().pending
        ):
            version, looks = cluster.view.version, 0


async def rejoin(options: argparse.Namespace) -> None:
    """Run the scenario with each strategy, then show all results."""
    names = [name.strip() for name in (options.strategies or STRATEGIES).split(",")]
    if not all(names):
        raise UsageError(f"--strategies: {options.strategies!r}, wanted: NAME,NAME")
    executor, image = options.executor or "auto", options.image or ""
    results = []
    for name in names:
        say = partial(print, f"{name}:", file=sys.stderr, flush=True) if not options.quiet else lambda _: None
        results.append(await run_rejoin(name, executor=executor, image=image, seed=options.seed, say=say))
    if not show_data((result.strategy for result in results), results, options.output):
        _show_table(results)


def _show_table(results: Sequence[RejoinResult]) -> None:
    nodes = sorted({node for result in results for counts in result.before.values() for node in counts})
    title = "worker 4 fails and returns: tasks on " + " ".join(nodes)
    rows = [row for result in results for row in _to_rows(result, nodes)]
    if on_terminal():
        _show_on_terminal(title, rows)
    else:
        _show_in_pipe(title, rows)


def _to_rows(result: RejoinResult, nodes: Sequence[str]) -> Iterator[dict[str, str]]:
    """Yield {heading: cell} for each service. Only the first one has the strategy and its totals."""
    numbers = str(result.moves), str(result.restarts_outside_moves), f"{result.seconds:.1f}"
    for place, service in enumerate(sorted(result.before)):
        phases = result.before[service], result.after_loss[service], result.after_return[service]
        counts = (" ".join(str(phase.get(node, 0)) for node in nodes) for phase in phases)
        gap = max(phases[-1].values()) - min(phases[-1].values())
        row = dict(zip(_PLACEMENT, (service, *counts, str(gap)), strict=True))
        if place == 0:
            row |= {"strategy": result.strategy, **dict(zip(_TOTALS, numbers, strict=True))}
        yield row


def _show_on_terminal(title: str, rows: Sequence[dict[str, str]]) -> None:
    """Print the placements, and below them the totals: one table would be wider than 80 columns."""

    def to_column(head: str) -> Column[dict[str, str]]:
        style = (lambda gap: "green" if int(gap) <= 1 else "red") if head == "max-min" else None
        return Column(head, lambda row: row.get(head, ""), style=style)

    print(f"\n{title}")
    print_table(rows, [to_column(head) for head in ("strategy", *_PLACEMENT)], whole=True)
    print()
    totals = [row for row in rows if "strategy" in row]
    print_table(totals, [to_column(head) for head in ("strategy", *_TOTALS)], whole=True)


def _show_in_pipe(title: str, rows: Sequence[dict[str, str]]) -> None:
    from rich import box
    from rich.console import Console
    from rich.table import Table

    heads = "strategy", *_PLACEMENT, *_TOTALS
    table = Table(title=title, box=box.SIMPLE_HEAD, pad_edge=False)
    for head in heads:
        table.add_column(head, justify="right" if head in _TOTALS else "left")
    for row in rows:
        table.add_row(*(row.get(head, "") for head in heads))
    Console(highlight=False, markup=False, emoji=False, width=160, soft_wrap=True).print(table)
