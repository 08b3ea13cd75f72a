"""Nodes, networks and tasks of overlays, as the store has them."""

from msgspec.structs import replace

from swarmlab import api
from swarmlab.testing import a_node, a_service, a_task


def own_node(number, *, routes=(), failed=(), encrypts=True, lacks="", errors=None, **more):
    """Return the node `nNUMBER` at 10.0.0.NUMBER. `failed`: {number of a peer: bytes that pass}."""
    address, drivers = f"10.0.0.{number}", [f"local@m{number}"]
    report = api.NodeNetwork(address=address, lacks=lacks)
    if not lacks:
        drivers += [api.OWN_OVERLAY, api.ENCRYPTED_OVERLAY][: 1 + encrypts]
        report = replace(
            report,
            machine=f"m{number}",
            mtu=1500,
            routes=tuple(api.HostRoute(subnet, "eth0") for subnet in ("10.0.0.0/24", *routes)),
            failed_probes=tuple(api.FailedProbe(f"10.0.0.{peer}", False, size) for peer, size in dict(failed).items()),
            errors=errors or {},
        )
    plugins = [*(("Network", driver) for driver in drivers), (api.RAFT_PLUGIN.type, api.RAFT_PLUGIN.name)]
    node = a_node(f"n{number}", hostname=f"n{number}", address=address, plugins=plugins, **more)
    return replace(node, description=replace(node.description, network=report))


def overlay(name="back", subnet="10.70.0.0/24", **options):
    pool = api.IPAMConfig(subnet=subnet, gateway=subnet.partition("/")[0][:-1] + "1")
    return api.Network(
        id=name,
        spec=api.NetworkSpec(annotations=api.Annotations(name)),
        driver_state=api.Driver(api.OWN_OVERLAY, {api.VXLAN_LIST: "4096", **options}),
        ipam=api.IPAMOptions(configs=(pool,)),
    )


def service_on(network, name="web", virtual="10.70.0.2/24", aliases=()):
    service = a_service(name, 1)
    task = replace(service.spec.task, networks=(api.NetworkAttachmentConfig(target=network.id, aliases=aliases),))
    endpoint = api.Endpoint(virtual_ips=(api.VirtualIP(network.id, virtual),) if virtual else ())
    return replace(service, spec=replace(service.spec, task=task), endpoint=endpoint)


def task_on(network, service, number, node="", **more):
    """Return the task `tNUMBER` at the address 10.70.0.NUMBER. On a node, it runs."""
    attachment = api.NetworkAttachment(network=network, addresses=(f"10.70.0.{number}/24",))
    state = api.TaskState.RUNNING if node else api.TaskState.PENDING
    return a_task(f"t{number}", service, node=node, slot=number, networks=(attachment,), **{"state": state, **more})
