"""The sample of an arm: which nodes and services it has, and its limits."""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.meter import NodeLoads
from swarmlab.control_plane.manager.meter.node_loads import ARM_NODES, ARM_SERVICES
from swarmlab.framework.metrics.arm_sample import ArmSample
from swarmlab.framework.store import ImmediateProposer, Store
from swarmlab.scheduling.scheduler.columns.node_columns import NodeColumns


def a_node(key: str, name: str, state: api.NodeState = api.NodeState.READY) -> api.Node:
    return api.Node(
        id=api.NodeId(key), status=api.NodeStatus(state=state), description=api.NodeDescription(hostname=name)
    )


def sample_of(nodes: Sequence[api.Node], services: Mapping[str, Sequence[api.Node]]) -> ArmSample:
    """`services` is {name: the node of each task}. The one named "global" is global."""
    objects: list[api.StoreObject] = [*nodes]
    for name, places in services.items():
        key = api.ServiceId(name)
        mode = api.GlobalService() if name == "global" else None
        objects.append(api.Service(id=key, spec=api.ServiceSpec(annotations=api.Annotations(name=name), global_=mode)))
        objects += [
            api.Task(
                id=api.TaskId(f"{name}.{slot}"),
                service_id=key,
                slot=slot,
                node_id=node.id,
                status=api.TaskStatus(state=api.TaskState.RUNNING),
                desired_state=api.TaskState.RUNNING,
            )
            for slot, node in enumerate(places, 1)
        ]
    store = Store(ImmediateProposer(), lambda: api.Instant(0))
    store.commit(api.Changes.each(map(api.Create, objects)))
    columns = NodeColumns()
    columns.reset(store.view)
    return NodeLoads(columns).arm_sample(store.view, {}, waiting=0, moves=0)


def test_a_node_that_is_down_is_not_empty_and_equal_names_stay_apart() -> None:
    nodes = [a_node("a", "twin"), a_node("b", "twin"), a_node("c", "idle"), a_node("d", "gone", api.NodeState.DOWN)]
    sample = sample_of(nodes, {"web": [nodes[0], nodes[0], nodes[1]]})
    assert sample.nodes == {"twin/a": 2, "twin/b": 1, "idle": 0}
    assert sample.services == {"web": {"twin/a": 2, "twin/b": 1}}
    assert (sample.measures["nodes_used"], sample.measures["nodes_empty"]) == (2, 1)


def test_a_large_cluster_has_a_fair_choice_of_nodes_and_measures_of_all() -> None:
    """A strategy that packs fills the nodes with the lowest ids."""
    nodes = [a_node(f"n{number:06}", f"w{number}") for number in range(5 * ARM_NODES)]
    sample = sample_of(nodes, {"web": nodes[:ARM_NODES]})
    assert len(sample.nodes) == ARM_NODES
    assert 0.1 < sum(sample.nodes.values()) / ARM_NODES < 0.3
    assert sample.measures["nodes_empty"] == 4 * ARM_NODES


def test_services_are_whole_or_left_out_and_the_largest_come_first() -> None:
    nodes = [a_node(f"n{number}", f"w{number}") for number in range(20)]
    sample = sample_of(nodes, {f"s{size}": nodes * size for size in range(1, 6)})
    assert {name: len(on) for name, on in sample.services.items()} == {"s5": 20, "s4": 20, "s3": 20}
    assert len(sample_of(nodes, {f"s{number}": nodes[:1] for number in range(30)}).services) == ARM_SERVICES


def test_a_node_with_only_global_tasks_is_empty() -> None:
    nodes = [a_node(name, name) for name in "abc"]
    sample = sample_of(nodes, {"global": nodes, "web": nodes[1:2]})
    assert (sample.measures["nodes_used"], sample.measures["nodes_empty"]) == (1, 2)


def test_a_node_without_a_resource_is_no_part_of_its_imbalance() -> None:
    def with_cpus(name: str, cpus: int) -> api.Node:
        description = api.NodeDescription(hostname=name, resources=api.Resources(nano_cpus=cpus * 10**9))
        return replace(a_node(name, name), description=description)

    task = api.Task(
        id=api.TaskId("t"),
        node_id=api.NodeId("busy"),
        spec=api.TaskSpec(resources=api.ResourceRequirements(reservations=api.Resources(nano_cpus=10**9))),
        status=api.TaskStatus(state=api.TaskState.RUNNING),
        desired_state=api.TaskState.RUNNING,
    )
    objects: list[api.StoreObject] = [with_cpus("busy", 2), with_cpus("idle", 2), with_cpus("without", 0), task]
    store = Store(ImmediateProposer(), lambda: api.Instant(0))
    store.commit(api.Changes.each(map(api.Create, objects)))
    columns = NodeColumns()
    columns.reset(store.view)
    assert NodeLoads(columns).imbalances()["cpu"] == 1
