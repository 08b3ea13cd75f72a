"""Task groups: equal tasks that are scheduled together."""

from collections.abc import Mapping

from msgspec import field

from swarmlab import api


class Reservation(api.Value, frozen=True):
    """Resources that one task reserves on its node. Limits reserve nothing."""

    #: CPU in billionths of a core.
    nano_cpus: int = 0
    #: Memory in bytes.
    memory_bytes: int = 0
    #: {kind: units} of counted and named generic resources.
    generic: Mapping[str, int] = field(default_factory=dict)
    #: {family: thousandths} of any devices of the family: below 1000 a share of one device, else whole devices.
    devices: Mapping[str, int] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.nano_cpus > 0 or self.memory_bytes > 0 or self.generic or self.devices)


_UNLIMITED = Reservation()


def to_limits(resources: api.ResourceRequirements | None) -> Reservation:
    """Return the CPU and memory limits of a task as a `Reservation`, in which 0 means unlimited."""
    limits = resources.limits if resources is not None else None
    return _UNLIMITED if limits is None else Reservation(limits.nano_cpus, limits.memory_bytes)


class Group(api.Value, frozen=True, kw_only=True):
    """A task group: equal tasks of one service and one version of its spec, placed together.

    Tasks without a service form groups of equal specs, one for each kind and job. The other fields contain everything
    that filters need from `spec`.
    """

    #: Unique within a view: `SERVICE_ID@SPEC_VERSION`, or `one-off:FIRST_TASK_ID`.
    id: str
    #: Service id; empty for tasks without a service.
    service: api.ServiceId = api.ServiceId("")
    #: Full service name, including the stack.
    service_name: str = ""
    #: Labels of the service, and the task labels from a workload, such as `qos`.
    labels: Mapping[str, str] = field(default_factory=dict)
    #: `TaskSpec` of the tasks.
    spec: api.TaskSpec = api.TaskSpec()
    #: Version of the service spec that the tasks were created from; 0 without a service.
    spec_version: int = 0
    #: Number of tasks to place.
    count: int = 1
    #: `Reservation` of one task.
    reservation: Reservation = Reservation()
    #: Placement constraints such as `node.labels.zone == a`, all of which must be met.
    constraints: tuple[str, ...] = ()
    #: Placement preferences such as `node.labels.zone`, outermost first.
    preferences: tuple[str, ...] = ()
    #: Accepted (os, architecture) pairs; an empty string accepts any value, and no pair accepts every platform.
    platforms: tuple[tuple[str, str], ...] = ()
    #: Maximum number of tasks of the service, or else of the job, on one node; 0: no limit.
    max_replicas: int = 0
    #: (protocol, port) pairs that the task uses on the host: ("tcp", 8080).
    host_ports: tuple[tuple[str, int], ...] = ()
    #: (type, name) pairs of drivers that the node needs: ("Network", "weave").
    drivers: tuple[tuple[str, str], ...] = ()
    #: The label `swarmlab.priority` of the service, or the priority of the job; by default 0. Higher is placed first.
    priority: int = 0
    #: Name of the job of the tasks; empty if they have none. The groups of a job are placed whole or not at all.
    job: str = ""
    #: User of the job; empty if unknown.
    user: str = ""
    #: Queue of the job; empty if unknown.
    queue: str = ""
    #: Creation time of the group's oldest task; 0 for hypothetical tasks, as from `view.group_of`.
    arrived: api.Instant = api.Instant(0)

    @property
    def image(self) -> str:
        """Container image of the tasks. Since plugin API 1.2."""
        return self.spec.container.image if self.spec.container is not None else ""


def parse_switch(text: str) -> bool | str:
    """Parse the value of a label that is either a boolean or the name of a setting.

    Returns:
        False for "", "false", "no" and "0"; True for "true", "yes" and "1"; else the text. Case and outer spaces do not
        matter, and the text is returned without these spaces.
    """
    value = text.strip()
    if value.lower() in ("", "false", "no", "0"):
        return False
    return True if value.lower() in ("true", "yes", "1") else value
