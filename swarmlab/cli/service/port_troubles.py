"""Texts about published ports that refuse or delay clients, with remedies."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.output.formats import some_names

#: {code of a reason: what one port does, and several do}, unless they do not answer.
_STATES = {
    **dict.fromkeys(("held", "not-allowed", "no-relay", "other"), ("is not open", "are not open")),
    **dict.fromkeys(("files", "slow", "restarts"), ("delays clients", "delay clients")),
    "other-relay": ("does not reach all tasks", "do not reach all tasks"),
}
_FREE_PORT = "free the port, or publish the service at another one ('swarmlab service update --publish-add')"
#: {code of a reason: what to do}
_REMEDIES = {
    "no-task": "'swarmlab service ps SERVICE' shows why none runs; 'swarmlab service scale' starts some",
    "not-listening": "correct the port in the command or the settings of the program",
    "other-relay": "check that {} runs, and that its firewall lets the other nodes connect to this address",
    "certificate": "check that the node can connect to port 2377 of a manager",
    "files": "raise the limit of open files of the daemon (LimitNOFILE of systemd, 'ulimit -Hn')",
    "slow": "look at the load of the tasks and of their nodes; more replicas ('swarmlab service scale') share it",
    "held": _FREE_PORT,
    "not-allowed": "publish the service at a port from 1024 on, or run the daemon as root",
    "restarts": "look at relay/relay.log in the state directory of the node; each end breaks the open connections",
    "no-relay": "run the tasks as containers, and publish the port with mode=host",
    "other": _FREE_PORT,
}


class PortTrouble(api.Value, frozen=True):
    """Published ports that refuse or delay clients on some nodes for one reason."""

    ports: tuple[api.FailingPorts, ...]
    #: Names of the nodes.
    nodes: tuple[str, ...]
    reason: api.Reason
    remedy: str

    def __str__(self) -> str:
        is_one = len(self.ports) == 1 and self.ports[0].first == self.ports[0].last
        verbs = _STATES.get(self.reason.code, ("does not answer", "do not answer"))
        subject = f"{'port' if is_one else 'ports'} {some_names([one.ports for one in self.ports])} {verbs[not is_one]}"
        since = min((one.since for one in self.ports if one.since is not None), default=None)
        return f"{subject} on {some_names(self.nodes)}: {self.reason}{api.format_since(since)}"


def find_port_troubles(nodes: Sequence[api.Node]) -> list[PortTrouble]:
    """Return what the relays of the nodes have reported, once for each reason."""
    sharers = _sharers(nodes)
    found: dict[tuple[str, str], list[tuple[api.FailingPorts, Sequence[str]]]] = {}
    for node in nodes:
        for one in api.parse_port_failures(node.status.message):
            found.setdefault((one.ports, one.error), []).append((one, sharers[node.id]))
    alike: dict[tuple[str, tuple[str, ...]], list[api.FailingPorts]] = {}
    for (_, error), reports in found.items():
        names = tuple(sorted({name for _, names in reports for name in names}))
        since = min((one.since for one, _ in reports if one.since is not None), default=None)
        alike.setdefault((error, names), []).append(replace(reports[0][0], since=since))
    return [_describe(error, ports, names, nodes) for (error, names), ports in alike.items()]


def _describe(
    error: str, ports: Iterable[api.FailingPorts], names: tuple[str, ...], nodes: Sequence[api.Node]
) -> PortTrouble:
    reason = api.find_port_reason(error)
    remedy = _REMEDIES[reason.code]
    if reason.code == "other-relay":
        from swarmlab.control_plane.manager.route_distributor import relay_address  # slow to import, and rarely needed

        addresses = reason.values[0].split(", ")
        others = sorted(_name(node) for node in nodes if relay_address(node) in addresses)
        remedy = remedy.format(some_names(others or addresses))
    elif reason.code in ("held", "other") and len(names) < len(nodes):
        remedy += "; other nodes answer meanwhile"
    return PortTrouble(tuple(ports), names, reason, remedy)


def port_hints(service: api.Service, tasks: Iterable[api.Task], nodes: Sequence[api.Node]) -> list[str]:
    """Return why published ports of a service may not answer: a node has reported it, or stock Engines need IPVS."""
    from swarmlab.scheduling.allocator.carriers import is_stock_engine  # as above

    ports = service.endpoint.ports if service.endpoint is not None else ()
    own = {(port.protocol, port.published_port) for port in ports if port.publish_mode is api.PublishMode.INGRESS}
    if not own:
        return []
    hints = [
        f"{trouble}; {trouble.remedy}"
        for trouble in find_port_troubles(nodes)
        if any((one.protocol, port) in own for one in trouble.ports for port in range(one.first, one.last + 1))
    ]
    hosts = {task.node_id for task in tasks if task.status.state is api.TaskState.RUNNING}
    engines = sorted(api.name_of(node) for node in nodes if node.id in hosts and is_stock_engine(node))
    if engines:
        hints.append(
            f"published ports reach its tasks on {', '.join(engines)} only with IPVS in the kernel there; without it, "
            "use mode=host or --endpoint-mode dnsrr"
        )
    return hints


def _sharers(nodes: Sequence[api.Node]) -> dict[api.NodeId, list[str]]:
    """Return {node that reports failures: names of the nodes with the same relay}, which reports for all of them."""
    reporting = [node for node in nodes if api.parse_port_failures(node.status.message)]
    if not reporting:
        return {}
    from swarmlab.control_plane.manager.route_distributor import relay_address  # as above

    names: dict[str, list[str]] = {}
    for node in nodes:
        names.setdefault(relay_address(node) or node.id, []).append(_name(node))
    return {node.id: names[relay_address(node) or node.id] for node in reporting}


def _name(node: api.Node) -> str:
    return api.name_of(node) or node.id
