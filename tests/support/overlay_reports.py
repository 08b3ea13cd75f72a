"""Builders of overlays, their tasks, and nodes with reports about them."""

from typing import Any

from msgspec.structs import replace

from swarmlab import api
from swarmlab.testing import a_node, a_service, tasks_of


def an_overlay(name: str = "front", subnet: str = "10.64.0.0/24", **options: str) -> api.Network:
    """Return an allocated overlay of swarmlab's own nodes, with its name as id."""
    return api.Network(
        id=api.NetworkId(name),
        spec=api.NetworkSpec(annotations=api.Annotations(name), driver_config=api.Driver("overlay", options)),
        driver_state=api.Driver(api.OWN_OVERLAY, options),
        ipam=api.IPAMOptions(configs=(api.IPAMConfig(subnet=subnet, gateway=subnet.partition("/")[0][:-1] + "1"),)),
    )


def a_carrier(number: int, *peers: int, passed: int = 0, encrypts: bool = False, **report: Any) -> api.Node:
    """Return the node wNUMBER on a machine of its own. Of its probes to `peers`, only `passed` bytes pass."""
    name, drivers = f"w{number}", [api.OWN_OVERLAY, *[api.ENCRYPTED_OVERLAY] * encrypts]
    node = a_node(name, hostname=name, address=f"10.0.0.{number}", plugins=[("Network", one) for one in drivers])
    probes = tuple(api.FailedProbe(f"10.0.0.{peer}", encrypts, passed) for peer in peers)
    network = api.NodeNetwork(address=node.status.addr, machine=name, mtu=1500, failed_probes=probes, **report)
    assert node.description is not None
    return replace(node, description=replace(node.description, network=network))


def a_service_on(network: api.Network, replicas: int, **fields: Any) -> list[api.StoreObject]:
    """Return the service `web` and its tasks, which have addresses of the network. `fields` are those of `a_task`."""
    spec = replace(a_service("web").spec.task, networks=(api.NetworkAttachmentConfig(target=network.id),))
    service = a_service("web", replicas, spec=spec)
    prefix = network.ipam.configs[0].gateway[:-1] if network.ipam is not None else ""
    return [
        service,
        *(
            replace(task, networks=(api.NetworkAttachment(network=network, addresses=(f"{prefix}{host}/24",)),))
            for host, task in enumerate(tasks_of(service, replicas, **fields), 2)
        ),
    ]
