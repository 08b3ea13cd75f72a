"""A stock Docker Swarm: real Engines on hosts of their own. Needs root, iproute2 and docker.io.

    with StockSwarm(workers=3) as swarm:
        swarm.docker("service", "create", "--name", "web", "--replicas", "3", *QUICK, IMAGE, "sleep", "1000")
        swarm.cut_power("worker1")

`missing()` of `interop.hosts` returns what a machine lacks for it.
"""

import os
import signal
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Self

from docker import APIClient
from interop.hosts import Host, Hosts, unpack_engine, until

IMAGE = "busybox:latest"
#: Options of `docker service create` without a registry, and for tasks that ignore SIGTERM.
QUICK = ("--detach", "--no-resolve-image", "--stop-grace-period", "1s")
#: A node is down after three periods without a heartbeat. Docker's default is 5 s.
HEARTBEAT = "3s"
#: A move writes five times, so it can overtake so many commands.
_OVERTAKEN_AT_MOST = 5


class StockSwarm:
    """Managers without tasks, and workers `worker1`, `worker2`, ... A context: everything is deleted on exit.

    Args:
        workers: The number of workers.
        managers: The number of managers: `manager`, which leads at first, `manager2`, ...
        engine: The Debian suite whose Docker Engine is used, such as "unstable". Default: $DOCKER_SUITE. Empty: the
            Engine of this machine.
        memory: That of each worker, in GiB. Default: that of this machine.

    Raises:
        RuntimeError: An Engine does not start, or the suite cannot be downloaded.
    """

    def __init__(
        self, workers: int = 3, engine: str | None = None, managers: int = 1, memory: Sequence[int] = ()
    ) -> None:
        self._memory = memory
        self.managers = ("manager", *(f"manager{number}" for number in range(2, managers + 1)))
        self.workers = tuple(f"worker{number}" for number in range(1, workers + 1))
        self.hosts = Hosts(*self.managers, *self.workers)
        self._without_power: set[str] = set()
        self._suite = os.environ.get("DOCKER_SUITE", "") if engine is None else engine

    def __enter__(self) -> Self:
        self.hosts.__enter__()
        try:
            self._start()
        except BaseException:
            self.hosts.close()
            raise
        return self

    def __exit__(self, *failure: object) -> None:
        self.hosts.close()

    @property
    def manager(self) -> Host:
        """The host of the first manager that has power."""
        return next(self.hosts[name] for name in self.managers if name not in self._without_power)

    @property
    def docker_host(self) -> str:
        """Address of the manager's Engine, for DOCKER_HOST."""
        return self.manager.docker_host

    def docker(self, *words: str, check: bool = True, seconds: float = 60) -> str:
        """Return the output of `docker WORDS` on the manager.

        The command reads a node or a service and writes it back. If somebody else writes in between, as a move does,
        Docker refuses it, and it is typed again.
        """
        for _ in range(_OVERTAKEN_AT_MOST):
            try:
                return self.manager.docker(*words, check=check, seconds=seconds)
            except RuntimeError as error:
                if "update out of sequence" not in str(error):
                    raise
        return self.manager.docker(*words, check=check, seconds=seconds)

    def api(self) -> APIClient:
        """Return a new client of the manager's HTTP API."""
        return APIClient(base_url=self.docker_host, version="auto")

    def live_tasks(self, service: str) -> list[dict[str, Any]]:
        """Return the tasks of the service that shall run, as the API shows them."""
        client = self.api()
        try:
            tasks = client.tasks(filters={"service": service})
        finally:
            client.close()
        return [task for task in tasks if task["DesiredState"] in ("ready", "running")]

    def placement(self, service: str) -> dict[str, str]:
        """Return {task: its worker} of the running tasks that shall run."""
        names = self.nodes()
        running = [task for task in self.live_tasks(service) if task["Status"]["State"] == "running"]
        return {task["ID"]: names[task["NodeID"]] for task in running}

    def spread(self, service: str) -> tuple[int, ...]:
        """Return the number of running tasks of each worker."""
        count = Counter(self.placement(service).values())
        return tuple(count[name] for name in self.workers)

    def wait_spread(self, service: str, *wanted: int) -> None:
        """Wait until the workers run these numbers of its tasks, and no other task shall run."""

        def holds() -> bool:
            if (seen := self.spread(service)) != wanted or len(self.live_tasks(service)) != sum(wanted):
                raise ValueError(f"seen {seen}, {len(self.live_tasks(service))} tasks in all")
            return True

        until(holds, what=f"{service}: {wanted}")

    def nodes(self, state: str = "") -> dict[str, str]:
        """Return {node id: host name}: of all nodes, or of those in the state, such as "ready"."""
        rows = self.docker("node", "ls", "--format", "{{.ID}} {{.Hostname}} {{.Status}}").splitlines()
        found = [row.split() for row in rows]
        return {node: name for node, name, status in found if status.lower() == state or not state}

    def leader(self) -> str:
        """Return the name of the manager that leads."""
        rows = self.docker("node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}").splitlines()
        return next(row.split()[0] for row in rows if row.endswith(" Leader"))

    def cut_power(self, host: str, on_cut: Callable[[], None] = lambda: None) -> None:
        """Kill everything on a host, and wait until the managers see that it is down."""
        self._without_power.add(host)
        self.hosts[host].stop_engine(signal.SIGKILL)
        on_cut()
        until(lambda: host in self.nodes("down").values(), what=f"{host} down")

    def return_power(self, host: str) -> None:
        """Start the Engine of a host again, and wait until it is ready."""
        self.hosts[host].start_engine()
        until(lambda: host in self.nodes("ready").values(), what=f"{host} ready")
        self._without_power.remove(host)

    def _start(self) -> None:
        if self._suite:
            programs = unpack_engine(self._suite, self.manager.home / "engine")
            for host in self.hosts:
                host.programs = programs
        for name, size in zip(self.workers, self._memory, strict=False):
            self.hosts[name].memory = size
        self.hosts.start_engines(*self.managers, *self.workers)
        address = self.manager.address
        self.docker("swarm", "init", "--advertise-addr", address, "--availability", "drain")
        self.docker("swarm", "update", "--dispatcher-heartbeat", HEARTBEAT)
        for role, names in (("manager", self.managers[1:]), ("worker", self.workers)):
            token = self.docker("swarm", "join-token", "-q", role)
            availability = "drain" if role == "manager" else "active"
            for name in names:
                words = ("--availability", availability, "--token", token, f"{address}:2377")
                self.hosts[name].docker("swarm", "join", *words)
        until(lambda: len(self.nodes("ready")) == len(self.managers) + len(self.workers), what="all nodes ready")
