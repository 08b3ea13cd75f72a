"""Devices that tasks share: gpu_0 and gpu_1 on nodes, gpu_any in reservations."""

import random
from typing import Any

import numpy as np
import pytest
from support.suite.size_limits import SHORTCUTS, with_tiny

from swarmlab.api import PluginError, TaskState, format_generic_resources, generic_amount
from swarmlab.plugin import (
    Move,
    Moves,
    NodeId,
    Placement,
    Plan,
    Strategy,
    TaskId,
    place_in_turn,
    room_of,
    split_device_request,
    tightest,
)
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.devices import IDLE_DEVICES, LARGEST_SHARE, MAX_LOOPED_NODES, DeviceTable
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

TWO = "gpu_0=1000,gpu_1=1000"


def assigned_devices(harness: SchedulerHarness, task: str) -> str:
    return format_generic_resources(harness.task(task).assigned_generic_resources)


@pytest.mark.parametrize("method", ["reserved_share", "usage"])
@pytest.mark.parametrize("kind", ["gpu", "gpu_any"])
def test_reserved_share_covers_all_devices_of_a_family(method: str, kind: str) -> None:
    web = a_service("web", generic="gpu_any=500")
    view = SchedulerHarness([a_node("n0", generic=TWO), a_node("n1")], web).seen()
    assert getattr(view.nodes, method)(kind).tolist() == [0, 1]
    branch = view.after(Placement.of(view.group_of(web.id).id, [1, 0]))
    assert getattr(branch.nodes, method)(kind).tolist() == [0.25, 1]


def test_shares_are_taken_from_the_tightest_device() -> None:
    web, big = a_service("web", 4, generic="gpu_any=400"), a_service("big", 1, generic="gpu_any=700")
    harness = SchedulerHarness(a_node("n0", generic=TWO), [web, big])
    harness.create(*tasks_of(web, 1))
    harness.create(*tasks_of(big, 1))
    assert [assigned_devices(harness, name) for name in ("web.01", "big.01")] == ["gpu_0=400", "gpu_1=700"]
    harness.create(a_task("w2", web), a_task("w3", web))
    assert assigned_devices(harness, "w2") == "gpu_0=400"
    assert harness.pending() == {"w3": "no suitable node (insufficient resources on 1 node)"}
    view = harness.seen()
    [refusal] = view.refusals(view.group_of("web"))
    assert refusal.need is not None
    assert refusal.have is not None
    assert (int(refusal.need[0]), int(refusal.have[0]), refusal.unit) == (400, 300, "thousandths of one gpu")
    harness.report("web.01", TaskState.FAILED)
    assert assigned_devices(harness, "w3") == "gpu_0=400"


def test_whole_devices_are_idle_ones() -> None:
    """A device with 999 thousandths left is not idle. A node with counted GPUs has no devices."""
    pair, share = a_service("pair", 2, generic="gpu_any=2000"), a_service("share", 1, generic="gpu_any=1")
    nodes = [a_node("n0", generic=f"{TWO},gpu_2=1000"), a_node("n1", generic="gpu=8"), a_node("n2", generic=TWO)]
    harness = SchedulerHarness(nodes, [pair, share])
    harness.create(*tasks_of(share, 1))
    harness.create(*tasks_of(pair, 2))
    assert {assigned_devices(harness, name) for name in ("pair.01", "pair.02")} == {
        "gpu_1=1000,gpu_2=1000",
        "gpu_0=1000,gpu_1=1000",
    }
    harness.create(a_task("more", pair))
    view = harness.seen()
    refusal = next(refusal for refusal in view.refusals(view.group_of("pair")) if refusal.unit)
    assert refusal.have is not None
    assert (refusal.unit, refusal.have.tolist()) == ("whole devices of gpu", [0, 0, 0])


def test_a_device_can_be_requested_by_its_own_name() -> None:
    named, free = a_service("named", 1, generic="gpu_1=600"), a_service("free", 2, generic="gpu_any=600")
    harness = SchedulerHarness(a_node("n0", generic=TWO), [named, free])
    harness.create(*tasks_of(named, 1))
    harness.create(*tasks_of(free, 2))
    assert assigned_devices(harness, "named.01") == "gpu_1=600"
    assert sorted(assigned_devices(harness, name) for name in ("free.01", "free.02")) == ["", "gpu_0=600"]


@pytest.mark.parametrize(
    "strategy",
    ["spread", "binpack", "random", "best-fit", "gpu-packing", "gpu-clustering", "fgd", "fgd-evolved", "offers"],
)
@pytest.mark.search(1)
@with_tiny(SHORTCUTS)
def test_no_device_is_given_twice_and_no_task_that_fits_waits(strategy: str, seed: int) -> None:
    """Counted task by task from the assigned devices. The seed is in the error message."""
    rng = random.Random(seed)
    gpus = {f"n{number}": rng.randint(0, 4) for number in range(4)}
    nodes = [
        a_node(name, cpus=8, generic=",".join(f"gpu_{at}=1000" for at in range(count))) for name, count in gpus.items()
    ]
    amounts = [rng.choice((100, 300, 460, 999, 1000, 1000, 2000)) for _ in range(4)]
    services = [
        a_service(f"s{number}", 3, cpus=1, generic=f"gpu_any={amount}") for number, amount in enumerate(amounts)
    ]
    harness = SchedulerHarness(nodes, services, host=Host.load(strategy, strict=True), seed=seed, lead=False)
    for service in services:
        harness.create(*tasks_of(service, 3))
    harness.lead()
    left = {name: [1000] * count for name, count in gpus.items()}
    for task in harness.view.tasks():
        for item in task.assigned_generic_resources:
            assert item.discrete_resource_spec is not None
            device = int(item.discrete_resource_spec.kind.removeprefix("gpu_"))
            left[task.node_id][device] -= item.discrete_resource_spec.value
            assert left[task.node_id][device] >= 0, (seed, task.id)
    view = harness.seen()
    free = view.nodes.devices_free("gpu")
    for place, name in enumerate(view.nodes.ids):
        assert free[: len(left[name]), place].tolist() == left[name], seed
    for name in harness.pending():
        assert not view.capacity(view.group_of(harness.task(name).service_id)).any(), (seed, name)


@pytest.mark.search(6)
def test_totals_of_a_branch_match_its_devices(seed: int) -> None:
    """This holds whatever was read in between, and however many nodes a step has."""
    rng = random.Random(seed)
    services = [a_service(f"s{amount}", 9, generic=f"gpu_any={amount}") for amount in (1, 333, 500, 1000, 2000)]
    nodes = [a_node(f"n{at}", generic=",".join(f"gpu_{row}=1000" for row in range(at))) for at in range(5)]
    view = SchedulerHarness(nodes, services).seen()
    for _ in range(6):
        for read in rng.sample([view.nodes.devices_free, view.nodes.family_free], rng.randint(0, 2)):
            read("gpu")
        group = view.group_of(rng.choice(services).id, rng.choice((1, 4)))
        counts = np.minimum(view.capacity(group), np.array([rng.randint(0, 2) for _ in nodes]))
        counts[np.cumsum(counts) > group.count] = 0
        if not counts.any():
            continue
        before = view.nodes.family_free("gpu")
        view = view.after(Placement.of(group.id, counts))
        free = np.stack([view.nodes.generic_free(f"gpu_{row}") for row in range(4)])
        width, depth = split_device_request(group.reservation.devices["gpu"])
        assert free.sum(axis=0).tolist() == (before - counts * width * depth).tolist(), seed
        assert view.nodes.devices_free("gpu").tolist() == free.tolist(), seed
        assert view.nodes.family_free("gpu").tolist() == free.sum(axis=0).tolist(), seed
        assert view.table.devices("gpu").totals[LARGEST_SHARE].tolist() == free.max(axis=0).tolist(), seed
        assert view.table.devices("gpu").totals[IDLE_DEVICES].tolist() == (free == 1000).sum(axis=0).tolist(), seed


@pytest.mark.search(10)
def test_many_nodes_at_once_get_the_same_devices_as_one_after_the_other(seed: int) -> None:
    """Also with ties, without enough room, and with fewer devices than a task wants."""
    rng = np.random.default_rng(seed)
    free = rng.choice((-100, 0, 300, 500, 1000), (rng.integers(1, 5), 3 * MAX_LOOPED_NODES))
    at_once = singly = DeviceTable(list(free))
    for amount in rng.choice((1, 300, 450, 1000, 2000, 3000), 4).tolist():
        nodes = np.sort(rng.choice(3 * MAX_LOOPED_NODES, 2 * MAX_LOOPED_NODES, replace=False))
        counts, request = rng.integers(1, 4, len(nodes)), split_device_request(amount)
        at_once = at_once.with_claims(nodes, counts, *request, None)
        for place in range(len(nodes)):
            singly = singly.with_claims(nodes[place : place + 1], counts[place : place + 1], *request, None)
        assert at_once.rows.tolist() == singly.rows.tolist(), seed
        assert at_once.totals.tolist() == singly.totals.tolist(), seed


@pytest.mark.search(20)
def test_the_capacity_equals_placing_tasks_one_by_one(seed: int) -> None:
    rng = random.Random(seed)
    left = [rng.choice((0, 100, 460, 700, 999, 1000, 1000)) for _ in range(rng.randint(0, 5))]
    amount = rng.choice((1, 100, 333, 460, 999, 1000, 1500, 2000, 3000))
    width, depth = (1, amount) if amount < 1000 else (-(-amount // 1000), 1000)
    found = 0
    state = list(left)
    while sum(free >= depth for free in state) >= width:
        for row in tightest(state, width, depth):
            state[row] -= depth
        found += 1
    free = np.array(left, np.int64).reshape(len(left), 1)
    assert room_of(free, amount, 5000).tolist() == [found], (seed, left, amount)
    assert room_of(free, amount, 1).tolist() == [min(found, 1)], (seed, left, amount)


class FixedDevices(Strategy):
    """Places one task on the first node, on the devices that the test sets."""

    name = "chooses"
    rows: Any = ()

    def place(self, groups: Any, view: Any) -> Plan:
        return Plan((Placement(groups[0].id, np.array([0]), np.array([1]), {"gpu": self.rows}),))


def test_a_strategy_chooses_the_devices() -> None:
    strategy = FixedDevices()
    strategy.rows = ((1,),)
    web = a_service("web", 1, generic="gpu_any=100")
    harness = SchedulerHarness(a_node("n0", generic=TWO), web, a_task("t", web), host=Host(strategy, strict=True))
    assert assigned_devices(harness, "t") == "gpu_1=100"


class LastDevice(Strategy):
    """Fills the first node with room. It names the last device, but only on the nodes of `naming`."""

    name = "last"
    naming: Any = ()

    def place(self, groups: Any, view: Any) -> Plan:
        return place_in_turn(groups, view, self.place_group)

    def place_group(self, group: Any, view: Any) -> Placement:
        node = int((view.capacity(group) > 0).argmax())
        devices = {"gpu": ((1,),) * group.count} if node in self.naming and group.reservation.devices else {}
        return Placement(group.id, np.array([node]), np.array([group.count]), devices)


@pytest.mark.parametrize(("naming", "device"), [((0, 1), "gpu_1"), ((0,), "gpu_0")])
def test_a_corrected_plan_keeps_its_devices_if_each_part_names_them(naming: Any, device: str) -> None:
    strategy = LastDevice()
    strategy.naming = naming
    web = a_service("web", 4, generic="gpu_any=100", preferences=["node.labels.zone"])
    nodes = [a_node(zone, generic=TWO, labels={"zone": zone}) for zone in "ab"]
    tasks = [a_task(f"t{slot}", web, slot=slot) for slot in range(1, 5)]
    harness = SchedulerHarness(nodes, web, tasks, host=Host(strategy, strict=True))
    assert harness.on() == {"a": 2, "b": 2}
    assert [assigned_devices(harness, task.id) for task in tasks] == [f"{device}=100"] * 4


def test_a_group_after_a_corrected_one_keeps_its_devices() -> None:
    strategy = LastDevice()
    strategy.naming = (0,)
    web, other = a_service("web", 2, preferences=["node.labels.zone"]), a_service("zed", generic="gpu_any=100")
    nodes = [a_node(zone, generic=TWO, labels={"zone": zone}) for zone in "ab"]
    harness = SchedulerHarness(nodes, web, other, host=Host(strategy, strict=True))
    harness.create(a_task("w1", web), a_task("w2", web, slot=2), a_task("z", other))
    assert (harness.on("web"), assigned_devices(harness, "z")) == ({"a": 1, "b": 1}, "gpu_1=100")


@pytest.mark.parametrize(
    ("rows", "why"),
    [
        (((2,),), r"the devices \(2,\) of gpu for a task of the group web@1, wanted 1 of them"),
        (((0, 1),), r"the devices \(0, 1\) of gpu"),
        ((), "devices of gpu for 0 tasks of the group web@1, wanted 1"),
        (((0,),), "on device 0 of gpu of node n0, which has 50 of 100 thousandths left"),
    ],
)
def test_invalid_devices_of_a_strategy_are_named(rows: Any, why: str) -> None:
    strategy = FixedDevices()
    strategy.rows = rows
    web, old = a_service("web", 1, generic="gpu_any=100"), a_service("old", 1, generic="gpu_any=950")
    held = (generic_amount("gpu_0", 950),)
    running = a_task("o", old, node="n0", state=TaskState.RUNNING, given=held)
    with pytest.raises(PluginError, match=why):
        SchedulerHarness(
            a_node("n0", generic=TWO), [web, old], running, a_task("t", web), host=Host(strategy, strict=True)
        )


def test_a_task_that_would_move_gives_its_device_back() -> None:
    web = a_service("web", 1, generic="gpu_any=600")
    held = (generic_amount("gpu_1", 600),)
    running = a_task("t", web, node="n0", state=TaskState.RUNNING, given=held)
    harness = SchedulerHarness([a_node("n0", generic=TWO), a_node("n1", generic="gpu_0=1000")], web, running)
    view = harness.seen()
    assert view.nodes.devices_free("gpu").tolist() == [[1000, 1000], [400, 0]]
    moved = view.after(Moves(moves=(Move(TaskId("t"), NodeId("n1"), "a test"),)))
    assert moved.nodes.devices_free("gpu").tolist() == [[1000, 400], [1000, 0]]
    assert view.nodes.devices_free("gpu").tolist() == [[1000, 1000], [400, 0]]


def test_a_task_that_would_move_twice_leaves_nothing_behind() -> None:
    web = a_service("web", 1, generic="gpu_any=600")
    held = (generic_amount("gpu_1", 600),)
    running = a_task("t", web, node="n0", state=TaskState.RUNNING, given=held)
    harness = SchedulerHarness([a_node(f"n{at}", generic=TWO) for at in range(3)], web, running)
    view = harness.seen()
    for target in ("n1", "n2", "n0"):
        view = view.after(Moves(moves=(Move(TaskId("t"), NodeId(target), "a test"),)))
    assert view.nodes.devices_free("gpu").tolist() == [[400, 1000, 1000], [1000, 1000, 1000]]
