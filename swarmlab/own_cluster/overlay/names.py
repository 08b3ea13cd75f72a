"""The names of services and tasks, as each container sees them: a pure function of the records."""

from collections.abc import Collection
from enum import Enum
from typing import NamedTuple

from swarmlab import api
from swarmlab.own_cluster.overlay.state import OverlayState, serving_addresses

#: Each name also exists below this domain. With `ndots`, an Engine passes on no name without a dot, so such containers
#: get it as their first search domain.
SEARCH_DOMAIN = "swarmlab.internal"
_REVERSE = ".in-addr.arpa"


class NoAnswer(Enum):
    """What to do with a name that no network of the client has."""

    #: It does not exist.
    UNKNOWN = "unknown"
    #: Ask the name servers of the machine.
    FORWARD = "forward"
    #: Refuse the query, so that it goes to the container's next name server.
    REFUSE = "refuse"


class NameAnswer(NamedTuple):
    """What a name stands for."""

    addresses: tuple[str, ...] = ()
    #: For a reverse query.
    name: str = ""
    #: False for a service without a task on this network.
    is_served: bool = True


class NameScope(NamedTuple):
    """What a client may see."""

    networks: tuple[str, ...]
    outside: NoAnswer


class NameTable:
    """The names of one state. Those of a network are collected at its first query.

    Args:
        state: The records. They must not change afterwards.
        answering: Addresses of the machines that answer probes.
    """

    def __init__(self, state: OverlayState, answering: Collection[str] = ()) -> None:
        self._state = state
        self._answering = answering
        self._names: dict[str, dict[str, NameAnswer]] = {}
        #: {address: its task}
        self._clients: dict[str, api.OverlayTask] | None = None

    def scope(self, client: str, network_id: str) -> NameScope:
        """Return the scope of the client that has sent a query to the gateway of this network."""
        if self._clients is None:
            self._clients = {one.address: task for task in self._state.tasks.values() for one in task.addresses}
        task = self._clients.get(client)
        keys = [one.network_id for one in task.addresses] if task is not None else []
        networks = [self._state.networks.get(key) for key in (keys if network_id in keys else [network_id])]
        if task is not None and task.has_own_dns:
            outside = NoAnswer.REFUSE
        elif (task and task.has_other_exit) or any(one is not None and not one.spec.internal for one in networks):
            outside = NoAnswer.FORWARD
        else:
            outside = NoAnswer.UNKNOWN
        return NameScope(tuple(network.id for network in networks if network is not None), outside)

    def look_up(self, name: str, scope: NameScope) -> NameAnswer | NoAnswer:
        """Return what a name stands for on the first network that has it. It has no dot at its end.

        A virtual address without a task comes last, since a service may be on its way to a further network.
        """
        name = name.lower()
        short = name.removesuffix(f".{SEARCH_DOMAIN}")
        is_known, unserved = short != name, None
        for key in scope.networks:
            if key not in self._names:
                self._names[key] = self._collect(key)
            names, suffix = self._names[key], f".{api.name_of(self._state.networks[key]).lower()}"
            answer = names.get(short) or names.get(short.removesuffix(suffix))
            if answer is not None and (answer.addresses or answer.name):
                if answer.is_served:
                    return answer
                unserved = unserved or answer
            is_known = is_known or answer is not None
        return unserved or (NoAnswer.UNKNOWN if is_known else scope.outside)

    def _collect(self, network_id: str) -> dict[str, NameAnswer]:
        live = self._state.live_tasks(self._answering)
        serving = serving_addresses(live)
        #: {name: addresses}. That of a service hides an equal host name.
        of_tasks: dict[str, set[str]] = {}
        of_services: dict[str, set[str]] = {}
        owners = []
        for task in live:
            for one in (one for one in task.addresses if one.network_id == network_id):
                owners.append(one)
                # A host name may pass to the next task of the slot. The first name is the task's own.
                for name in one.names if task.is_serving else one.names[:1]:
                    of_tasks.setdefault(name, set()).add(one.address)
        for service in self._state.services.values():
            tasks = serving.get((service.id, network_id), ())
            for one in (one for one in service.addresses if one.network_id == network_id):
                owners.append(one)
                for name in one.names:
                    of_services.setdefault(name, set()).update((one.address,) if one.address else tasks)
                    of_services.setdefault(f"tasks.{name}", set()).update(tasks)
        domain = api.name_of(self._state.networks[network_id])
        reverse = {
            ".".join(reversed(one.address.split("."))) + _REVERSE: NameAnswer(name=f"{one.names[0]}.{domain}")
            for one in owners
            if one.address and one.names
        }
        return {
            name: NameAnswer(tuple(sorted(addresses)), is_served=of_services.get(f"tasks.{name}") != set())
            for name, addresses in (of_tasks | of_services).items()
        } | reverse
