"""Tests of the allocator: subnets of networks, addresses of services and tasks, attachments of nodes."""

import pytest
from allocator_harness import AllocatorHarness, network, node, port, service, task
from msgspec.structs import replace

from swarmlab.api import (
    AddressFamily,
    Annotations,
    Cluster,
    ClusterId,
    ClusterSpec,
    Driver,
    EndpointSpec,
    IPAMConfig,
    IPAMOptions,
    Network,
    NetworkAttachmentConfig,
    NetworkId,
    NetworkSpec,
    Node,
    NodeId,
    NodeState,
    NodeStatus,
    ProposalUnknown,
    ResolutionMode,
    Service,
    ServiceId,
    Task,
    TaskId,
    TaskSpec,
    TaskState,
    TaskStatus,
    VirtualIP,
)
from swarmlab.api.networks import PROCESS_NETWORK
from swarmlab.framework.component import Proposed, TimerFired
from swarmlab.scheduling.allocator import Allocator

VNI = "com.docker.network.driver.overlay.vxlanid_list"


@pytest.fixture
def harness() -> AllocatorHarness:
    harness = AllocatorHarness()
    harness.become_leader()
    return harness


def asked(name: str, *subnets: str, options: dict[str, str] | None = None, **more: object) -> Network:
    configs = tuple(IPAMConfig(subnet=subnet) for subnet in subnets)
    spec = NetworkSpec(
        annotations=Annotations(name),
        driver_config=Driver("overlay", options or {}),
        ipam=IPAMOptions(configs=configs) if configs else None,
        **more,
    )
    return Network(id=NetworkId(name), spec=spec)


def pool(subnet: str, gateway: str, **more: object) -> IPAMConfig:
    family = AddressFamily.IPV6 if ":" in subnet else AddressFamily.IPV4
    return IPAMConfig(family=family, subnet=subnet, gateway=gateway, **more)


def on(name: str, *targets: str, mode: ResolutionMode = ResolutionMode.VIP, **more: object) -> Service:
    held = service(name)
    networks = tuple(NetworkAttachmentConfig(target=target) for target in targets)
    return replace(
        held,
        spec=replace(held.spec, task=TaskSpec(networks=networks), endpoint=EndpointSpec(mode=mode)),
        **more,
    )


def net(harness: AllocatorHarness, name: str) -> Network:
    found = harness.view.network(NetworkId(name))
    assert found is not None
    return found


def addresses(harness: AllocatorHarness, task_id: str) -> list[tuple[str, tuple[str, ...]]]:
    networks = harness.view.task(TaskId(task_id)).networks
    return [(each.network.spec.annotations.name, each.addresses) for each in networks]


def attached(harness: AllocatorHarness, node: str) -> list[tuple[str, tuple[str, ...]]]:
    return [(each.network.id, each.addresses) for each in harness.view.node(NodeId(node)).attachments]


def move(harness: AllocatorHarness, task_id: str, state: TaskState, node: str = "n1") -> None:
    """Assign the task to a node and set its state, as the scheduler and the agent do."""
    held = harness.view.task(TaskId(task_id))
    harness.change(replace(held, node_id=NodeId(node), status=replace(held.status, state=state)))


def test_an_overlay_gets_a_subnet_a_gateway_and_an_id(harness: AllocatorHarness) -> None:
    harness.put(network("a"), asked("b", options={"encrypted": ""}))
    assert net(harness, "a").driver_state == Driver("overlay", {VNI: "4096"})
    assert net(harness, "b").driver_state == Driver("overlay", {"encrypted": "", VNI: "4097"})
    assert net(harness, "a").ipam == IPAMOptions(Driver("default"), (pool("10.0.0.0/24", "10.0.0.1"),))
    assert net(harness, "b").ipam == IPAMOptions(Driver("default"), (pool("10.0.1.0/24", "10.0.1.1"),))
    assert ("network-allocated", {"network": "a", "subnets": ["10.0.0.0/24"]}) in harness.records


def test_networks_of_a_node_s_own_driver_get_no_addresses(harness: AllocatorHarness) -> None:
    harness.put(network("here", "macvlan"), service("web"), task("t1", "web", TaskState.RUNNING, "here", "host"))
    assert net(harness, "here").driver_state == Driver("macvlan")
    assert net(harness, "here").ipam is None
    assert addresses(harness, "t1") == [("here", ()), ("host", ())]
    host = harness.view.task(TaskId("t1")).networks[1].network
    assert host.driver_state == Driver("host")
    assert host.spec.annotations == Annotations("host", {"com.docker.swarm.predefined": "true"})


def test_requested_subnets_are_exact_and_each_has_an_id(harness: AllocatorHarness) -> None:
    spec = IPAMConfig(subnet="172.30.0.0/16", range="172.30.4.0/30", gateway="172.30.9.9", reserved={"x": "172.30.4.1"})
    held = asked("a")
    harness.put(
        replace(held, spec=replace(held.spec, ipam=IPAMOptions(configs=(spec, IPAMConfig(subnet="fd00::/64")))))
    )
    found = net(harness, "a")
    assert found.ipam.configs == (
        pool("172.30.0.0/16", "172.30.9.9", range="172.30.4.0/30", reserved={"x": "172.30.4.1"}),
        pool("fd00::/64", "fd00::1"),
    )
    assert found.driver_state.options == {VNI: "4096,4097"}
    harness.put(service("web"), *(task(f"t{n}", "web", TaskState.RUNNING, "a") for n in range(4)))
    assert [addresses(harness, f"t{n}") for n in range(3)] == [
        [("a", ("172.30.4.0/16", "fd00::2/64"))],
        [("a", ("172.30.4.2/16", "fd00::3/64"))],
        [("a", ("172.30.4.3/16", "fd00::4/64"))],
    ]
    assert harness.state("t3") == (TaskState.NEW, "no address is left on network a (172.30.0.0/16)")


def test_an_ipv6_network_has_ipv4_too(harness: AllocatorHarness) -> None:
    harness.put(asked("a", "fd00::/64"))
    assert [config.subnet for config in net(harness, "a").ipam.configs] == ["10.0.0.0/24", "fd00::/64"]


@pytest.mark.parametrize(
    ("held", "reason"),
    [
        (asked("b", "10.7.3.0/24"), "subnet 10.7.3.0/24 overlaps with 10.7.0.0/16 of network a"),
        (asked("b", "10.9.0.0/24", "10.9.0.0/26"), "subnet 10.9.0.0/26 overlaps with 10.9.0.0/24 of the same network"),
        (asked("b", "10.9.0.0/30"), "subnet 10.9.0.0/30 is too small, wanted: /29 or shorter"),
        (asked("b", options={VNI: "5000"}), "VXLAN id 5000 belongs to network a"),
    ],
)
def test_tasks_of_a_network_without_a_subnet_have_the_reason(
    harness: AllocatorHarness, held: Network, reason: str
) -> None:
    harness.put(asked("a", "10.7.0.0/16", options={VNI: "5000"}))
    harness.put(held, service("web"), task("t1", "web", TaskState.RUNNING, "b"), on("api", "b"), task("t2", "api"))
    assert net(harness, "b").driver_state is None
    expected = f"network b is not allocated: {reason}"
    assert [harness.state("t1"), harness.state("t2")] == [(TaskState.NEW, expected)] * 2
    assert ("allocation-failed", {"network": "b", "reason": reason}) in harness.records
    harness.drop(net(harness, "a"))
    if "of network a" in reason or "belongs to" in reason:
        assert net(harness, "b").driver_state is not None
        assert [harness.state("t1"), harness.state("t2")] == [(TaskState.PENDING, "")] * 2


def test_subnets_come_from_the_pools_of_the_cluster_until_they_end(harness: AllocatorHarness) -> None:
    cluster = Cluster(
        id=ClusterId("c"),
        spec=ClusterSpec(annotations=Annotations("default")),
        defaultAddressPool=("10.20.0.0/23", "10.40.0.0/24"),
        subnetSize=24,
    )
    harness.put(cluster)
    harness.put(asked("x", "10.20.1.128/25"), network("a"), network("b"), network("c"))
    assert [net(harness, name).ipam.configs[0].subnet for name in "ab"] == ["10.20.0.0/24", "10.40.0.0/24"]
    reason = "no subnet /24 is left in 10.20.0.0/23, 10.40.0.0/24"
    assert ("allocation-failed", {"network": "c", "reason": reason}) in harness.records
    harness.change(replace(harness.view.cluster(), defaultAddressPool=("10.20.0.0/23", "10.50.0.0/16")))
    assert net(harness, "c").ipam.configs[0].subnet == "10.50.0.0/24"
    harness.drop(net(harness, "a"))
    harness.put(network("d"))
    assert net(harness, "d").ipam.configs[0].subnet == "10.50.1.0/24"


def test_a_service_has_an_address_on_each_network_and_its_tasks_theirs(harness: AllocatorHarness) -> None:
    harness.put(network("a"), network("b"))
    harness.put(on("web", "b", "a"), on("rr", "a", mode=ResolutionMode.DNSRR))
    held = harness.view.service(ServiceId("web"))
    assert held.endpoint.virtual_ips == (VirtualIP("b", "10.0.1.2/24"), VirtualIP("a", "10.0.0.2/24"))
    assert harness.view.service(ServiceId("rr")).endpoint.virtual_ips == ()
    harness.put(task("t1", "web", TaskState.RUNNING, "b", "a"))
    assert addresses(harness, "t1") == [("b", ("10.0.1.3/24",)), ("a", ("10.0.0.3/24",))]
    found = harness.view.task(TaskId("t1"))
    assert found.endpoint == held.endpoint
    assert [each.network for each in found.networks] == [net(harness, "b"), net(harness, "a")]


def test_without_an_endpoint_a_service_on_a_network_has_an_address_too(harness: AllocatorHarness) -> None:
    held = on("web", "a")
    harness.put(network("a"), replace(held, spec=replace(held.spec, endpoint=None)))
    assert harness.view.service(ServiceId("web")).endpoint.virtual_ips == (VirtualIP("a", "10.0.0.2/24"),)
    found = harness.view.service(ServiceId("web"))
    harness.change(replace(found, spec=replace(found.spec, task=TaskSpec())))
    assert harness.view.service(ServiceId("web")).endpoint is None


def test_the_address_of_a_service_is_kept_over_updates(harness: AllocatorHarness) -> None:
    harness.put(network("a"), network("b"), on("web", "a"))
    held = harness.view.service(ServiceId("web"))
    harness.change(replace(held, spec=on("web", "b", "a").spec))
    held = harness.view.service(ServiceId("web"))
    assert held.endpoint.virtual_ips == (VirtualIP("b", "10.0.1.2/24"), VirtualIP("a", "10.0.0.2/24"))
    harness.change(replace(held, spec=on("web", "b").spec))
    assert harness.view.service(ServiceId("web")).endpoint.virtual_ips == (VirtualIP("b", "10.0.1.2/24"),)


def test_requested_addresses_and_options_are_used(harness: AllocatorHarness) -> None:
    request = NetworkAttachmentConfig(
        target="a", aliases=("db",), addresses=("10.0.0.77",), driver_attachment_opts={"k": "v"}
    )
    harness.put(network("a"), service("web"))
    for name in ("t1", "t2"):
        harness.put(replace(task(name), spec=TaskSpec(networks=(request,))))
    found = harness.view.task(TaskId("t1")).networks[0]
    assert (found.addresses, found.aliases, found.driver_attachment_opts) == (("10.0.0.77/24",), ("db",), {"k": "v"})
    assert harness.state("t2") == (TaskState.NEW, "address 10.0.0.77 of network a is in use")
    move(harness, "t1", TaskState.FAILED)
    assert addresses(harness, "t2") == [("a", ("10.0.0.77/24",))]


@pytest.mark.parametrize(
    ("address", "reason"),
    [
        ("10.0.0.1", "address 10.0.0.1 of network a is reserved"),
        ("10.9.0.1", "address 10.9.0.1 is not of network a, which has 10.0.0.0/24"),
        ("ten", "address 'ten' of network a is not an IP address"),
    ],
)
def test_invalid_addresses_are_refused(harness: AllocatorHarness, address: str, reason: str) -> None:
    spec = TaskSpec(networks=(NetworkAttachmentConfig(target="a", addresses=(address,)),))
    harness.put(network("a"), service("web"), replace(task("t1"), spec=spec))
    assert harness.state("t1") == (TaskState.NEW, reason)


def test_a_full_network_makes_tasks_wait_until_one_has_ended(harness: AllocatorHarness) -> None:
    harness.put(asked("a", "10.9.0.0/29"), service("web"))
    harness.put(*(task(f"t{n}", "web", TaskState.RUNNING, "a") for n in range(6)))
    assert [addresses(harness, f"t{n}")[0][1] for n in range(5)] == [(f"10.9.0.{n}/29",) for n in range(2, 7)]
    assert harness.state("t5") == (TaskState.NEW, "no address is left on network a (10.9.0.0/29)")
    move(harness, "t1", TaskState.RUNNING)
    held = harness.view.task(TaskId("t1"))
    harness.change(replace(held, desired_state=TaskState.SHUTDOWN))
    assert harness.state("t5")[0] == TaskState.NEW, "a task that is being stopped still runs"
    move(harness, "t1", TaskState.SHUTDOWN)
    assert addresses(harness, "t5") == [("a", ("10.9.0.3/29",))]


def test_a_released_address_is_reused_as_late_as_possible(harness: AllocatorHarness) -> None:
    harness.put(network("a"), service("web"), task("t1", "web", TaskState.RUNNING, "a"))
    harness.drop(harness.view.task(TaskId("t1")))
    harness.put(task("t2", "web", TaskState.RUNNING, "a"))
    assert addresses(harness, "t2") == [("a", ("10.0.0.3/24",))]
    harness.allocator = Allocator()
    harness.become_leader()
    harness.put(task("t3", "web", TaskState.RUNNING, "a"))
    assert addresses(harness, "t3") == [("a", ("10.0.0.4/24",))]


def test_a_partial_allocation_is_released(harness: AllocatorHarness) -> None:
    """Two tasks each need two networks that are nearly full.

    Neither may keep the last address that the other one needs.
    """
    harness.put(asked("a", "10.9.0.0/29"), asked("b", "10.9.1.0/29"), service("web"))
    harness.put(*(task(f"a{n}", "web", TaskState.RUNNING, "a") for n in range(4)))
    harness.put(*(task(f"b{n}", "web", TaskState.RUNNING, "b") for n in range(5)))
    harness.put(task("t1", "web", TaskState.RUNNING, "a", "b"), task("t2", "web", TaskState.RUNNING, "a"))
    assert harness.state("t1") == (TaskState.NEW, "no address is left on network b (10.9.1.0/29)")
    assert addresses(harness, "t2") == [("a", ("10.9.0.6/29",))]


def test_a_node_is_on_a_network_as_long_as_its_tasks_are(harness: AllocatorHarness) -> None:
    harness.put(network("a"), network("b"), service("web"), Node(id=NodeId("n1")), Node(id=NodeId("n2")))
    harness.put(task("t1", "web", TaskState.RUNNING, "a", "b"), task("t2", "web", TaskState.RUNNING, "a", "host"))
    assert attached(harness, "n1") == []
    move(harness, "t1", TaskState.ASSIGNED)
    move(harness, "t2", TaskState.ASSIGNED)
    assert attached(harness, "n1") == [("a", ("10.0.0.4/24",)), ("b", ("10.0.1.3/24",))]
    assert harness.view.node(NodeId("n1")).attachments[0].network == net(harness, "a")
    move(harness, "t1", TaskState.RUNNING)
    move(harness, "t1", TaskState.COMPLETE)
    assert attached(harness, "n1") == [("a", ("10.0.0.4/24",))]
    harness.drop(harness.view.task(TaskId("t2")))
    assert attached(harness, "n1") == attached(harness, "n2") == []


def test_the_ingress_network_is_on_every_engine_and_carries_published_ports(harness: AllocatorHarness) -> None:
    harness.put(node("n1", "overlay"), service("old", port(80)), task("t0", "old"))
    harness.put(network("a"), asked("mesh", ingress=True))
    harness.put(node("n2", "overlay"), node("own", "local@m1"))
    assert attached(harness, "own") == []
    assert [attached(harness, name) for name in ("n1", "n2")] == [
        [("mesh", ("10.0.16.3/20",))],
        [("mesh", ("10.0.16.4/20",))],
    ]
    held = on("web", "a")
    held = replace(held, spec=replace(held.spec, endpoint=EndpointSpec(ports=(port(8080),))))
    harness.put(held, task("t1", "web", TaskState.RUNNING, "a"))
    assert [name for name, _ in addresses(harness, "t1")] == ["mesh", "a"]
    vips = harness.view.service(ServiceId("web")).endpoint.virtual_ips
    assert [vip.network_id for vip in vips] == ["mesh", "a"]
    assert addresses(harness, "t0") == [], "made before there was an ingress network"
    held = harness.view.service(ServiceId("web"))
    harness.change(replace(held, spec=on("web", "a").spec))
    assert [vip.network_id for vip in harness.view.service(ServiceId("web")).endpoint.virtual_ips] == ["a"]


def test_the_ingress_network_is_large_if_the_pool_is(harness: AllocatorHarness) -> None:
    """All tasks with published ports need an address on it. In a small pool, others need room, too."""
    spec = ClusterSpec(annotations=Annotations("default"))
    harness.put(Cluster(id=ClusterId("c"), spec=spec, defaultAddressPool=("10.20.0.0/20",), subnetSize=24))
    harness.put(asked("mesh", ingress=True), network("a"))
    assert [net(harness, name).ipam.configs[0].subnet for name in ("mesh", "a")] == ["10.20.0.0/24", "10.20.1.0/24"]


def test_the_first_stock_engine_brings_the_ingress_network(harness: AllocatorHarness) -> None:
    """Services that publish ports get their address on it. If a user removes the network, it stays away."""
    harness.put(node("own", "local@m1"), service("web", port(80)))
    assert harness.view.networks() == ()
    harness.put(Node(id=NodeId("e1")))
    harness.change(replace(node("e1", "overlay", stock=True), meta=harness.view.node(NodeId("e1")).meta))
    [ingress] = harness.view.networks()
    assert (ingress.spec.annotations.name, ingress.spec.ingress) == ("ingress", True)
    assert attached(harness, "e1") == [(ingress.id, ("10.0.0.3/20",))]
    assert [vip.network_id for vip in harness.view.service(ServiceId("web")).endpoint.virtual_ips] == [ingress.id]
    harness.drop(ingress)
    harness.put(node("e2", "overlay", stock=True))
    assert harness.view.networks() == ()


def drivers(harness: AllocatorHarness, *tasks: str) -> list[str]:
    """Return the drivers of the tasks' only networks."""
    return [harness.view.task(TaskId(name)).networks[0].network.driver_state.name for name in tasks]


def test_without_engines_a_network_is_on_one_machine(harness: AllocatorHarness) -> None:
    """It has no addresses of the cluster there. It stays when the cluster grows, since its tasks are there."""
    harness.put(node("n1", "local@m1"), node("n2", "local@m1"), node("n3", "local@m2"), node("n4", PROCESS_NETWORK))
    harness.put(network("a"), on("web", "a"), task("t1", "web", TaskState.RUNNING, "a"))
    assert net(harness, "a").driver_state == Driver("local@m1")
    assert addresses(harness, "t1") == [("a", ())]
    assert harness.view.service(ServiceId("web")).endpoint.virtual_ips == ()
    harness.put(node("e1", "overlay", stock=True), network("b"), task("t2", "web", TaskState.RUNNING, "a"))
    assert (drivers(harness, "t2"), net(harness, "b").driver_state.name) == (["local@m1"], "overlay")


def test_a_network_leaves_a_lost_machine_with_the_tasks_that_wait(harness: AllocatorHarness) -> None:
    harness.put(
        node("n1", "local@m1"),
        network("a"),
        on("web", "a"),
        task("t1", "web", TaskState.RUNNING, "a"),
        task("t2", "web", TaskState.RUNNING, "a"),
    )
    move(harness, "t1", TaskState.RUNNING, "n1")
    harness.put(node("n2", "local@m2"))
    assert drivers(harness, "t1", "t2") == ["local@m1", "local@m1"]
    lost = harness.view.node(NodeId("n1"))
    harness.change(replace(lost, status=NodeStatus(state=NodeState.DOWN)))
    assert drivers(harness, "t1", "t2") == ["local@m1", "local@m2"]


def test_a_stored_network_does_not_become_one_of_processes(harness: AllocatorHarness) -> None:
    harness.put(network("a"))
    harness.become_leader()
    before = net(harness, "a")
    harness.put(node("n1", PROCESS_NETWORK))
    assert net(harness, "a") == before


@pytest.mark.parametrize("driver", ["local@m1", PROCESS_NETWORK])
def test_a_network_waits_for_the_first_node_that_carries_it(harness: AllocatorHarness, driver: str) -> None:
    """A stack may be deployed before the nodes have described themselves."""
    harness.put(network("a"), on("web", "a"), task("t1", "web", TaskState.RUNNING, "a"))
    assert addresses(harness, "t1") == [("a", ("10.0.0.3/24",))]
    harness.put(node("n1", driver))
    assert (drivers(harness, "t1"), addresses(harness, "t1")) == ([driver], [("a", ())])
    assert harness.view.service(ServiceId("web")).endpoint.virtual_ips == ()


def test_a_network_to_be_deleted_is_deleted_after_its_last_user(harness: AllocatorHarness) -> None:
    harness.put(node("n1", "overlay"))
    harness.put(network("a"), service("web"), task("t1", "web", TaskState.RUNNING, "a"))
    move(harness, "t1", TaskState.RUNNING)
    harness.change(replace(net(harness, "a"), pending_delete=True))
    harness.put(task("t2", "web", TaskState.RUNNING, "a"))
    assert harness.state("t2") == (TaskState.NEW, "network a is being removed")
    assert harness.view.network(NetworkId("a")) is not None
    move(harness, "t1", TaskState.SHUTDOWN)
    assert harness.view.network(NetworkId("a")) is None
    assert harness.state("t2") == (TaskState.NEW, "network a not found")


def test_tasks_wait_for_a_missing_network(harness: AllocatorHarness) -> None:
    harness.put(
        service("web"), task("t1", "web", TaskState.RUNNING, "nowhere"), on("api", "nowhere"), task("t2", "api")
    )
    assert [harness.state("t1"), harness.state("t2")] == [(TaskState.NEW, "network nowhere not found")] * 2
    harness.put(network("nowhere"))
    assert [harness.state("t1"), harness.state("t2")] == [(TaskState.PENDING, "")] * 2


def test_networks_in_the_old_place_count_too(harness: AllocatorHarness) -> None:
    held = service("web")
    held = replace(held, spec=replace(held.spec, networks=(NetworkAttachmentConfig(target="back"),)))
    harness.put(network("back"), held, task("t1"))
    assert addresses(harness, "t1") == [("back", ("10.0.0.3/24",))]


def test_an_attachment_without_a_service_gets_an_address(harness: AllocatorHarness) -> None:
    harness.put(network("a"), replace(task("t1", "", TaskState.RUNNING, "a"), node_id=NodeId("n1")))
    assert harness.state("t1") == (TaskState.PENDING, "")
    assert addresses(harness, "t1") == [("a", ("10.0.0.2/24",))]


def test_a_proposal_that_may_be_committed_late_is_not_contradicted(harness: AllocatorHarness) -> None:
    """The result of the proposal is unknown. Its address must not be allocated to another task in the meantime."""
    harness.put(network("a"), service("web"))
    harness.held = True
    harness.put(task("t9", "web", TaskState.RUNNING, "a"))
    lost = harness.waiting.pop()
    harness.put(task("t1", "web", TaskState.RUNNING, "a"))
    harness.step(Proposed(lost.tag, error=ProposalUnknown("no answer")))
    harness.step(TimerFired("retry"))
    again = harness.waiting.pop()
    harness.commit(lost.changes)
    harness.commit(again.changes)
    assert [addresses(harness, name)[0][1] for name in ("t9", "t1")] == [("10.0.0.2/24",), ("10.0.0.3/24",)]


def test_a_new_leader_restores_all_allocations_first() -> None:
    harness = AllocatorHarness()
    harness.become_leader()
    harness.put(asked("z", "10.0.0.0/24"), on("zz", "z"), Node(id=NodeId("n1")))
    harness.put(task("t9", "zz", TaskState.RUNNING, "z"))
    move(harness, "t9", TaskState.RUNNING)
    before = harness.view
    harness.allocator = Allocator()
    harness.step = lambda event: None  # There is no leader.
    harness.put(network("a"), on("aa", "z"), task("t1", "aa", TaskState.RUNNING, "z", "a"))
    del harness.step
    harness.become_leader()
    assert net(harness, "a").ipam.configs[0].subnet == "10.0.1.0/24"
    assert harness.view.service(ServiceId("aa")).endpoint.virtual_ips == (VirtualIP("z", "10.0.0.5/24"),)
    assert addresses(harness, "t1") == [("z", ("10.0.0.6/24",)), ("a", ("10.0.1.2/24",))]
    assert harness.view.task(TaskId("t9")) == before.task(TaskId("t9"))
    assert harness.view.node(NodeId("n1")) == before.node(NodeId("n1"))


def test_a_leader_with_nothing_to_do_proposes_nothing(harness: AllocatorHarness) -> None:
    harness.put(network("a"), asked("mesh", ingress=True), on("web", "a"), Node(id=NodeId("n1")))
    harness.put(task("t1", "web", TaskState.RUNNING, "a"))
    move(harness, "t1", TaskState.RUNNING)
    proposals = harness.proposals
    harness.allocator = Allocator()
    harness.become_leader()
    assert harness.proposals == proposals


def test_a_task_without_spec_or_service_needs_nothing(harness: AllocatorHarness) -> None:
    harness.put(Task(id=TaskId("t1"), status=TaskStatus(), desired_state=TaskState.RUNNING))
    assert harness.state("t1") == (TaskState.PENDING, "")
