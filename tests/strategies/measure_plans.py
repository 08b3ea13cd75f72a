"""Measures the quality of plans: python tests/strategies/measure_plans.py CASE

The real scheduler places or moves the tasks of generated clusters and of public instances. This script checks and
scores the placements itself. The searches count steps, so the figures do not depend on the speed of the machine.
docs/reference/benchmarks.md has the results, and says where to get the public instances.
"""

import argparse
import gzip
import json
import math
import os
import random
import sys
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from importlib.metadata import distributions
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from swarmlab.plugin import HOUR, TaskState, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.testing import MIB, SchedulerHarness, a_node, a_service, a_task

SEEDS = (0, 1, 2)
#: Sizes are thousandths of a CPU and MiB. A third number is the amount of a generic resource.
NODE_SIZES = [(8000, 32768), (8000, 16384), (16000, 32768), (16000, 65536)]
TASK_SIZES = [
    (cpu, memory)
    for cpu in (100, 250, 500, 750, 1000, 1500, 2000, 3000)
    for memory in (256, 512, 1024, 1536, 2048, 3072, 4096, 6144, 8192)
    if 0.5 <= memory / cpu <= 11
]
#: {(benchmark, items): classes}. The first instance of each in three dimensions has a known optimum.
VECTORPACK = {
    ("Panigrahy", 60): "1236789",
    ("Panigrahy", 120): "1236789",
    ("New", 60): "123456",
    ("New", 120): "1345",
    ("Triplet", 60): "F",
    ("Triplet", 120): "F",
}
#: The goal of docs/guides/cost-functions.md.
TRAFFIC_GOAL = """
from swarmlab.plugin import hookimpl

@hookimpl
def swarmlab_cost(contents):
    senders, receivers, rates = zip(*{flows}, strict=True)
    return rates @ (contents.share_of(senders) - contents.share_of(receivers)).clip(0)
"""

#: {(service, slot): node}. Services and nodes are indexes into the lists of a `PlacementInstance`.
TaskNodes = dict[tuple[int, int], int]


@dataclass
class PlacementInstance:
    """The sizes of nodes, and for each service the size and number of its tasks."""

    nodes: list[Sequence[int]]
    sizes: list[Sequence[int]]
    replicas: list[int]
    #: {service: service with which it may share no node}
    avoids: dict[int, int] = field(default_factory=dict)


def generate_services(nodes: list[Sequence[int]], replicas: Sequence[int], rng: random.Random) -> PlacementInstance:
    """Return an instance with random services, added until they reserve 60 % of the CPUs or of the memory."""
    instance, left = PlacementInstance(nodes, [], []), 0.6 * np.sum(nodes, axis=0)
    while (left > 0).all():
        instance.sizes.append(rng.choice(TASK_SIZES))
        instance.replicas.append(rng.choice(replicas))
        left -= np.multiply(instance.sizes[-1], instance.replicas[-1])
    return instance


def find_file(pattern: str) -> Path:
    """Return a file of the public data, or end the script."""
    folder = Path(os.environ.get("SWARMLAB_DATA") or "data")
    if not (found := sorted(folder.glob(pattern))):
        sys.exit(f"NOT MEASURED: {folder / pattern} is missing; see SWARMLAB_DATA in docs/reference/benchmarks.md")
    return found[0]


def check_placement(instance: PlacementInstance, placement: TaskNodes) -> np.ndarray:
    """Assert that all tasks are placed by the rules. Return the reserved shares, with a row for each node."""
    assert len(placement) == sum(instance.replicas), f"{len(placement)} of {sum(instance.replicas)} tasks have a node"
    reserved = np.zeros_like(instance.nodes)
    present = {(service, node) for (service, _), node in placement.items()}
    for (service, _), node in placement.items():
        reserved[node] += instance.sizes[service]
        assert (reserved[node] <= instance.nodes[node]).all(), f"node {node} is overfull"
        assert (instance.avoids.get(service), node) not in present, f"node {node} breaks an anti-affinity"
    return reserved / instance.nodes


def to_resources(size: Sequence[int]) -> dict[str, object]:
    """Convert a size to arguments of the builders. Half a nano-CPU is added, because they round down."""
    generic = f"disk={size[2]}" if any(size[2:]) else ""
    return {"cpus": size[0] / 1000 + 0.5e-9, "memory": size[1] * MIB, "generic": generic}


def run_scheduler(instance: PlacementInstance, host: Host, running: TaskNodes) -> SchedulerHarness:
    """Return a scheduler that has received all tasks together, and placed those that are not running."""
    objects = [a_node(f"n{node:05}", **to_resources(size)) for node, size in enumerate(instance.nodes)]
    for index, (size, replicas) in enumerate(zip(instance.sizes, instance.replicas, strict=True)):
        labels = {"swarmlab.rebalance.allow": "one-replica"}
        if index in instance.avoids:
            labels["swarmlab.affinity.apart"] = f"service!=s{instance.avoids[index]}"
        objects.append(service := a_service(f"s{index}", replicas, labels=labels, **to_resources(size)))
        for slot in range(1, replicas + 1):
            node = running.get((index, slot))
            where = {} if node is None else {"node": f"n{node:05}", "state": TaskState.RUNNING}
            objects.append(a_task(f"s{index}.{slot}", service, slot=slot, **where))
    return SchedulerHarness(objects, host=host)


def place(instance: PlacementInstance, strategy: str, *plugins: str, **parameters: object) -> TaskNodes:
    """Return the checked placement of a strategy."""
    host = Host.load(strategy, ["affinity", *plugins], parameters, strict=True)
    tasks = run_scheduler(instance, host, {}).view.tasks()
    placement = {(int(task.service_id[1:]), task.slot): int(task.node_id[1:]) for task in tasks if task.node_id}
    check_placement(instance, placement)
    return placement


def count_packed_nodes(instance: PlacementInstance) -> list[int]:
    """Return the numbers of nodes that `optimal` and `binpack` use."""
    placements = place(instance, "optimal", objective="pack"), place(instance, "binpack")
    return [len(set(placement.values())) for placement in placements]


def move_with_swarmlab(instance: PlacementInstance, start: TaskNodes) -> TaskNodes:
    """Return the placement after one plan of `rebalance`."""
    harness = run_scheduler(instance, Host.load("rebalance", [], {"slack": 0.1}, strict=True), start)
    harness.pass_time(HOUR)  # Young tasks do not move.
    placement = dict(start)
    for move in harness.host.rebalance(harness.seen(), Trigger("manual")).moves:
        task = harness.task(move.task)
        placement[int(task.service_id[1:]), task.slot] = int(move.to[1:])
    return placement


def move_with_meta(instance: PlacementInstance, start: TaskNodes, moves: int) -> TaskNodes:
    """Return the placement after the local search of Meta's Rebalancer, which stops after `moves`."""
    from rebalancer import ProblemSolver

    tasks, nodes = {str(task): task for task in start}, dict(enumerate(instance.nodes))
    solver = ProblemSolver(service_name="swarmlab", service_scope="measurement")
    solver.disable_scuba_logging().set_log_level("ERR").set_object_name("task").set_container_name("node")
    solver.set_assignment({str(node): [str(task) for task in start if start[task] == node] for node in nodes})
    for column, resource in enumerate(("cpu", "memory")):
        solver.add_object_dimension(resource, {name: instance.sizes[task[0]][column] for name, task in tasks.items()})
        solver.add_container_dimension(resource, {str(node): size[column] for node, size in nodes.items()})
        subject = {"scope": "node", "dimension": resource}
        solver.add_constraint({"capacitySpec": {"name": f"fit {resource}", **subject}})
        solver.add_goal({"balanceSpec": {"name": f"balance {resource}", **subject}})
    kinds = [{"singleMoveTypeSpec": {}}, {"swapMoveTypeSpec": {}}]
    solver.add_solver({"localSearchSolverSpec": {"moveTypeList": kinds, "stopAfterMoves": moves}})
    return {tasks[name]: int(node) for name, node in solver.solve()["assignment"].items()}


def count_moves(start: TaskNodes, end: TaskNodes) -> int:
    return sum(start[task] != end[task] for task in start)


def measure_packing(nodes: int, apart: bool = False) -> None:
    """Print how many equal nodes the tasks need. With `apart`, each service avoids an earlier one."""
    for seed in SEEDS:
        rng = random.Random(seed)
        instance = generate_services(NODE_SIZES[:1] * nodes, (1, 2, 3, 5, 10, 20, 50), rng)
        if apart:
            instance.avoids = {service: rng.randrange(service) for service in range(1, len(instance.sizes))}
        bound = math.ceil(max(np.dot(instance.replicas, instance.sizes) / NODE_SIZES[0]))
        optimal, binpack = count_packed_nodes(instance)
        print(f"seed {seed}, {sum(instance.replicas)} tasks: optimal {optimal} nodes, binpack {binpack}, bound {bound}")


def measure_vectorpack() -> None:
    """Print how many nodes the instances of Vectorpack need in all."""
    files = [
        find_file(f"vectorpack/{benchmark}/**/class{name}_{items}_3_0.vbp")
        for (benchmark, items), classes in VECTORPACK.items()
        for name in classes
    ]
    counts = []
    for file in files:
        # The lines are the dimensions, the size of a bin, the number of items, and each item with its count.
        _, capacity, _, *items = ([int(word) for word in line.split()] for line in file.read_text().splitlines())
        sizes, replicas = [item[:-1] for item in items], [item[-1] for item in items]
        counts.append(count_packed_nodes(PlacementInstance([capacity] * sum(replicas), sizes, replicas)))
    optimal, binpack = np.sum(counts, axis=0)
    print(f"{len(files)} instances: optimal {optimal} nodes, binpack {binpack}")


def measure_traffic() -> None:
    """Print the share of the traffic of ByteDance's M3 that stays inside a node."""
    file = find_file("affinity/M3.json*")
    data = json.loads(gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_bytes())
    services = data["ServiceList"]
    # Sizes are shares of the cluster. They are rounded so that a placement also fits the exact ones.
    instance = PlacementInstance(
        [[math.floor(node[key] * 1e8) for key in ("TotalCPU", "TotalMem")] for node in data["MachineList"]],
        [[math.ceil(service[key] * 1e8) for key in ("RequestCPU", "RequestMem")] for service in services],
        [len(service["ContainerList"]) for service in services],
    )
    indexes = {service["Service"]: index for index, service in enumerate(services)}
    flows = [(indexes[flow["Service1"]], indexes[flow["Service2"]], flow["Traffic"]) for flow in data["TrafficList"]]
    senders, receivers, rates = map(list, zip(*flows, strict=True))

    def print_local_share(title: str, placement: TaskNodes) -> None:
        shares = np.zeros((len(services), len(instance.nodes)))
        for (service, _), node in placement.items():
            shares[service, node] += 1 / instance.replicas[service]
        local = np.minimum(shares[senders], shares[receivers]).sum(axis=1)
        print(f"{title}: {100 * np.average(local, weights=rates):.1f} % of the traffic is local")

    print_local_share("spread", place(instance, "spread"))
    with TemporaryDirectory() as folder:
        goal = Path(folder, "traffic.py")
        goal.write_text(TRAFFIC_GOAL.format(flows=[(f"s{one}", f"s{other}", rate) for one, other, rate in flows]))
        for seed in SEEDS:
            print_local_share(f"optimal, seed {seed}", place(instance, "optimal", str(goal), seed=seed))


def measure_balance(node_counts: Sequence[int] = (8, 30, 100)) -> None:
    """Print the mean balance of clusters of equal and of mixed nodes, of which a tenth have returned empty."""
    # Under pytest, the folder tests/scheduling/rebalancer can be imported by this name, too.
    has_meta = any(distributions(name="rebalancer"))
    if not has_meta:
        print("NOT MEASURED: Meta's Rebalancer needs `pip install rebalancer==1.0.4`")
    figures = defaultdict(list)
    for count, sizes, seed in product(node_counts, (NODE_SIZES[:1], NODE_SIZES), SEEDS):
        rng = random.Random(seed)
        instance = generate_services(rng.choices(sizes, k=count), (1,), rng)
        start = place(replace(instance, nodes=instance.nodes[: -math.ceil(count / 10)]), "spread")
        ends = {"before": start, "rebalance": move_with_swarmlab(instance, start)}
        if has_meta:
            ends["Meta's Rebalancer"] = move_with_meta(instance, start, count_moves(start, ends["rebalance"]))
        for title, end in ends.items():
            shares = 100 * check_placement(instance, end)
            figures[title].append((np.ptp(shares, axis=0).max(), shares.max(), count_moves(start, end)))
    for title, rows in figures.items():
        gap, fullest, moves = np.mean(rows, axis=0)
        print(f"{title}: gap {gap:.1f} points, fullest node {fullest:.1f} %, {moves:.1f} moves")


CASES = {
    "pack": lambda: measure_packing(1000),
    "pack-apart": lambda: measure_packing(1000, apart=True),
    "vectorpack": measure_vectorpack,
    "traffic": measure_traffic,
    "balance": measure_balance,
}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("case", choices=CASES)
    CASES[parser.parse_args().case]()
