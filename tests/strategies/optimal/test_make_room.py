"""Strategy `make-room`, compared with all possible moves."""

import random
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np
import pytest
from support.suite.size_limits import CUTS, SAMPLES, SHORTCUTS, set_limit, with_tiny

from swarmlab import api
from swarmlab.plugin import Move, Moves, Placement, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task

HOST = Host.load("make-room", strict=True)


class RunningService(NamedTuple):
    """A service with tasks on nodes n0, n1, ..."""

    counts: Sequence[int]
    generic: str = "gpu=1"
    labels: Mapping[str, str] = {}
    #: Devices of its tasks, node by node.
    devices: Sequence[str] = ()


def a_cluster(nodes: Sequence[str], running: Sequence[RunningService], **waiting: tuple[int, str]) -> SchedulerView:
    """Return a view of nodes with these resources, running services s0, s1, ... and services without running tasks."""
    tasks = []
    services = [
        a_service(f"s{at}", max(2, sum(one.counts)), generic=one.generic, labels=one.labels)
        for at, one in enumerate(running)
    ]
    for service, one in zip(services, running, strict=True):
        places = [f"n{at}" for at, count in enumerate(one.counts) for _ in range(count)]
        devices = one.devices or [one.generic] * len(places)
        for slot, (node, held) in enumerate(zip(places, devices, strict=True), 1):
            given = api.parse_generic_resources(held)
            name = f"{service.id}.{slot:02}"
            tasks.append(a_task(name, service, node=node, slot=slot, state=api.TaskState.RUNNING, given=given))
    services += [a_service(name, count, generic=generic) for name, (count, generic) in waiting.items()]
    harness = SchedulerHarness(
        [a_node(f"n{at}", generic=generic) for at, generic in enumerate(nodes)], services, tasks, lead=False
    )
    harness.columns.reset(harness.view)
    return harness.seen(HOST)


def make_room(view: SchedulerView, **waiting: int) -> Moves:
    found = HOST.rebalance(
        view, Trigger("manual", waiting={api.ServiceId(name): each for name, each in waiting.items()})
    )
    assert HOST.caller.pop_faults() == ()
    return found


def fits(view: SchedulerView, service: str, count: int) -> bool:
    """Return whether so many tasks fit together."""
    for _ in range(count):
        group = view.group_of(api.ServiceId(service))
        places = np.flatnonzero(view.capacity(group))
        if not len(places):
            return False
        view = view.after(Placement(group.id, places[:1], np.array([1])))
    return True


def fewest_moves(view: SchedulerView, service: str, count: int, most: int) -> int | None:
    """Return the fewest moves after which the tasks fit, each with room at its time; None if more than `most`."""
    tasks = [task for each in view.services for task in view.tasks_of(each)]
    branches = {tuple(task.node_id for task in tasks): view}
    for number in range(most + 1):
        if any(fits(branch, service, count) for branch in branches.values()):
            return number
        further = {}
        for places, branch in branches.items():
            for at, task in enumerate(tasks):
                for target in np.flatnonzero(branch.capacity(branch.group_of(task.service))).tolist():
                    key = (*places[:at], view.nodes.ids[target], *places[at + 1 :])
                    if key != places and key not in further:
                        further[key] = branch.after(Moves(moves=(Move(task.id, key[at], ""),)))
        branches = further
    return None


@pytest.mark.parametrize(
    ("counts", "size", "moves"),
    [((7, 6, 7), 1, 2), ((3, 2, 3), 2, 0), ((3, 3, 3), 2, 1), ((8, 7, 4), 1, 0), ((7, 7, 7, 7), 1, 3)],
)
def test_free_gpus_on_different_nodes(counts, size, moves):
    """A task of four GPUs waits while four are free, but on different nodes of eight."""
    view = a_cluster(["gpu=8"] * len(counts), [RunningService(counts, f"gpu={size}")], job=(1, "gpu=4"))
    found = make_room(view, job=1)
    assert (len(found.moves), found.bound, found.imbalance_after) == (moves, moves, 0)
    assert fits(view.after(found), "job", 1)


def test_its_own_search_works_without_a_solver(monkeypatch):
    monkeypatch.setattr("importlib.util.find_spec", lambda name: None)
    monkeypatch.setitem(globals(), "HOST", Host.load("make-room", strict=True))
    test_free_gpus_on_different_nodes((7, 6, 7), 1, 2)


@pytest.mark.usefixtures("needs_solver")
def test_the_solver_finds_room_that_its_own_search_misses():
    """Making room for one task after the other leaves the second one waiting."""
    running = [RunningService((1, 0, 0)), RunningService((0, 1, 0), "gpu=2"), RunningService((0, 0, 1), "gpu=3")]
    view = a_cluster(["gpu=3", "gpu=3", "gpu=4"], running, job=(2, "gpu=2"))
    found = make_room(view, job=2)
    assert (len(found.moves), found.bound, found.imbalance_after) == (fewest_moves(view, "job", 2, 4), 2, 0)
    assert fits(view.after(found), "job", 2)


@pytest.mark.search(2)
def test_no_plan_has_fewer_moves(seed):
    """Up to seven tasks of one to three GPUs, and one or two waiting ones."""
    rng = random.Random(seed)
    nodes = [rng.choice((3, 4)) for _ in range(3)]
    free = list(nodes)
    running = []
    for size in (1, 2, 3)[: rng.randint(2, 3)]:
        counts = [0, 0, 0]
        for at in rng.sample(range(3), 3):
            while counts[at] < 2 and free[at] >= size and rng.random() < 0.6:
                counts[at], free[at] = counts[at] + 1, free[at] - size
        running.append(RunningService(counts, f"gpu={size}"))
    count, size = rng.choice([(1, 2), (1, 3), (2, 2)])
    view = a_cluster([f"gpu={each}" for each in nodes], running, job=(count, f"gpu={size}"))
    least = fewest_moves(view, "job", count, 4)
    found = make_room(view, job=count)
    assert found.bound <= len(found.moves)
    if least is None:
        assert found.imbalance_after or len(found.moves) > 4
    else:
        assert (found.imbalance_after, len(found.moves), found.bound) == (0, least, least)
        assert fits(view.after(found), "job", count)


@pytest.mark.search(1)
@with_tiny(SHORTCUTS, SAMPLES, CUTS)
def test_shared_devices(seed):
    """Two nodes with two devices each. Up to six tasks hold a share or a whole device."""
    rng = random.Random(seed)
    running = []
    free = [[1000, 1000], [1000, 1000]]
    for amount in (300, 500, 1000):
        counts, devices = [0, 0], []
        for node, device in ((0, 0), (0, 1), (1, 0), (1, 1)):
            if free[node][device] >= amount and rng.random() < 0.5:
                free[node][device] -= amount
                counts[node] += 1
                devices.append(f"gpu_{device}={amount}")
        running.append(RunningService(counts, f"gpu_any={amount}", devices=devices))
    amount = rng.choice((500, 700, 1000, 2000))
    view = a_cluster(["gpu_0=1000,gpu_1=1000"] * 2, running, job=(1, f"gpu_any={amount}"))
    least = fewest_moves(view, "job", 1, 3)
    found = make_room(view, job=1)
    if least is None:
        assert found.imbalance_after or len(found.moves) > 3
    else:
        assert (found.imbalance_after, len(found.moves)) == (0, least)
        assert found.bound <= least
        assert fits(view.after(found), "job", 1)


@pytest.mark.parametrize(
    ("nodes", "generic", "reason"),
    [
        (["gpu=2"] * 2, "gpu=3", "no node is large enough: it needs 3 gpu, the largest has 2"),
        (["gpu=2"] * 2, "gpu=2", "there is not enough in total for the task: 2 gpu needed, 1 free"),
        (["gpu_0=1000", "gpu_0=1000"], "gpu_any=2000", "no node is large enough: it needs 2 gpu, the largest has 1"),
    ],
)
def test_why_there_is_no_room(nodes, generic, reason):
    running = [RunningService((2, 1))] if nodes[0] == "gpu=2" else []
    view = a_cluster(nodes, running, job=(1, generic))
    [kept] = make_room(view, job=1).kept
    assert (kept.service, kept.reason) == ("job", reason)


@pytest.mark.parametrize("limit", ["", "MAX_TRIES", "MAX_SETS"])
def test_a_search_that_was_cut_short_says_so(limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    if limit:
        set_limit(monkeypatch, "swarmlab_strategies.optimal.room_search", limit, 0)
    view = a_cluster(["gpu=3"] * 3, [RunningService([1, 1, 1], "gpu=2")], large=(1, "gpu=3"))
    found = make_room(view, large=1)
    assert (found.moves, found.proof is not None) == ((), bool(limit))
