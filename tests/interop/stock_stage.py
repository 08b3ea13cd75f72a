"""The swarm of the chapters about stock Docker managers, and swarmlab attached to it."""

import contextlib
import json
import signal
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from attached.swarm.swarmkit_model import Json
from interop.hosts import PATIENCE_SECONDS, SWARMLAB, Host, Hosts, end, tool, until
from interop.steps import Steps
from interop.stock_swarm import IMAGE, QUICK, StockSwarm

from swarmlab.attached.swarm.spec_edits import find_label, has_remains
from swarmlab.attached.swarm.state_config import NAME as STATE_CONFIG

#: Images that no registry has get no digest.
LOCAL_IMAGES = ("--allow", "unpinned-image")
#: The new task of a move needs this long, so that something can happen meanwhile.
SLOW = ("--health-cmd", "true", "--health-interval", "4s")


#: {service: ({running task: its worker}, spec)}
Before = dict[str, tuple[dict[str, str], Json]]


class Stage(NamedTuple):
    """Managers without tasks, and three workers. The third one is to get tasks."""

    hosts: Hosts
    swarm: StockSwarm
    steps: Steps

    def docker(self, *words: str) -> str:
        """Return and print the output of `docker WORDS` on the manager."""
        return self.steps.shown(f"docker {' '.join(words)}", self.swarm.docker(*words))

    def swarmlab(self, *words: str, docker_host: str = "", check: bool = True) -> str:
        """Return the output of `type`, with the flag that lets the local images of these chapters move."""
        flags = LOCAL_IMAGES if words[:2] in (("rebalance", "plan"), ("rebalance", "apply")) else ()
        return self.type(*words, *flags, docker_host=docker_host, check=check)

    def type(self, *words: str, docker_host: str = "", check: bool = True) -> str:
        """Return the output of `swarmlab WORDS` on the manager, where no cluster of swarmlab runs."""
        manager = self.swarm.manager
        # The socket of this user is there. So no other cluster is found.
        own = {"XDG_RUNTIME_DIR": str(manager.home), "DOCKER_HOST": docker_host or manager.docker_host}
        # Single replicas move one after the other.
        return manager.run(SWARMLAB, *words, env=own, check=check, seconds=4 * PATIENCE_SECONDS)

    def wait_plan(self, swarmlab: Callable[..., str], moves: int) -> str:
        """Return a plan with so many moves, as soon as the tasks are old enough."""
        plans = []

        def is_planned() -> bool:
            plans.append(swarmlab("rebalance", "plan"))
            if f": {moves} move" not in plans[-1]:
                raise ValueError(plans[-1])
            return True

        until(is_planned, what=f"a plan with {moves} moves")
        return self.steps.shown("swarmlab rebalance plan", plans[-1])

    def apply(self, moves: int, docker_host: str = "") -> str:
        """Make a plan with so many moves. Return the plan."""
        swarmlab = partial(self.swarmlab, docker_host=docker_host)
        plan = self.wait_plan(swarmlab, moves)
        self.steps.shown("swarmlab rebalance apply", swarmlab("rebalance", "apply"))
        return plan

    @contextlib.contextmanager
    def moving(self, name: str, moves: int, *spread: int) -> Iterator[None]:
        """Check that what happens in the context replaces so many tasks, and leaves the spec as it is."""
        before, spec = self.swarm.placement(name), self.spec(name)
        yield
        self.swarm.wait_spread(name, *spread)
        self.wait_restored(name)
        replaced = len(before.keys() - self.swarm.placement(name).keys())
        self.steps.checked(replaced == moves, f"{name}: {spread}, {replaced} of {len(before)} tasks were replaced")
        self.steps.checked(self.spec(name) == spec, "its spec is as before")

    @contextlib.contextmanager
    def proxy(self, *rules: str) -> Iterator[str]:
        """Run HAProxy with these rules before the socket of the manager. Yield its address."""
        manager = self.swarm.manager
        config, path = manager.home / "proxy.cfg", manager.home / "proxy.sock"
        timeouts = (f"timeout {kind} 1h" for kind in ("connect", "client", "server"))
        server = f"server engine {manager.docker_host.removeprefix('unix://')}"
        config.write_text("\n  ".join(("listen docker", "mode http", *timeouts, f"bind {path}", *rules, server)) + "\n")
        path.unlink(missing_ok=True)
        process = manager.start(tool("haproxy"), "-f", str(config), log="haproxy.log")
        try:
            until(lambda: manager.docker("--host", f"unix://{path}", "version"), what="the proxy answers")
            yield f"unix://{path}"
        finally:
            end(process)
            manager.processes.remove(process)

    def create(
        self, name: str, replicas: int, *options: str, command: Sequence[str] = ("sleep", "1000"), image: str = IMAGE
    ) -> str:
        """Create a service without tasks on the third worker. Return its id."""
        with self.third_worker_drained():
            words = ("--name", name, "--replicas", str(replicas), *QUICK, *options, image, *command)
            service = self.docker("service", "create", *words)
            # Docker gives an odd replica to either worker.
            wanted = [0, replicas // 2, replicas - replicas // 2]
            until(lambda: sorted(self.swarm.spread(name)) == wanted, what=f"{name} runs on two workers")
        return service

    def create_on(self, worker: str, name: str, *words: str) -> None:
        """Create a service of one replica on this worker, without a constraint."""
        others = [each for each in self.swarm.workers if each != worker]
        for other in others:
            self.swarm.docker("node", "update", "--availability", "pause", other)
        self.docker("service", "create", "--name", name, *QUICK, *words)
        self.swarm.wait_spread(name, *(int(each == worker) for each in self.swarm.workers))
        for other in others:
            self.swarm.docker("node", "update", "--availability", "active", other)

    def says(self, output: str, *parts: str) -> None:
        """Print the output of a command, and check that it has these parts."""
        self.steps.shown("swarmlab", output)
        for part in parts:
            self.steps.checked(part in output, f"it says: {part}")

    def settled_plan(self, *flags: str) -> str:
        """Return the plan as soon as no task is too young for it."""
        until(lambda: "younger than" not in self.swarmlab("rebalance", "plan", *flags), what="all tasks may move")
        return self.swarmlab("rebalance", "plan", *flags)

    def check_nodes_unmarked(self) -> None:
        """Check that the workers are active, and have no label of a move."""
        nodes = self.swarm.docker("node", "inspect", *self.swarm.workers, "--format", "{{.Spec}}")
        self.steps.checked("swarmlab.move" not in nodes and "pause" not in nodes, "no node is paused or marked")

    @contextlib.contextmanager
    def third_worker_drained(self) -> Iterator[None]:
        """Keep new tasks away from the third worker."""
        self.swarm.docker("node", "update", "--availability", "drain", "worker3")
        yield
        self.swarm.docker("node", "update", "--availability", "active", "worker3")

    def create_even(self, *options: str, command: Sequence[str] = ("sleep", "1000")) -> dict[str, str]:
        """Create the services `web` with 9 tasks and `api` with 6, the same number on each worker. Return their ids."""
        found = {}
        for name, replicas in (("web", 9), ("api", 6)):
            words = ("--name", name, "--replicas", str(replicas), *QUICK, *options, IMAGE, *command)
            found[name] = self.docker("service", "create", *words)
        for name, each in (("web", 3), ("api", 2)):
            self.swarm.wait_spread(name, each, each, each)
        return found

    def lose_worker(self) -> Before:
        """Cut the power of the third worker, wait until the others run its tasks, and return the state then."""
        self.swarm.cut_power("worker3")
        for name, replicas in (("web", 9), ("api", 6)):
            until(lambda name=name, n=replicas: sum(self.swarm.spread(name)) == n, what=f"{name} runs elsewhere")
        return {name: (self.swarm.placement(name), self.spec(name)) for name in ("web", "api")}

    def check_surplus_moved(self, before: Before) -> None:
        """Check that exactly 5 of the 15 tasks move to the third worker."""
        for name, (placement, spec) in before.items():
            self.swarm.wait_spread(name, *[len(placement) // 3] * 3)
            replaced = len(placement.keys() - self.swarm.placement(name).keys())
            text = f"{name}: {replaced} of {len(placement)} tasks were replaced"
            self.steps.checked(replaced == len(placement) // 3, text)
            self.wait_restored(name)
            self.steps.checked(self.spec(name) == spec, "its spec is as before")

    def read(self, service: str) -> Json:
        """Return the JSON of the service."""
        with contextlib.closing(self.swarm.api()) as client:  # The docker command adds defaults.
            found: Json = client.inspect_service(service)
        return found

    def spec(self, service: str) -> Json:
        """Return the spec of the service, which has no parts of a move."""
        found = self.read(service)
        assert not has_remains(found), f"parts of a move are left: {found}"
        spec: Json = found["Spec"]
        return spec

    def wait_move(self, service: str) -> None:
        """Wait until a task of the service is being moved."""
        until(lambda: find_label(self.read(service)["Spec"]) is not None, what=f"a move of {service} begins")

    def wait_restored(self, service: str) -> None:
        """Wait until nothing of a move is left in the service."""
        until(lambda: not has_remains(self.read(service)), what=f"no part of a move is left in {service}")

    def clear(self) -> None:
        """Remove what a failed chapter has left, so that the next ones do not fail because of it."""
        for service in self.swarm.docker("service", "ls", "--quiet").split():
            self.swarm.docker("service", "rm", service)
        self.swarm.docker("config", "rm", STATE_CONFIG, check=False)
        for worker in self.swarm.workers:
            self.swarm.docker("node", "update", "--availability", "active", worker)

    def node(self, name: str) -> str:
        """Return the id of the node."""
        return next(node for node, host in self.swarm.nodes().items() if host == name)


class Attached:
    """A running `swarmlab attach`, and the commands for it."""

    def __init__(self, host: Host, name: str, *flags: str) -> None:
        self.host = host
        folder = host.home / name
        self._environment = {"SWARMLAB_SOCKET": str(folder / "control.sock")}
        words = ("attach", "--state-dir", str(folder / "state"), *LOCAL_IMAGES, *flags)
        folder.mkdir(exist_ok=True)
        self._process = host.start(SWARMLAB, *words, log="swarmlab.log", env=self._environment)
        # Not with a command: on a busy machine, that takes longer than the first moves.
        until((folder / "control.sock").exists, what="swarmlab is attached")

    def __call__(self, *words: str, check: bool = True) -> str:
        """Return the output of `swarmlab WORDS`."""
        return self.host.run(SWARMLAB, *words, env=self._environment, check=check, seconds=PATIENCE_SECONDS)

    def events(self, name: str) -> list[Json]:
        """Return the fields of the events with this name."""
        return [
            json.loads(line)["fields"]
            for line in self("events", "--filter", f"name={name}", "-o", "jsonl").splitlines()
        ]

    def moved(self) -> int:
        """Return the number of finished moves."""
        return len(self.events("moved"))

    def stop(self, number: int = signal.SIGTERM) -> int:
        """Send that signal, and return the exit code."""
        end(self._process, number)
        return int(self._process.returncode)


@contextlib.contextmanager
def attached(host: Host, name: str, *flags: str) -> Iterator[Attached]:
    """Run `swarmlab attach FLAGS` on a manager. Afterwards, only the next process with this name has its state."""
    process = Attached(host, name, *flags)
    try:
        yield process
    finally:
        process.stop()
        host.docker("config", "rm", STATE_CONFIG, check=False)


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Stage]:
    """Create a swarm with one manager."""
    steps.title("swarmlab moves tasks of a stock swarm")
    steps.step("a manager and three workers")
    with StockSwarm(workers=3) as swarm:
        yield Stage(swarm.hosts, swarm, steps)
