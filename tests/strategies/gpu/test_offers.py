"""Strategy `offers`, its prices of shares, and the published rule `fgd-evolved`."""

import itertools
import random

import numpy as np
import pytest
from support.suite.size_limits import CUTS, SAMPLES, SHORTCUTS, with_tiny
from swarmlab_strategies.gpu.offers import OffersStrategy
from swarmlab_strategies.gpu.share_prices import LEVELS, price_room
from swarmlab_strategies.gpu.typical_tasks import SizedTask, parse_typical_tasks

from swarmlab.api import (
    Availability,
    Node,
    NodeSpec,
    PluginError,
    Task,
    TaskState,
    format_generic_resources,
    generic_amount,
)
from swarmlab.plugin_host.host import Host
from swarmlab.studies.reproduce.machine_bound import create_linear_program
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

GIB = 1 << 30


def gpus(count):
    return ",".join(f"gpu_{number}=1000" for number in range(count))


def cluster(nodes, typical="", services=(), strategy="offers"):
    return SchedulerHarness(nodes, services, host=Host.load(strategy, parameters={"typical": typical}, strict=True))


def occupy(harness, node, *used):
    for number, amount in enumerate(used):
        if amount:
            given = (generic_amount(f"gpu_{number}", amount),)
            harness.create(a_task(f"{node}.{number}", node=node, state=TaskState.RUNNING, given=given))


def place(harness, name="t", **needs):
    harness.create(a_task(name, **needs))
    task = harness.task(name)
    return task.node_id, format_generic_resources(task.assigned_generic_resources)


# Prices


def fewest_devices(shares):
    """Solve the linear program with every content of a device as a column."""
    solver = create_linear_program()
    counts = itertools.product(*(range(1000 // share + 1) for share in shares))
    contents = [each for each in counts if np.dot(each, list(shares)) <= 1000]
    devices = [solver.NumVar(0, solver.infinity(), "") for _ in contents]
    for at, weight in enumerate(shares.values()):
        solver.Add(sum(content[at] * used for content, used in zip(contents, devices, strict=True)) >= weight)
    solver.Minimize(sum(devices))
    assert solver.Solve() == solver.OPTIMAL
    return solver.Objective().Value()


@pytest.mark.search(20)
def test_prices_add_up_to_the_fewest_devices(seed):
    rng = random.Random(seed)
    weights = {share: rng.uniform(1, 99) for share in rng.sample(range(120, 1000), rng.randint(1, 5))}
    total = sum(weights.values())
    shares = {share: 2 ** (round(LEVELS * np.log2(weight / total)) / LEVELS) for share, weight in weights.items()}
    worth = price_room(weights)
    assert sum(weight * worth[share] for share, weight in shares.items()) / 1000 == pytest.approx(
        fewest_devices(shares)
    )
    assert all((worth[share:] >= worth[:-share] + worth[share] - 1e-5).all() for share in shares)


def test_a_share_that_fits_beside_large_ones_is_free():
    worth = price_room({810: 100, 160: 10, 470: 50})
    assert [worth[room] for room in (160, 190, 469, 470, 530, 810, 1000)] == [0, 0, 0, 500, 500, 1000, 1000]


def test_shares_that_fill_devices_cost_their_size():
    assert price_room(dict.fromkeys(range(1, 700), 1))[::100].tolist() == pytest.approx(range(0, 1001, 100))


# Places


def test_a_share_leaves_a_gap_to_the_task_that_fills_it():
    """The tightest gap for 230 is 350. But 320 fills that one, and two of 230 fill the gap of 480."""
    harness = cluster([a_node("n0", generic=gpus(2))], "0/650=10,0/320=20,0/520=10,0/230=30")
    occupy(harness, "n0", 650, 520)
    assert place(harness, generic="gpu_any=230") == ("n0", "gpu_1=230")


def test_of_equal_prices_a_share_takes_the_gap_that_is_most_frequent():
    harness = cluster([a_node("n0", generic=gpus(8))], ",".join(f"0/{share}=1" for share in range(100, 600, 100)))
    occupy(harness, "n0", 600, 500, 500, 500, 500, 500, 500, 1000)
    assert place(harness, generic="gpu_any=100") == ("n0", "gpu_1=100")


@pytest.mark.parametrize("needs", [{"cpus": 14}, {"memory": 56 * GIB}], ids=["cpu", "memory"])
def test_a_task_without_devices_strands_none(needs):
    nodes = [a_node(f"n{at}", cpus=size, memory=4 * size * GIB, generic=gpus(2)) for at, size in enumerate((16, 32))]
    assert place(cluster(nodes, "8/1000/32768=1"), **needs)[0] == "n1"


def test_the_last_whole_node_stays_for_a_wide_task():
    nodes = [a_node("n0", generic=gpus(8)), a_node("n1", generic=gpus(2))]
    assert place(cluster(nodes, "0/1000=99,0/8000=1"), generic="gpu_any=1000")[0] == "n1"
    assert place(cluster(nodes, "0/1000=99"), generic="gpu_any=1000")[0] == "n0"


@pytest.mark.parametrize("typical", ["", "0/1000 & node.labels.gpu==rare = 1, 0/1000=1"], ids=["learned", "given"])
def test_a_scarce_model_stays_for_the_tasks_that_need_it(typical):
    picky = a_service("picky", 1, generic="gpu_any=1000", constraints=("node.labels.gpu==rare",))
    nodes = [a_node(f"n{at}", generic=gpus(2), labels={"gpu": model}) for at, model in enumerate(("rare", "usual"))]
    harness = cluster(nodes, typical, [picky])
    harness.create(*tasks_of(picky, 1))
    assert place(harness, generic="gpu_any=1000")[0] == "n1"


def test_running_tasks_without_a_service_are_typical():
    harness = cluster([a_node("n0", generic=gpus(8)), a_node("n1", generic=gpus(8)), a_node("n2", generic=gpus(2))])
    assert place(harness, "wide", generic="gpu_any=8000")[0] == "n0"
    assert place(harness, generic="gpu_any=1000")[0] == "n2"


def test_a_drained_node_offers_no_room():
    nodes = [a_node(f"n{at}", generic=gpus(8)) for at in range(3)]
    scores = []
    for drained in (False, True):
        harness = cluster(
            [*nodes, a_node("n3", generic=gpus(2))], "0/1000=9,0/8000=1", [a_service("web", 0, generic="gpu_any=1000")]
        )
        for node in nodes[1:] if drained else ():
            harness.change(Node, node.id, spec=NodeSpec(availability=Availability.DRAIN))
        view = harness.seen()
        scores.append(view.scores(view.group_of("web"))[0])
    assert scores[1] < scores[0] < 1


@pytest.mark.long
@pytest.mark.parametrize("strategy", ["offers", "fgd-evolved"])
@pytest.mark.search(4)
@with_tiny(SHORTCUTS, SAMPLES, CUTS)
def test_cached_tables_give_the_scores_of_a_new_strategy(strategy, seed):
    """Tasks and nodes come and go, also nodes with more devices than any before."""
    rng = random.Random(seed)
    typical = "2/470=5,1/810=4,4/1000=9,8/4000=1,1/230&node.labels.gpu==a=2"
    services = [
        a_service(f"s{at}", 0, cpus=rng.choice((0, 1, 4)), memory=rng.choice((0, 8)) * GIB, generic=generic)
        for at, generic in enumerate(("", "gpu_any=230", "gpu_any=470", "gpu_any=810", "gpu_any=1000", "gpu_any=2000"))
    ]
    harness = cluster([a_node("n", cpus=8)], typical, services, strategy)
    for step in range(40):
        if step % 8 == 1:
            sizes = {"cpus": rng.choice((8, 32)), "memory": rng.choice((16, 64)) * GIB}
            harness.create(
                a_node(f"n{99 - step}", generic=gpus(1 + step // 8), labels={"gpu": rng.choice("ab")}, **sizes)
            )
        service = rng.choice(services)
        view = harness.seen()
        group = view.group_of(service.id)
        new = Host.load(strategy, parameters={"typical": typical}, strict=True).strategy
        assert view.scores(group).tolist() == new.score(group, view.nodes, view).values.tolist(), step
        harness.create(a_task(f"t{step}", service, slot=step + 1))
        if step % 5 == 4:
            harness.remove(Task, f"t{step - 3}")


def test_many_different_typical_tasks_make_small_tables():
    rng = random.Random(1)
    typical = ",".join(
        f"{rng.uniform(0.1, 99):.3f}/{rng.choice((250, 500, 1000, 2000, 8000))}/{rng.randrange(99_999)}"
        f"&node.hostname!=n{number % 200}=1"
        for number in range(2000)
    )
    harness = cluster([a_node("n0", generic=gpus(2))], typical)
    assert place(harness, generic="gpu_any=500") == ("n0", "gpu_0=500")
    assert harness.host.strategy._offers.demand.weight.shape == (64, 32)


def test_memory_is_part_of_a_typical_task_only_where_it_counts():
    assert parse_typical_tasks("1.5/460/2=3", with_memory=True) == {SizedTask(1_500_000_000, 460, (), 2 << 20): 3}
    with pytest.raises(PluginError, match=r"typical has '1/460/2=3', wanted CPUS/THOUSANDTHS=WEIGHT"):
        Host.load("fgd", parameters={"typical": "1/460/2=3"}, strict=True)


@pytest.mark.parametrize("entry", ["1/460/x=3", "1/460/-1=3", "1/460/1/1=3", "1/460/1e30=3", f"1/{10**30}=3"])
def test_an_invalid_typical_task_is_named(entry):
    with pytest.raises(PluginError, match=rf"offers.*typical has '{entry}', wanted CPUS/THOUSANDTHS\[/MIB\]=WEIGHT"):
        OffersStrategy(typical=entry)
