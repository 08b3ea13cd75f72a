"""Test cases: small clusters as values, which print as text and run on a scheduler harness."""

from collections.abc import Iterator, Sequence
from functools import cached_property

from msgspec.structs import replace

from swarmlab import api
from swarmlab.api.quantities import count_of
from swarmlab.plugin import AFFINITY_LABEL, ClusterView, Group
from swarmlab.plugin_host.host import Host
from swarmlab.testing.builders import MIB, a_history, a_node, a_service, a_task
from swarmlab.testing.desk import SchedulerHarness

#: Ended tasks of a service with run times.
ENDED = 30
#: Cases with more CPUs than this test for overflows.
_MAX_REAL_CPUS = 1_000_000


class Machine(api.Value, frozen=True, kw_only=True):
    """A node of a case."""

    cpus: int = 4
    memory_mib: int = 4096
    gpus: int = 0
    zone: str = "a"
    ready: bool = True

    def __str__(self) -> str:
        size = f"{self.cpus:,} CPUs, {self.memory_mib} MiB"
        if self.cpus > _MAX_REAL_CPUS:
            size = f"{self.cpus:,} CPUs, {self.memory_mib:,} MiB (huge on purpose: sums and products overflow int64)"
        words = [f"{size}, zone {self.zone}"]
        words += [f"{self.gpus} gpus"] if self.gpus else []
        words += [] if self.ready else ["down"]
        return ", ".join(words)


class ServiceCase(api.Value, frozen=True, kw_only=True):
    """A service of a case: its running and pending tasks, and the requests of one task."""

    count: int = 1
    #: Running tasks on each node, by index; indices without a node are ignored.
    running: tuple[int, ...] = ()
    cpus: int = 0
    memory_mib: int = 0
    gpus: int = 0
    #: Zone that its tasks must be in, "" for any.
    zone: str = ""
    #: Whether to spread over zones.
    spread: bool = False
    max_replicas: int = 0
    #: Port on the host, 0 for none.
    port: int = 0
    #: Run time of each of `ENDED` earlier tasks; 0: none has ended.
    run_seconds: int = 0
    #: Its affinity term, such as "service!=s0". Only a host with the plugin `affinity` reads it.
    affinity: str = ""

    def __str__(self) -> str:
        asks = {
            "CPUs": self.cpus,
            "MiB": self.memory_mib,
            "gpus": self.gpus,
            "replicas per node at most": self.max_replicas,
        }
        words = [f"{self.count} to place"]
        words += [f"{', '.join(map(str, self.running))} running on the nodes"] if any(self.running) else []
        words += [
            f"{amount:,} {what}" if amount > _MAX_REAL_CPUS else f"{amount} {what}"
            for what, amount in asks.items()
            if amount
        ]
        words += [f"host port {self.port}"] if self.port else []
        words += [f"only in zone {self.zone}"] if self.zone else []
        words += [f"{ENDED} tasks ended after {self.run_seconds} s"] if self.run_seconds else []
        words += ["spread over zones"] if self.spread else []
        words += [f"affinity {self.affinity}"] if self.affinity else []
        return ", ".join(words)


class Case(api.Value, frozen=True, dict=True, gc=True):
    """A cluster with nodes n00, n01 ... and services s0, s1 ..."""

    machines: tuple[Machine, ...] = ()
    services: tuple[ServiceCase, ...] = ()

    def __str__(self) -> str:
        machines = (f"{node_name(at)}: {machine}" for at, machine in enumerate(self.machines))
        services = (f"{service_name(at)}: {wanted}" for at, wanted in enumerate(self.services))
        sizes = count_of(len(self.machines), "node"), count_of(len(self.services), "service")
        return "; ".join((sizes[0], *machines, sizes[1], *services))

    @property
    def oddity(self) -> str:
        """What makes the cluster unusual; empty if nothing does."""
        if not any(machine.ready for machine in self.machines):
            return "no ready node"
        if not any(wanted.count or any(wanted.running) for wanted in self.services):
            return "no tasks"
        if not all(machine.cpus and machine.memory_mib for machine in self.machines):
            return "a node without CPUs or memory"
        return ""

    def to_usual(self) -> Case | None:
        """Return the cluster with some CPUs and memory on each node; None if that is unusual, too."""
        machines = (replace(one, cpus=one.cpus or 1, memory_mib=one.memory_mib or 256) for one in self.machines)
        usual = Case(tuple(machines), self.services)
        return None if usual.oddity else usual

    def with_names(self, text: str) -> str:
        """Return the text as it is: the ids of these nodes and services are their names."""
        return text

    def to_objects(self) -> tuple[list[api.Node], list[api.Task]]:
        """Return the nodes and the tasks."""
        objects = [one for commit in self._objects for one in commit]
        return [one for one in objects if type(one) is api.Node], [one for one in objects if type(one) is api.Task]

    def desk(self, host: Host, *, lead: bool = True, seed: int = 1) -> SchedulerHarness:
        """Return a harness with the cluster. With `lead`, its scheduler places the pending tasks at once."""
        harness = SchedulerHarness(*self._objects, host=host, lead=lead, seed=seed)
        if not lead:
            harness.columns.reset(harness.view)
        return harness

    @cached_property
    def _objects(self) -> Sequence[Sequence[api.StoreObject]]:
        """The objects of each commit that builds the cluster."""
        nodes = [
            a_node(
                node_name(number),
                cpus=machine.cpus,
                memory=machine.memory_mib * MIB,
                generic=f"gpu={machine.gpus}" if machine.gpus else "",
                labels={"zone": machine.zone},
                state=api.NodeState.READY if machine.ready else api.NodeState.DOWN,
            )
            for number, machine in enumerate(self.machines)
        ]
        services = [self._service(number, wanted) for number, wanted in enumerate(self.services)]
        running: list[api.Task] = []
        pending: list[api.Task] = []
        for service, wanted in zip(services, self.services, strict=True):
            for task in _tasks(service, wanted, len(self.machines)):
                (running if task.node_id else pending).append(task)
        ended = [
            (a_task("ended", service), [api.seconds(wanted.run_seconds)] * ENDED)
            for service, wanted in zip(services, self.services, strict=True)
            if wanted.run_seconds
        ]
        history = a_history(*ended) if ended else []
        return [objects for objects in (nodes, services, history, running, pending) if objects]

    def groups(self, desk: SchedulerHarness, host: Host, seed: int = 1) -> tuple[list[Group], ClusterView]:
        """Return the groups of pending tasks as the scheduler forms them, and the view for their placement."""
        view = desk.seen(host, seed)
        return [
            view.group_of(service_name(number), wanted.count)
            for number, wanted in enumerate(self.services)
            if wanted.count
        ], view

    def _service(self, number: int, wanted: ServiceCase) -> api.Service:
        return a_service(
            service_name(number),
            wanted.count + sum(wanted.running[: len(self.machines)]),
            cpus=wanted.cpus,
            memory=wanted.memory_mib * MIB,
            generic=f"gpu={wanted.gpus}" if wanted.gpus else "",
            constraints=(f"node.labels.zone == {wanted.zone}",) if wanted.zone else (),
            preferences=("node.labels.zone",) if wanted.spread else (),
            max_replicas=wanted.max_replicas,
            port=wanted.port,
            labels={f"{AFFINITY_LABEL}case": wanted.affinity} if wanted.affinity else None,
        )


def node_name(number: int) -> str:
    """Return the id of a node of a case."""
    return f"n{number:02}"


def service_name(number: int) -> api.ServiceId:
    """Return the id of a service of a case."""
    return api.ServiceId(f"s{number}")


def _tasks(service: api.Service, wanted: ServiceCase, nodes: int) -> Iterator[api.Task]:
    slot = 0
    units = api.parse_generic_resources(f"gpu={wanted.gpus}") if wanted.gpus else ()
    for node, held in enumerate(wanted.running[:nodes]):
        for _ in range(held):
            slot += 1
            name = f"{service.id}.{slot:03}"
            yield a_task(name, service, node=node_name(node), state=api.TaskState.RUNNING, slot=slot, given=units)
    for _ in range(wanted.count):
        slot += 1
        yield a_task(f"{service.id}.{slot:03}", service, slot=slot)
