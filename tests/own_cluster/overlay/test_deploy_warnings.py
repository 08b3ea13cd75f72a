"""Settings that work on Docker Swarm, but not on swarmlab's own nodes, are named at the deployment."""

import pytest
from msgspec.structs import replace
from overlay_builders import overlay, own_node, service_on
from scheduling.allocator.allocator_harness import AllocatorHarness, network, node

from swarmlab import api
from swarmlab.cli.diagnosis.doctor_checks import CHECKS, ClusterFacts, run_checks
from swarmlab.control_plane.manager.controlapi import service_warnings

WEB = service_on(overlay())


def view_of(*objects):
    harness = AllocatorHarness()
    harness.put(*objects)
    return harness.view


@pytest.mark.parametrize("source", ["/var/run/docker.sock", "/run//docker.sock", "/srv/lab/docker.sock"])
@pytest.mark.parametrize("is_own", [True, False])
def test_the_socket_of_an_engine_outside_the_cluster_is_named_with_its_replacement(source, is_own):
    mount = api.Mount(type=api.MountType.BIND, source=source, target="/api", readonly=True)
    wanted = replace(WEB.spec, task=api.TaskSpec(container=api.ContainerSpec(image="proxy", mounts=(mount,))))
    host, path = own_node(1) if is_own else node("e", "overlay", stock=True), "/srv/lab/docker.sock"
    warnings = service_warnings(view_of(host), wanted, path)
    change = f"'{source}:/api:ro' to '{path}:/api:ro'"
    assert [change in text for text in warnings] == [True] * (is_own and source != path)
    facts = ClusterFacts(now=0, nodes=(host,), services=(replace(WEB, spec=wanted),), docker_socket=path)
    assert tuple(f"{one.text}; {one.remedy}" for one in run_checks(facts, {"mounts": CHECKS["mounts"]})) == warnings


def test_a_driver_that_no_node_has_is_named():
    lan = network("lan", "macvlan")
    wanted = replace(WEB.spec, task=api.TaskSpec(networks=(api.NetworkAttachmentConfig(target="lan"),)))
    [warning] = service_warnings(view_of(own_node(1), lan), wanted)
    assert "only stock Docker Engines have macvlan" in warning
    assert not service_warnings(view_of(node("e", "macvlan", stock=True), lan), wanted)
