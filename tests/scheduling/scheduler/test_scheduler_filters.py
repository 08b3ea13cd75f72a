"""Built-in filters: which nodes they refuse, and their texts."""

from collections.abc import Sequence

import numpy as np
import pytest
from msgspec.structs import replace

from swarmlab.api import (
    Availability,
    ContainerSpec,
    Driver,
    Mount,
    MountType,
    Network,
    NetworkAttachment,
    NetworkSpec,
    Node,
    NodeState,
    Platform,
    Reason,
    Resources,
    Service,
    Task,
    TaskState,
    VolumeOptions,
)
from swarmlab.plugin import Refusals
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.columns.demand import to_group
from swarmlab.scheduling.scheduler.rules import filters
from swarmlab.scheduling.scheduler.rules.filters import count_shortages, format_shortage, pending_reason
from swarmlab.testing import CPU, SchedulerHarness, a_node, a_service, a_spec, a_task

HOST = Host.load("spread", strict=True)


def refused(
    task: Task, *nodes: Node, others: Sequence[Task] = (), service: Service | None = None
) -> dict[str, list[bool]]:
    """Return {filter: refused or not, node by node}, without filters that refuse no node."""
    harness = SchedulerHarness(list(nodes), *([service] if service else []), list(others), host=HOST, lead=False)
    harness.columns.reset(harness.view)
    view = harness.seen()
    group = view.register_group(to_group("g", task, service, 1))
    found: dict[str, list[bool]] = {}
    for refusal in view.refusals(group):
        found[refusal.plugin] = (np.array(found.get(refusal.plugin, False)) | refusal.mask).tolist()
    # Without plugins, the capacity for one task is computed without refusals. Both ways must agree.
    assert not HOST.hooks.filters
    assert view.capacity(group).tolist() == [int(not any(masks)) for masks in zip(*found.values(), strict=True)] or (
        not found and view.capacity(group).all()
    )
    return found


@pytest.mark.parametrize(
    ("state", "availability", "ready"),
    [
        (NodeState.READY, Availability.ACTIVE, True),
        (NodeState.READY, Availability.PAUSE, False),
        (NodeState.READY, Availability.DRAIN, False),
        (NodeState.DOWN, Availability.ACTIVE, False),
        (NodeState.UNKNOWN, Availability.ACTIVE, False),
        (NodeState.DISCONNECTED, Availability.ACTIVE, False),
    ],
)
def test_ready_and_active(state: NodeState, availability: Availability, ready: bool) -> None:
    found = refused(a_task("t"), a_node("n0", state=state, availability=availability))
    assert found == ({} if ready else {filters.READY: [True]})


def test_resource_refusals_contain_need_and_free_amount() -> None:
    harness = SchedulerHarness(
        [a_node("n0", cpus=4, memory=10), a_node("n1", cpus=1, memory=1, generic="gpu=1")], host=HOST, lead=False
    )
    harness.columns.reset(harness.view)
    view = harness.seen()
    group = view.register_group(to_group("g", a_task("t", cpus=2, memory=5, generic="gpu=1"), None, 1))
    found = {refusal.unit: refusal for refusal in view.refusals(group)}
    assert {unit: refusal.mask.tolist() for unit, refusal in found.items()} == {
        "nano-CPUs": [False, True],
        "bytes": [False, True],
        "gpu": [True, False],
    }
    cpu = found["nano-CPUs"]
    assert cpu.need is not None
    assert cpu.have is not None
    assert (cpu.need.tolist(), cpu.have.tolist()) == ([2 * CPU] * 2, [4 * CPU, CPU])


def test_a_task_without_reservations_is_not_refused() -> None:
    """Even a node without a description, or an overbooked one, is not refused."""
    assert refused(a_task("t"), replace(a_node("n0"), description=None), a_node("n1", cpus=0, memory=0)) == {}
    assert refused(a_task("t", cpus=1), replace(a_node("n0"), description=None)) == {filters.RESOURCES: [True]}


def test_limits_are_not_reserved() -> None:
    spec = a_spec(cpus=1)
    assert spec.resources is not None
    spec = replace(spec, resources=replace(spec.resources, limits=Resources(99 * CPU, 2**60)))
    assert refused(a_task("t", spec=spec), a_node("n0", cpus=1)) == {}


@pytest.mark.parametrize(
    ("own", "wanted", "fits"),
    [
        (Platform("x86_64", "linux"), [Platform("amd64", "linux")], True),
        (Platform("amd64", "linux"), [Platform("x86_64", "linux")], True),
        (Platform("aarch64", "linux"), [Platform("arm64", "linux")], True),
        (Platform("aarch64", "linux"), [Platform("amd64", "linux")], False),
        (Platform("x86_64", "linux"), [Platform("amd64", "windows")], False),
        (Platform("x86_64", "windows"), [Platform("", "windows")], True),
        (Platform("riscv64", "linux"), [Platform("riscv64", "")], True),
        (Platform("x86_64", "linux"), [Platform("arm64", "linux"), Platform("amd64", "linux")], True),
        (Platform("x86_64", "linux"), [Platform()], True),
        (None, [Platform()], False),
        (None, [], True),
    ],
)
def test_platforms(own: Platform | None, wanted: list[Platform], fits: bool) -> None:
    """An empty field matches any value. Two architectures have two names. An unknown platform never fits."""
    found = refused(a_task("t", platforms=wanted), a_node("n0", platform=own))
    assert found == ({} if fits else {filters.PLATFORMS: [True]})


def a_network(driver: str, *, ingress: bool = False) -> NetworkAttachment:
    return NetworkAttachment(network=Network(id="net", spec=NetworkSpec(ingress=ingress), driver_state=Driver(driver)))


VOLUME = Mount(
    type=MountType.VOLUME, source="v", target="/v", volume_options=VolumeOptions(driver_config=Driver("nfs"))
)
LOCAL = Mount(
    type=MountType.VOLUME, source="v", target="/v", volume_options=VolumeOptions(driver_config=Driver("local"))
)
BIND = Mount(source="/a", target="/b")


@pytest.mark.parametrize(
    ("task", "plugins", "fits"),
    [
        (a_task("t", mounts=[VOLUME]), [("Volume", "local")], False),
        (a_task("t", mounts=[VOLUME]), [("Volume", "nfs")], True),
        (a_task("t", mounts=[VOLUME]), [("Volume", "nfs:latest")], True),
        (a_task("t", mounts=[VOLUME]), [("Network", "nfs")], False),
        (a_task("t", mounts=[VOLUME]), None, True),
        (a_task("t", mounts=[LOCAL, BIND]), [], True),
        (a_task("t", networks=(a_network("weave"),)), [("Network", "overlay")], False),
        (a_task("t", networks=(a_network("overlay"),)), [("Network", "overlay")], True),
        (a_task("t", networks=(a_network("overlay", ingress=True),)), [("Network", "bridge")], True),
        (a_task("t", networks=(NetworkAttachment(),)), [], True),
        (a_task("t", logs="splunk"), [("Log", "json-file")], False),
        (a_task("t", logs="splunk"), [("Log", "splunk")], True),
        (a_task("t", logs="splunk"), [("Volume", "local")], True),
        (a_task("t", logs="none"), [("Log", "json-file")], True),
    ],
)
def test_drivers(task: Task, plugins: list[tuple[str, str]] | None, fits: bool) -> None:
    """TestSchedulerPluginConstraint: old engines list no log drivers, and some nodes report no engine."""
    found = refused(task, a_node("n0", plugins=plugins))
    assert found == ({} if fits else {filters.DRIVER: [True]})


def test_constraints_of_all_keys() -> None:
    nodes = [
        a_node("n0", labels={"zone": "a"}, address="10.0.0.1"),
        a_node("n1", engine={"os": "x"}, address="10.9.0.1"),
    ]
    assert refused(a_task("t", constraints=["node.labels.zone == A"]), *nodes) == {filters.CONSTRAINTS: [False, True]}
    assert refused(a_task("t", constraints=["engine.labels.os != x"]), *nodes) == {filters.CONSTRAINTS: [False, True]}
    assert refused(a_task("t", constraints=["node.ip == 10.9.0.0/16"]), *nodes) == {filters.CONSTRAINTS: [True, False]}
    assert refused(a_task("t", constraints=["node.role == worker", "node.id != n0"]), *nodes) == {
        filters.CONSTRAINTS: [True, False]
    }


def test_invalid_constraints_exclude_no_node() -> None:
    assert refused(a_task("t", constraints=["nonsense"]), a_node("n0")) == {}


def test_max_replicas_counts_the_active_tasks_of_the_service() -> None:
    web = a_service("web", max_replicas=2)
    held = [
        a_task("a", web, node="n0", state=TaskState.RUNNING),
        a_task("b", web, node="n0", state=TaskState.RUNNING),
        a_task("c", web, node="n1", state=TaskState.RUNNING),
        a_task("d", web, node="n1", state=TaskState.RUNNING, desired=TaskState.SHUTDOWN),
    ]
    found = refused(a_task("t", web), a_node("n0"), a_node("n1"), others=held, service=web)
    assert found == {filters.MAX_REPLICAS: [True, False]}


def test_texts_for_one_node_and_for_many() -> None:
    assert [format_shortage(name, reason, 1) for name, reason in filters.REASONS.items()] == [
        "1 node not available for new tasks",
        "insufficient resources on 1 node",
        "missing plugin on 1 node",
        "scheduling constraints not satisfied on 1 node",
        "unsupported platform on 1 node",
        "host-mode port already in use on 1 node",
        "max replicas per node limit exceed",
        "cannot fulfill requested CSI volume mounts on 1 node",
        "network not available on 1 node",
    ]
    assert [format_shortage(name, reason, 3) for name, reason in filters.REASONS.items()] == [
        "3 nodes not available for new tasks",
        "insufficient resources on 3 nodes",
        "missing plugin on 3 nodes",
        "scheduling constraints not satisfied on 3 nodes",
        "unsupported platform on 3 nodes",
        "host-mode port already in use on 3 nodes",
        "max replicas per node limit exceed",
        "cannot fulfill requested CSI volume mounts on 3 nodes",
        "network not available on 3 nodes",
    ]
    assert format_shortage("mine", "no licence", 1) == "no licence on 1 node"
    assert format_shortage("mine", "no licence", 2) == "no licence on 2 nodes"


def test_shortages_are_counted_once_per_node_and_most_first() -> None:
    def mask(*flags: int) -> np.ndarray:
        return np.array(flags, np.bool_)

    found = count_shortages(
        [
            Refusals(mask(1, 0, 0, 0), "not available for new tasks", plugin=filters.READY),
            Refusals(mask(1, 1, 0, 0), "insufficient resources", plugin=filters.RESOURCES),
            Refusals(mask(0, 1, 1, 0), "insufficient resources", plugin=filters.RESOURCES),
            Refusals(mask(1, 1, 0, 0), "no licence", plugin="mine"),
            Refusals(mask(0, 0, 0, 1), "too hot", plugin="mine"),
        ]
    )
    assert [(shortage.filter, shortage.nodes) for shortage in found] == [
        ("resources", 2),
        ("mine", 1),
        ("ready", 1),
        ("mine", 1),
    ]
    assert str(pending_reason(found)) == (
        "no suitable node (insufficient resources on 2 nodes; no licence on 1 node; "
        "1 node not available for new tasks; too hot on 1 node)"
    )
    assert pending_reason(found).code == "resources"
    assert pending_reason(found[1:]).code == "plugin"
    assert pending_reason(()) == Reason("ready", "no suitable node")


def test_a_task_without_a_container_has_no_special_needs() -> None:
    """An example is a task that only attaches an engine's container to a network."""
    bare = a_task("t", spec=replace(a_spec(), container=None, placement=None))
    assert refused(bare, a_node("n0")) == {}
    assert refused(a_task("t", spec=replace(a_spec(), container=ContainerSpec(image="x"))), a_node("n0")) == {}
