"""Strategies `lasting`, `lasting-moves`, `nilas` and `first-fit`, and the forecast of lifetimes."""

import random
from collections.abc import Sequence

import numpy as np
import pytest
from msgspec.structs import replace
from swarmlab_strategies.lasting.lifetimes import AHEAD, LifetimeForecast
from swarmlab_strategies.lasting.strategy import Lasting

from swarmlab import api
from swarmlab.api import HOUR, MINUTE, SECOND, TaskState
from swarmlab.formats.kubernetes.store_labels import NODE_BOUND
from swarmlab.plugin import Moves, PluginError, Scores, Trigger, hookimpl
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import MOVE_SINCE
from swarmlab.testing import START, SchedulerHarness, a_history, a_node, a_service, a_task, tasks_of

LINT, BUILD, NIGHTLY = (a_service(name, 9, cpus=1) for name in ("lint", "build", "nightly"))
#: Twenty runs of each.
HISTORY = a_history(
    (a_task("old", LINT), [MINUTE] * 20),
    (a_task("old", BUILD), [20 * MINUTE] * 20),
    (a_task("old", NIGHTLY), [6 * HOUR] * 20),
)


def running(service: api.Service, node: str, count: int = 1, *, since: int = 0) -> list[api.Task]:
    """Return tasks that have run on the node for that time."""
    status = api.TaskStatus(state=TaskState.RUNNING, timestamp=api.Instant(START - since))
    first = 10 * int(node[1:])
    tasks = (a_task(f"{service.id}.{node}.{n}", service, node=node, slot=first + n) for n in range(count))
    return [replace(task, status=status) for task in tasks]


def cluster(
    *objects: api.StoreObject | Sequence[api.StoreObject],
    strategy: str = "lasting",
    nodes: int = 3,
    **parameters: float,
) -> SchedulerHarness:
    """Return a cluster with nodes n1, n2 ... of 4 CPUs; the odd ones are in zone 1."""
    machines = [a_node(f"n{number}", labels={"zone": str(number % 2)}) for number in range(1, nodes + 1)]
    host = Host.load(strategy, parameters=parameters, strict=True)
    return SchedulerHarness(machines, [LINT, BUILD, NIGHTLY], *objects, host=host)


def placed(harness: SchedulerHarness, *tasks: api.Task) -> list[str]:
    """Create the tasks together, and return their nodes."""
    harness.create(*tasks)
    return [harness.task(task.id).node_id for task in tasks]


@pytest.mark.parametrize(("strategy", "wanted"), [("lasting", "n2"), ("nilas", "n2"), ("best-fit", "n1")])
def test_a_long_task_goes_to_the_node_that_stays_in_use(strategy: str, wanted: str) -> None:
    harness = cluster(HISTORY, running(LINT, "n1", 3), running(NIGHTLY, "n2"), strategy=strategy)
    assert placed(harness, a_task("new", NIGHTLY)) == [wanted]


def test_a_table_without_nodes_has_no_scores() -> None:
    view = cluster(HISTORY, nodes=0).seen()
    group = view.group_of(NIGHTLY.id)
    assert len(Lasting().score(group, view.nodes, view).values) == 0


def test_a_task_near_its_usual_end_keeps_no_node_in_use() -> None:
    harness = cluster(HISTORY, running(BUILD, "n1", 3, since=30 * MINUTE), running(BUILD, "n2", since=MINUTE))
    assert placed(harness, a_task("new", BUILD)) == ["n2"]


def test_tasks_without_a_service_have_the_run_times_of_their_size() -> None:
    history = a_history((a_task("old", cpus=1), [MINUTE] * 50), (a_task("old", cpus=2), [5 * HOUR] * 50))
    tasks = [
        a_task("short", node="n1", state=TaskState.RUNNING, cpus=1),
        a_task("long", node="n2", state=TaskState.RUNNING, cpus=2),
        a_task("short too", node="n1", state=TaskState.RUNNING, cpus=1),
    ]
    assert placed(cluster(history, tasks), a_task("new", cpus=2)) == ["n2"]


def test_counted_run_times_correct_a_declared_one() -> None:
    claims = a_service("claims", cpus=1, labels={"swarmlab.runtime": "10h"})
    short = a_history((a_task("old", claims), [MINUTE] * 100))

    def chance_after_an_hour(*history: api.StoreObject) -> float:
        view = cluster(claims, *history).seen()
        return float(np.interp(3600, AHEAD, LifetimeForecast(view).running_of(view.group_of(claims.id))))

    assert chance_after_an_hour() > 0.8
    assert chance_after_an_hour(*short) < 0.03


@pytest.mark.parametrize("labels", [{}, {"swarmlab.runtime": "10h"}])
def test_a_declared_run_time_of_a_running_task_informs_other_groups(labels: dict[str, str]) -> None:
    other = a_service("other", cpus=1, labels=labels)
    view = cluster(other, running(other, "n1")).seen()
    assert LifetimeForecast(view).is_informative(view.group_of(LINT.id)) == bool(labels)


def test_running_tasks_count_for_the_ages_that_they_have_passed() -> None:
    """Ten tasks ended after a minute, and thirty have run for an hour."""
    history = a_history((a_task("old", BUILD), [MINUTE] * 10))
    view = cluster(history, running(BUILD, "n1", 30, since=HOUR)).seen()
    chances = LifetimeForecast(view).running_of(view.group_of(BUILD.id))
    assert np.interp(600, AHEAD, chances) == pytest.approx(0.75, abs=0.02)


@pytest.mark.parametrize("agent", [a_service("agent", mode="global"), a_service("agent", labels={NODE_BOUND: "true"})])
def test_tasks_that_belong_to_their_node_keep_none_in_use(agent: api.Service) -> None:
    view = cluster(HISTORY, agent, running(agent, "n1", since=99 * HOUR), running(NIGHTLY, "n2")).seen()
    assert LifetimeForecast(view).empty[:, 10].round(1).tolist() == [1, 0, 1]


@pytest.mark.parametrize("services", [1, 4])
def test_tasks_that_arrive_together_share_a_node(services: int) -> None:
    """They would also fit beside the short tasks of two nodes, but would keep both in use."""
    jobs = [a_service(f"job{n}", cpus=1, labels={"swarmlab.runtime": "1h"}) for n in range(services)]
    harness = cluster(HISTORY, jobs, running(LINT, "n1", 2), running(LINT, "n2", 2))
    assert placed(harness, *(task for job in jobs for task in tasks_of(job, 4 // services))) == ["n3"] * 4


def test_groups_of_one_size_follow_each_other() -> None:
    sizes = {"a": 1, "b": 2, "c": 1, "d": 2, "e": 1, "f": 1}
    jobs = [a_service(name, cpus=cpus) for name, cpus in sizes.items()]
    nodes = placed(cluster(HISTORY, jobs), *(a_task(job.id, job) for job in jobs))
    assert nodes == ["n1", "n2", "n1", "n2", "n1", "n1"]


@pytest.mark.parametrize(("law", "wanted"), [("exponential", "n1"), ("heavy tail", "n2")])
def test_it_places_as_best_fit_if_tasks_end_at_one_rate(law: str, wanted: str) -> None:
    rng = random.Random(1)
    hours = [rng.expovariate(1) if law == "exponential" else rng.paretovariate(0.7) / 60 for _ in range(500)]
    history = a_history((a_task("old", BUILD), [api.Duration(int(each * HOUR)) for each in hours]))
    harness = cluster(history, running(BUILD, "n1", 3), running(BUILD, "n2", since=2 * HOUR))
    assert placed(harness, a_task("new", BUILD)) == [wanted]
    summary = harness.scheduler.explain(api.TaskId("new"), harness.view, harness.now).summary
    assert summary.endswith("fill what stays in use, let the rest run empty")
    assert ("places as best-fit" in summary) == (law == "exponential")


def test_spread_preferences_come_first() -> None:
    spread = a_service("spread", cpus=1, preferences=["node.labels.zone"])
    harness = cluster(HISTORY, spread, running(NIGHTLY, "n3"))
    assert sorted(placed(harness, *tasks_of(spread, 4))) == ["n2", "n2", "n3", "n3"]


def test_scores_of_plugins_are_added() -> None:
    class Third:
        @hookimpl
        def swarmlab_score(self) -> Scores:
            return Scores(np.array([0.0, 0.0, 1.0]), weight=2)

    host = Host(Host.load("lasting").strategy, {"third": Third()}, strict=True, catalog=load_installed())
    nodes = [a_node(f"n{number}") for number in (1, 2, 3)]
    harness = SchedulerHarness(nodes, NIGHTLY, HISTORY, running(NIGHTLY, "n2"), host=host)
    assert placed(harness, a_task("new", NIGHTLY)) == ["n3"]


def test_first_fit_takes_the_node_with_the_oldest_task() -> None:
    harness = cluster(running(BUILD, "n3"), strategy="first-fit")
    harness.pass_time(SECOND)
    harness.create(*running(BUILD, "n2", 3))
    assert placed(harness, *tasks_of(LINT, 5)) == ["n1", "n2", "n3", "n3", "n3"]


# --- moves


def moves_of(*objects: api.StoreObject | Sequence[api.StoreObject], **parameters: float) -> Moves:
    harness = cluster(HISTORY, *objects, strategy="lasting-moves", nodes=4, **parameters)
    return harness.host.rebalance(harness.seen(), Trigger("drift"))


def test_a_move_empties_a_node() -> None:
    """The short task of n3 ends by itself, and the long one does not go there."""
    found = moves_of(running(NIGHTLY, "n1"), running(NIGHTLY, "n2", 2), running(LINT, "n3", 3))
    assert [(move.task, move.to) for move in found.moves] == [("nightly.n1.0", "n2")]
    assert found.moves[0].reason.startswith("lets host-n1 run empty")
    assert (found.imbalance_before, found.imbalance_after) == (3, 2)


@pytest.mark.parametrize(("tasks_per_move", "wanted"), [(65, 0), (64, 1), (32, 2), (1, 3)])
def test_moves_are_limited_by_the_tasks_that_the_cluster_has_run(tasks_per_move: int, wanted: int) -> None:
    """60 tasks have ended, and 4 run."""
    tasks = [task for node in ("n1", "n2", "n3", "n4") for task in running(NIGHTLY, node)]
    assert len(moves_of(tasks, tasks_per_move=tasks_per_move, gain_seconds=60).moves) == wanted


def test_no_task_moves_unless_its_node_becomes_empty() -> None:
    pinned = a_service("pinned", 9, cpus=1, labels={"swarmlab.rebalance": "never"})
    spread = a_service("spread", 9, cpus=1, preferences=["node.labels.zone"], labels={"swarmlab.runtime": "9h"})
    stays = [*running(NIGHTLY, "n1"), *running(pinned, "n1"), *running(spread, "n2"), *running(NIGHTLY, "n3", 3)]
    stays += [a_task("alone", node="n3", state=TaskState.RUNNING)]
    assert moves_of(pinned, spread, stays, tasks_per_move=1, gain_seconds=60).moves == ()


def test_a_task_moves_once_a_day() -> None:
    [task] = running(NIGHTLY, "n1")
    moved = replace(task, annotations=api.Annotations(labels={MOVE_SINCE: str(START - MINUTE)}))
    assert moves_of(moved, running(NIGHTLY, "n2", 2)).moves == ()


@pytest.mark.parametrize(("name", "value"), [("fit", -1), ("tasks_per_move", 0), ("gain_seconds", -1)])
def test_invalid_parameters_are_refused(name: str, value: int) -> None:
    with pytest.raises(PluginError, match=f"{name} is {value}, wanted"):
        Host.load("lasting-moves", parameters={name: value})
