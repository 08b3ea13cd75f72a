"""Strategy `fgd` compared with a plain implementation of its definition, and the other strategies of that paper."""

import random

import numpy as np
import pytest
from support.suite.size_limits import SHORTCUTS, with_tiny
from swarmlab_strategies.gpu.fgd import Fgd, TypicalTask, TypicalWorkload, parse_typical_tasks

from swarmlab.api import (
    Annotations,
    Node,
    NodeSpec,
    PluginError,
    TaskState,
    format_generic_resources,
    generic_amount,
)
from swarmlab.plugin import Placement
from swarmlab.plugin_host.host import Host
from swarmlab.testing import CHECKS, SchedulerHarness, a_node, a_service, a_task, assert_conforms, tasks_of

CPU = 10**9
#: tests/testing/test_conformance.py has the other one for all strategies.
HERE = sorted(CHECKS.keys() - {"hash-seed"})


def fragmentation(cpu: int, devices: list[int], weights: dict[TypicalTask, float], model: str = "") -> float:
    """Return F of one node, as in section 3.2 of the paper. A constraint names a model that the task excludes."""
    total = 0.0
    for (cpus, amount, refused), weight in weights.items():
        width, depth = (1, amount) if amount < 1000 else (amount // 1000, 1000)
        runs = cpus <= cpu and amount > 0 and sum(free >= depth for free in devices) >= width and model not in refused
        total += weight * (sum(free for free in devices if free < depth) if runs else sum(devices))
    return total / sum(weights.values())


def drawn_weights(rng: random.Random, refused: tuple[str, ...] = ("",)) -> dict[TypicalTask, float]:
    amounts = (0, 100, 460, 810, 1000, 2000, 4000)
    drawn = [
        (rng.randint(0, 8) * CPU, rng.choice(amounts), tuple(rng.choice(refused))) for _ in range(rng.randint(1, 8))
    ]
    return {TypicalTask(*needs): rng.randint(1, 9) for needs in drawn}


def drawn_node(rng: random.Random) -> tuple[int, list[int]]:
    return rng.randint(0, 8) * CPU, [rng.choice((0, 150, 540, 900, 1000, 1000)) for _ in range(4)]


@pytest.mark.search(15)
def test_fragments_are_those_of_the_definition(seed: int) -> None:
    """Nodes are of kind A or B; tasks exclude A, B or none."""
    allowed = {(): np.array([True, True]), ("A",): np.array([False, True]), ("B",): np.array([True, False])}
    rng = random.Random(seed)
    weights = drawn_weights(rng, ("", "A", "B"))
    nodes = [drawn_node(rng) for _ in range(5)]
    cpu = np.array([node[0] for node in nodes], np.int64)
    free = np.array([node[1] for node in nodes], np.int64).T
    kinds = np.array([rng.randrange(2) for _ in nodes])
    expected = [fragmentation(*node, weights, "AB"[kind]) for node, kind in zip(nodes, kinds, strict=True)]
    assert np.allclose(TypicalWorkload(weights, allowed).fragments(cpu, free, kinds), expected), seed


def test_an_example_by_hand() -> None:
    """Half of the tasks need a whole device and two cores, half need 400 thousandths and one core.

    The node has 2 cores, and devices with 1000 and 300 left. The first kind fits: it cannot use 300. The second kind
    fits: it cannot use 300 either. With a share on the first device, 600 + 300 are left: the first kind cannot use
    these 900, and the second cannot use 300. With one core left the first kind does not fit anyway.
    """
    typical = TypicalWorkload({TypicalTask(2 * CPU, 1000): 1.0, TypicalTask(CPU, 400): 1.0})
    states = typical.fragments(np.array([2, 2, 1]) * CPU, np.array([[1000, 600, 1000], [300, 300, 300]]))
    assert states.tolist() == [300.0, 600.0, (1300 + 300) / 2]


@pytest.mark.parametrize("steps", [0, 100])
@pytest.mark.search(2)
@with_tiny(SHORTCUTS)
def test_it_goes_where_fragmentation_grows_least(steps: int, seed: int) -> None:
    """Node and device equal the best of all choices, while one strategy instance is used for a series of states."""
    rng = random.Random(seed)
    weights = drawn_weights(rng) | {TypicalTask(CPU, 500): 3.0}
    text = ",".join(f"{cpus // CPU}/{amount}={weight}" for (cpus, amount, _), weight in weights.items())
    state = {f"n{number}": drawn_node(rng) for number in range(4)}
    nodes = [
        a_node(name, cpus=cpu / CPU, generic=",".join(f"gpu_{at}=1000" for at in range(4)))
        for name, (cpu, _) in state.items()
    ]
    harness = SchedulerHarness(nodes, host=Host.load("fgd", parameters={"typical": text, "steps": steps}, strict=True))
    for name, (_, devices) in state.items():
        for at, free in enumerate(devices):
            if free < 1000:
                held = (generic_amount(f"gpu_{at}", 1000 - free),)
                harness.create(a_task(f"{name}.{at}", node=name, state=TaskState.RUNNING, given=held))
    for number in range(8):
        cpus, amount = rng.choice((0, 1)), rng.choice((100, 460, 540, 810))
        grown: dict[tuple[str, int], float] = {}
        for name, (cpu, devices) in state.items():
            for at, free in enumerate(devices):
                if free >= amount and cpu >= cpus * CPU:
                    after = [*devices[:at], free - amount, *devices[at + 1 :]]
                    grown[name, at] = fragmentation(cpu - cpus * CPU, after, weights) - fragmentation(
                        cpu, devices, weights
                    )
        harness.create(a_task(f"t{number}", cpus=cpus, generic=f"gpu_any={amount}"))
        task = harness.task(f"t{number}")
        if not grown:
            assert task.id in harness.pending(), (seed, number)
            continue
        [item] = task.assigned_generic_resources
        assert item.discrete_resource_spec is not None
        chosen = (task.node_id, int(item.discrete_resource_spec.kind.removeprefix("gpu_")))
        least = min(grown.values())
        if steps:
            worth = {key: int(steps / (1 + np.exp(value / 1000)) + 1e-9) for key, value in grown.items()}
            assert worth[chosen] >= max(worth.values()) - 1, (seed, number)
        else:
            assert grown[chosen] == pytest.approx(least, abs=2.0), (seed, number)
        cpu, devices = state[task.node_id]
        devices = [*devices]
        devices[chosen[1]] -= amount
        state[task.node_id] = (cpu - cpus * CPU, devices)


def test_what_is_typical_is_learned_from_what_runs_and_what_waits() -> None:
    """If the typical tasks need whole devices, a share goes to a used device, even on a fuller node."""
    whole, share = a_service("whole", 9, generic="gpu_any=1000"), a_service("share", 1, generic="gpu_any=200")
    nodes = [a_node("n0", generic="gpu_0=1000,gpu_1=1000"), a_node("n1", generic="gpu_0=1000,gpu_1=1000")]
    harness = SchedulerHarness(nodes, [whole, share], host=Host.load("fgd", strict=True))
    harness.create(a_task("w", whole, node="n1", state=TaskState.RUNNING, given=(generic_amount("gpu_0", 1000),)))
    harness.create(a_task("s", share, node="n1", state=TaskState.RUNNING, given=(generic_amount("gpu_1", 200),)))
    harness.create(a_task("t", share))
    assert harness.task("t").node_id == "n1"
    assert format_generic_resources(harness.task("t").assigned_generic_resources) == "gpu_1=200"


@pytest.mark.parametrize("typical", ["", "0/1000 & node.labels.gpu!=A = 9, 0/400=1"])
def test_a_share_goes_where_the_typical_tasks_may_not_run(typical: str) -> None:
    """Both nodes are empty, and most tasks need whole devices of model B. So a share takes the node with model A."""
    whole = a_service("whole", 9, generic="gpu_any=1000", constraints=("node.labels.gpu != A",))
    share = a_service("share", 1, generic="gpu_any=400")
    nodes = [a_node(f"n{at}", generic="gpu_0=1000,gpu_1=1000", labels={"gpu": "BA"[at]}) for at in range(2)]
    harness = SchedulerHarness(
        nodes, [whole, share], host=Host.load("fgd", parameters={"typical": typical}, strict=True)
    )
    harness.create(a_task("w", whole, node="n0", state=TaskState.RUNNING, given=(generic_amount("gpu_0", 1000),)))
    harness.create(a_task("s", share))
    assert harness.task("s").node_id == "n1"
    # The label moves to the other node: the same instance follows.
    for node, model in (("n0", "A"), ("n1", "B")):
        harness.change(Node, node, spec=NodeSpec(annotations=Annotations(labels={"gpu": model})))
    harness.create(a_task("s2", share))
    assert harness.task("s2").node_id == "n0"


def test_several_tasks_of_a_group_take_their_devices_one_by_one() -> None:
    web = a_service("web", 6, generic="gpu_any=300", preferences=("node.labels.zone",))
    nodes = [a_node(f"n{at}", generic="gpu_0=1000,gpu_1=1000", labels={"zone": "ab"[at % 2]}) for at in range(2)]
    harness = SchedulerHarness(nodes, web, host=Host.load("fgd", parameters={"typical": "0/1000=1"}, strict=True))
    harness.create(*tasks_of(web, 6))
    assert harness.on() == {"n0": 3, "n1": 3}
    kinds = [format_generic_resources(harness.task(f"web.0{slot}").assigned_generic_resources) for slot in range(1, 7)]
    assert kinds == ["gpu_0=300"] * 6


def test_without_devices_it_places_all_the_same() -> None:
    assert_conforms("fgd", cases=8, checks=HERE, strict=True)


@pytest.mark.parametrize("strategy", ["best-fit", "gpu-packing", "gpu-clustering"])
def test_the_other_strategies_of_the_paper_conform(strategy: str) -> None:
    assert_conforms(strategy, cases=8, checks=HERE, strict=True)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("3", "typical has '3', wanted CPUS/THOUSANDTHS=WEIGHT"),
        ("3/460=0", "typical has '3/460=0'"),
        ("3/-1=2", "typical has '3/-1=2'"),
        ("nan/1=2", "typical has 'nan/1=2'"),
        (" , ", "typical is ' , ', wanted"),
        ("3/1 & gpu = 2", "typical: affinity ' gpu ', character 2: expected service"),
        ("3/1 & node.labels.a/b==T4 = 2", "typical: constraint .* the key 'node.labels.a/b' is not valid"),
        ("3/1&service==web=2", "typical has 'service==web', wanted a constraint, such as node.labels.gpu==T4"),
    ],
)
def test_typical_tasks_that_cannot_be_read(text: str, why: str) -> None:
    with pytest.raises(PluginError, match=why):
        parse_typical_tasks(text)


def test_steps_below_none_are_refused() -> None:
    with pytest.raises(PluginError, match="steps is -1, wanted 0"):
        Fgd(steps=-1)


def test_gpu_packing_prefers_devices_in_use_then_nodes_in_use() -> None:
    share = a_service("share", 3, generic="gpu_any=400")
    two = "gpu_0=1000,gpu_1=1000"
    harness = SchedulerHarness(
        [a_node("n0", generic=two), a_node("n1", generic=two)], share, host=Host.load("gpu-packing", strict=True)
    )
    harness.create(a_task("old", share, node="n1", state=TaskState.RUNNING, given=(generic_amount("gpu_0", 500),)))
    view = harness.seen()
    assert view.scores(view.group_of("share")).tolist() == [0.31, 0.95]
    harness.create(a_task("first", share))
    harness.create(a_task("second", share))
    placed = [
        (harness.task(name).node_id, format_generic_resources(harness.task(name).assigned_generic_resources))
        for name in ("first", "second")
    ]
    assert placed == [("n1", "gpu_0=400"), ("n1", "gpu_1=400")]


def test_gpu_clustering_keeps_classes_apart() -> None:
    share, whole = a_service("share", 2, generic="gpu_any=400"), a_service("whole", 2, generic="gpu_any=1000")
    two = "gpu_0=1000,gpu_1=1000"
    host = Host.load("gpu-clustering", strict=True)
    harness = SchedulerHarness([a_node(f"n{at}", generic=two) for at in range(3)], [share, whole], host=host)
    harness.create(a_task("s", share, node="n0", state=TaskState.RUNNING, given=(generic_amount("gpu_0", 400),)))
    harness.create(a_task("w", whole))
    harness.create(a_task("w2", whole))
    harness.create(a_task("s2", share))
    assert [harness.task(name).node_id for name in ("w", "w2", "s2")] == ["n1", "n1", "n0"]


def test_best_fit_measures_what_is_left_by_the_largest_node() -> None:
    """Weights 1 and 1: 1 - ((4 - 1) / 8 + (1.5 - 0.5) / 2) / 2, and so on; rounded down to quarters."""
    nodes = [
        a_node("n0", cpus=4, generic="gpu_0=1000,gpu_1=500"),
        a_node("n1", cpus=8, generic="gpu_0=1000,gpu_1=1000"),
    ]
    web = a_service("web", 1, cpus=1, generic="gpu_any=500")
    for steps, expected in ((0, [1 - (3 / 8 + 1 / 2) / 2, 1 - (7 / 8 + 1.5 / 2) / 2]), (4, [0.5, 0.0])):
        host = Host.load("best-fit", parameters={"memory_weight": 0, "steps": steps}, strict=True)
        harness = SchedulerHarness(nodes, web, host=host)
        view = harness.seen()
        assert view.scores(view.group_of("web")).tolist() == pytest.approx(expected, abs=1e-5)


def test_the_published_dot_product_takes_the_smallest_by_the_largest_node() -> None:
    nodes = [a_node("n0", cpus=4, generic="gpu_0=1000"), a_node("n1", cpus=8, generic="gpu_0=1000,gpu_1=1000")]
    web = a_service("web", 1, cpus=2, generic="gpu_any=500")
    settings = {"largest": False, "scale": "largest", "memory": False, "steps": 100}
    harness = SchedulerHarness(nodes, web, host=Host.load("dotproduct", parameters=settings, strict=True))
    view = harness.seen()
    products = [(2 / 8 * 4 / 8 + 0.5 / 2 * 1 / 2) / 2, (2 / 8 + 0.5 / 2) / 2]
    expected = [int(100 * (1 - product)) / 100 for product in products]
    assert view.scores(view.group_of("web")).tolist() == expected
    with pytest.raises(PluginError, match="scale is 'tiny', wanted node or largest"):
        Host.load("dotproduct", parameters={"scale": "tiny"}, strict=True)


@pytest.mark.search(2)
@with_tiny(SHORTCUTS)
def test_the_cache_of_best_fit_follows_changes(seed: int) -> None:
    """An instance that saw several branches returns the same scores as a new one."""
    rng = random.Random(seed)
    nodes = [a_node(f"n{at}", cpus=rng.choice((4, 8)), generic="gpu_0=1000,gpu_1=1000,fpga=4") for at in range(30)]
    resources = ("gpu_any=300", "gpu_any=1000", "fpga=1", "")
    services = [a_service(f"s{at}", 40, cpus=at % 2, generic=resource) for at, resource in enumerate(resources)]
    host, other = (Host.load("best-fit", strict=True) for _ in range(2))
    view = SchedulerHarness(nodes, services, host=host).seen()
    for _ in range(12):
        group = view.group_of(rng.choice(services).id, 40)
        if rng.random() < 0.8:
            view.scores(group)
        counts = np.minimum(view.capacity(group), rng.choice((1, 2)))
        counts[rng.sample(range(30), rng.choice((29, 20, 5)))] = 0
        view = view.after(Placement.of(group.id, counts))
    group = view.group_of("s0")
    assert view.scores(group).tolist() == other.score(group, view)[0].values.tolist(), seed
