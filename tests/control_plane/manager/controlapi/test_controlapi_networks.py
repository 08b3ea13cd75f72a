"""Tests of networks: valid requests, and conditions of a removal."""

import pytest
from api_harness import ApiHarness, spec, task
from msgspec.structs import replace

from swarmlab.api import (
    AlreadyExists,
    Annotations,
    Driver,
    EndpointSpec,
    Filters,
    Forbidden,
    InvalidSpec,
    IPAMConfig,
    IPAMOptions,
    NameConflict,
    Network,
    NetworkAttachmentConfig,
    NetworkId,
    NetworkSpec,
    NotFound,
    PortConfig,
    Precondition,
    Service,
    ServiceId,
    TaskSpec,
    TaskState,
)
from swarmlab.control_plane.manager.controlapi import create_network, get_object, list_networks, remove_network


def network(name: str = "back", labels: dict[str, str] | None = None, **more: object) -> NetworkSpec:
    pool = more.pop("pool", None)
    ipam = more.pop("ipam", IPAMOptions(configs=(pool,)) if pool else None)
    return NetworkSpec(annotations=Annotations(name, labels or {}), ipam=ipam, **more)


def pool(**parts: object) -> IPAMConfig:
    return IPAMConfig(**parts)


@pytest.mark.parametrize(
    "wanted",
    [
        network(),
        network(driver_config=Driver("overlay")),
        network(driver_config=Driver("host")),
        network(pool=pool(subnet="10.1.0.0/16", range="10.1.2.0/24", gateway="10.1.0.1", reserved={"a": "10.1.0.9"})),
        network(pool=pool(subnet="fd00::/64", gateway="fd00::1")),
        network(ipam=IPAMOptions(driver=Driver("default"))),
        network(ingress=True),
    ],
)
def test_valid_networks_are_created(harness: ApiHarness, wanted: NetworkSpec) -> None:
    answer = harness.commit(create_network(harness.view, wanted, harness.ids))
    assert get_object(harness.view, Network, answer.id).spec == wanted


@pytest.mark.parametrize(
    ("wanted", "about"),
    [
        (network("a b"), "name"),
        (network(driver_config=Driver("carrier-pigeon")), "network driver 'carrier-pigeon' is not supported"),
        (network(ipam=IPAMOptions(driver=Driver("mine"))), "IPAM driver 'mine' is not supported"),
        (network(pool=pool(subnet="10.0.0.0/40")), "invalid subnet '10.0.0.0/40'"),
        (network(pool=pool(subnet="10.0.0.0/16", range="x")), "invalid ip range 'x'"),
        (network(pool=pool(subnet="10.0.0.0/16", range="10.1.0.0/24")), "ip range 10.1.0.0/24 is not in subnet"),
        (network(pool=pool(subnet="10.0.0.0/16", range="fd00::/64")), "ip range fd00::/64 is not in subnet"),
        (network(pool=pool(gateway="here")), "invalid gateway 'here'"),
        (network(pool=pool(subnet="10.0.0.0/16", gateway="10.1.0.1")), "gateway 10.1.0.1 is not in subnet"),
        (network(pool=pool(reserved={"a": "b"})), "invalid auxiliary address a 'b'"),
        (network(ingress=True, attachable=True), "attachable"),
        (network(pool=pool(subnet="10.1.0.0/30")), "subnet 10.1.0.0/30 is too small, wanted: /29 or shorter"),
        (network(ipam=IPAMOptions(driver=Driver("null"))), "IPAM driver 'null' allocates no addresses"),
        (
            network(driver_config=Driver("host"), internal=True, pool=pool(subnet="10.1.0.0/24")),
            "internal and subnets of a network with driver 'host'",
        ),
        (network(driver_config=Driver("null", {"a": "b"})), "options of a network with driver 'null'"),
    ],
)
def test_bad_networks_are_refused(harness: ApiHarness, wanted: NetworkSpec, about: str) -> None:
    with pytest.raises(InvalidSpec, match=about):
        create_network(harness.view, wanted, harness.ids)


def test_the_label_of_predefined_networks_is_not_for_users(harness: ApiHarness) -> None:
    with pytest.raises(Forbidden, match="predefined"):
        create_network(harness.view, network(labels={"com.docker.swarm.predefined": ""}), harness.ids)


def test_there_is_one_ingress_network(harness: ApiHarness) -> None:
    first = harness.commit(
        create_network(harness.view, network("ingress", {"com.docker.swarm.internal": "true"}), harness.ids)
    )
    with pytest.raises(AlreadyExists, match=rf"ingress network \({first.id}\) is already present"):
        create_network(harness.view, network("second", ingress=True), harness.ids)
    with pytest.raises(NameConflict):
        create_network(harness.view, network("Ingress"), harness.ids)


def test_lists_are_filtered(harness: ApiHarness) -> None:
    harness.commit(create_network(harness.view, network("back", {"tier": "1"}), harness.ids))
    harness.commit(create_network(harness.view, network("front"), harness.ids))
    names = [found.spec.annotations.name for found in list_networks(harness.view, Filters(labels={"tier": ""}))]
    assert names == ["back"]
    assert len(list_networks(harness.view)) == 2


def test_a_network_in_use_stays(harness: ApiHarness) -> None:
    attached = (NetworkAttachmentConfig(target="n1"),)
    harness.put(
        Network(id=NetworkId("n1"), spec=network("back")),
        Service(id=ServiceId("s1"), spec=spec("web", task=TaskSpec(networks=attached))),
    )
    with pytest.raises(Precondition, match=r"network back \(n1\) is in use by the following service: web"):
        remove_network(harness.view, NetworkId("n1"))


def test_a_network_of_a_running_task_stays_and_of_an_ended_one_goes(harness: ApiHarness) -> None:
    attached = TaskSpec(networks=(NetworkAttachmentConfig(target="n1"),))
    ended = task("t1", state=TaskState.FAILED, spec=attached)
    harness.put(Network(id=NetworkId("n1"), spec=network("back")), ended)
    harness.put(replace(ended, id="t2", status=task("t2").status))
    with pytest.raises(Precondition, match=r"network back \(n1\) is in use by task t2"):
        remove_network(harness.view, NetworkId("n1"))


def test_a_free_network_goes(harness: ApiHarness) -> None:
    answer = harness.commit(create_network(harness.view, network(), harness.ids))
    harness.commit(remove_network(harness.view, answer.id))
    with pytest.raises(NotFound, match=f"network {answer.id} not found"):
        get_object(harness.view, Network, answer.id)


def test_predefined_networks_stay(harness: ApiHarness) -> None:
    harness.put(Network(id=NetworkId("n1"), spec=network("host", {"com.docker.swarm.predefined": "true"})))
    with pytest.raises(Precondition, match="predefined"):
        remove_network(harness.view, NetworkId("n1"))


def test_the_ingress_network_stays_while_a_service_publishes_through_it(harness: ApiHarness) -> None:
    answer = harness.commit(create_network(harness.view, network("mesh", ingress=True), harness.ids))
    wanted = spec("web", endpoint=EndpointSpec(ports=(PortConfig(target_port=80),)))
    harness.put(Service(id=ServiceId("s1"), spec=wanted))
    with pytest.raises(Precondition, match=r"service s1 \(web\) depends on it"):
        remove_network(harness.view, answer.id)
    harness.put(Network(id=NetworkId("other"), spec=network("other")))
    harness.commit(remove_network(harness.view, NetworkId("other")))


@pytest.mark.parametrize("name", ["host", "bridge", "none"])
def test_names_of_predefined_networks_are_in_use(harness: ApiHarness, name: str) -> None:
    with pytest.raises(NameConflict, match=f"network {name} exists on every node"):
        create_network(harness.view, network(name), harness.ids)


def test_a_subnet_of_another_network_is_refused(harness: ApiHarness) -> None:
    other = network("back", pool=pool(subnet="10.1.0.0/16"))
    harness.put(Network(id=NetworkId("n1"), spec=other, ipam=IPAMOptions(configs=(pool(subnet="10.1.0.0/16"),))))
    with pytest.raises(Precondition, match=r"10\.1\.7\.0/24 overlaps with 10\.1\.0\.0/16 of network back \(n1\)"):
        create_network(harness.view, network("front", pool=pool(subnet="10.1.7.0/24")), harness.ids)
    harness.commit(create_network(harness.view, network("front", pool=pool(subnet="10.2.0.0/24")), harness.ids))


def test_a_network_that_a_service_names_stays(harness: ApiHarness) -> None:
    attached = (NetworkAttachmentConfig(target="back"),)
    harness.put(
        Network(id=NetworkId("n1"), spec=network("back")),
        Service(id=ServiceId("s1"), spec=spec("web", task=TaskSpec(networks=attached))),
    )
    with pytest.raises(Precondition, match=r"network back \(n1\) is in use by the following service: web"):
        remove_network(harness.view, NetworkId("n1"))
