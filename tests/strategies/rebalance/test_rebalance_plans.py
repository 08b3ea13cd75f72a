"""Properties of every plan of every shipped strategy, on random clusters with the scheduler's views."""

import hashlib
import os
import random
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace
from plan_checker import PlanChecker, vetted
from support.suite.size_limits import CUTS, SAMPLES, SHORTCUTS, with_tiny

from swarmlab.api import Delete, Service, Task, TaskId, TaskStatus
from swarmlab.plugin import Moves, TaskState, Trigger
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.host import Host
from swarmlab.testing import Case, SchedulerHarness, random_case

MANUAL = Trigger("manual")
#: Strategies with a solver have tests of their own.
STRATEGIES = sorted(name for name in load_installed().strategies if not name.startswith("optimal"))


def case(seed: int) -> Case:
    """Return a random cluster where all tasks run, some nodes with many and some with few."""
    rng = random.Random(seed)
    found = random_case(rng)
    return replace(found, services=tuple(replace(wanted, count=0) for wanted in found.services))


def settled(seed: int, host: Host, order: random.Random | None = None) -> SchedulerHarness:
    """Return the cluster, some services with a policy. `order` is the order in which its objects are created."""
    first = case(seed).desk(host, lead=False)
    rng = random.Random(seed)
    for service in list(first.view.services()):
        label = rng.choice(["", "", "", "never", "plan"])
        if label:
            annotations = replace(service.spec.annotations, labels={"swarmlab.rebalance": label})
            first.change(Service, service.id, spec=replace(service.spec, annotations=annotations))
    first.columns.reset(first.view)
    if order is None:
        return first
    things = [list(first.view.nodes()), list(first.view.services()), list(first.view.tasks())]
    for kind in things:
        order.shuffle(kind)
    # Equal ages, so that tasks differ only by their ids.
    harness = SchedulerHarness(*[kind for kind in things if kind], host=host, lead=False)
    harness.columns.reset(harness.view)
    return harness


def plan(harness: SchedulerHarness, host: Host, trigger: Trigger = MANUAL) -> Moves:
    return host.rebalance(harness.seen(host), trigger)


def make(harness: SchedulerHarness, moves: Moves) -> None:
    for move in moves.moves:
        old = harness.task(move.task)
        running = TaskStatus(state=TaskState.RUNNING)
        harness.create(replace(old, id=TaskId(f"{old.id}+"), node_id=move.to, status=running))
        harness.propose(Delete(Task, old.id))
    harness.columns.reset(harness.view)


@pytest.mark.search(1)
@pytest.mark.parametrize("strategy", STRATEGIES)
@with_tiny(SHORTCUTS, SAMPLES)
def test_a_static_load_needs_no_second_run(strategy: str, seed: int) -> None:
    """Strategies that move tasks find 0 moves in the second run, all others in the first."""
    host = Host.load(strategy, ("affinity",), strict=True)
    # Without waiting tasks, make-room has no reason to move others.
    moves_tasks = next(info for info in host.strategies() if info.active).rebalances and strategy != "make-room"
    for number in range(seed, seed + (10 if moves_tasks else 2)):
        harness = settled(number, host)
        first = plan(harness, host)
        assert moves_tasks or first.moves == (), f"seed {number}"
        make(harness, first)
        again = plan(harness, host)
        assert again.moves == (), f"{strategy}, seed {number}: {again.moves}"
        assert again.imbalance_before == pytest.approx(first.imbalance_after, abs=1e-5), f"seed {number}"


def test_random_clusters_need_moves() -> None:
    """Otherwise the searches of this file would examine nothing."""
    host = Host.load("rebalance", strict=True)
    assert sum(len(plan(settled(seed, host), host).moves) for seed in range(20)) > 5


@pytest.mark.search(1)
@with_tiny(SHORTCUTS, SAMPLES, CUTS)
def test_a_plan_can_be_carried_out_in_its_order(seed: int) -> None:
    """No node is overcommitted while the old task still runs. Only allowed tasks move, and only to allowed nodes."""
    host = Host.load("rebalance", strict=True)
    for number in range(seed, seed + 25):
        harness = settled(number, host)
        found = vetted(harness, MANUAL)
        assert PlanChecker(harness.view).objections(found.moves) == [], f"seed {number}"
        assert all("wait for this one" in str(move.why) for move in found.refused), f"seed {number}: {found.refused}"


def test_the_checker_finds_errors() -> None:
    """It finds the errors that it looks for."""
    host = Host.load("rebalance", strict=True)
    found: set[str] = set()
    missing = {"there already", "takes no tasks", "booked", "does not hold", "of the service there"}
    for seed in range(200):
        if not missing:
            break
        harness = settled(seed, host)
        moves = plan(harness, host).moves
        nodes = [node.id for node in harness.view.nodes()]
        for move in moves:
            found |= {
                why.partition(": ")[2].strip("0123456789 ")
                for to in nodes
                for why in PlanChecker(harness.view).objections([replace(move, to=to)])
            }
        if moves:
            twice = PlanChecker(harness.view).objections([moves[0], moves[0]])
            assert any("moves twice" in why for why in twice)
        missing = {word for word in missing if not any(word in why for why in found)}
    assert not missing, found


@pytest.mark.search(15)
@with_tiny(SHORTCUTS, SAMPLES, CUTS)
def test_moves_go_only_where_the_scheduler_would_place_them(seed: int) -> None:
    """The hooks of the scheduler confirm that each target has room and no refusal after the earlier moves."""
    host = Host.load("rebalance", ("affinity",), strict=True)
    harness = settled(seed, host)
    view = harness.seen(host)
    branch = view
    for move in vetted(harness, MANUAL).moves:
        task = view.task(move.task)
        assert task is not None
        group = view.group_of(task.service)
        at = view.nodes.index(move.to)
        assert at is not None
        assert branch.capacity(group)[at] > 0, f"seed {seed}: {move}"
        assert not any(refusal.mask[at] for refusal in branch.refusals(group)), f"seed {seed}: {move}"
        branch = branch.after(Moves(moves=(move,)))


@pytest.mark.search(6)
def test_the_order_in_which_things_came_decides_nothing(seed: int) -> None:
    """Nodes, services and tasks are each created in another order."""
    host = Host.load("rebalance", strict=True)
    straight = plan(settled(seed, host, random.Random(0)), host)
    for other in (1, 2):
        assert plan(settled(seed, host, random.Random(other)), host) == straight, f"seed {seed}"


def test_the_hash_seed_decides_nothing() -> None:
    code = (
        "import hashlib, test_rebalance_plans as t; from swarmlab.plugin import Host; "
        "host = Host.load('rebalance', strict=True); "
        "text = repr([t.plan(t.settled(seed, host), host) for seed in range(5, 15)]); "
        "print(hashlib.sha256(text.encode()).hexdigest())"
    )
    digests = {
        subprocess.run(
            [sys.executable, "-c", code],
            env={
                **os.environ,
                "PYTHONHASHSEED": seed,
                "PYTHONPATH": os.pathsep.join(map(str, Path(__file__).parents[:3])),
            },
            capture_output=True,
            check=True,
            text=True,
        ).stdout
        for seed in ("1", "4242")
    }
    host = Host.load("rebalance", strict=True)
    text = repr([plan(settled(seed, host), host) for seed in range(5, 15)])
    assert digests == {f"{hashlib.sha256(text.encode()).hexdigest()}\n"}


def test_nothing_at_all_is_balanced() -> None:
    host = Host.load("rebalance", strict=True)
    harness = SchedulerHarness(host=host)
    assert plan(harness, host) == Moves()
