"""Three swarmlab managers change their leader while Docker Engines run tasks."""

import contextlib
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from fleet.inspected_node import InspectedNode
from interop.engines_join import CREATE, IMAGE, check_active, docker
from interop.hosts import Host, Hosts, until
from interop.steps import Steps

from swarmlab.studies.bench.node_cluster import NodeCluster

#: A short tick: elections take 2 to 4 s instead of 10 to 20.
FLAGS = ("--tick", "200")


class Stage(NamedTuple):
    """Three swarmlab managers and two Docker Engines."""

    hosts: Hosts
    cluster: NodeCluster
    engines: tuple[Host, Host]
    steps: Steps

    def containers(self) -> set[str]:
        """Return the ids of the running containers on the Engines."""
        return {container for engine in self.engines for container in engine.docker("ps", "-q", "--no-trunc").split()}


@contextlib.contextmanager
def stage(steps: Steps) -> Iterator[Stage]:
    """Create the five nodes, join them, and start tasks on the Engines."""
    steps.title("three swarmlab managers change their leader under stock engines")
    with Hosts("m1", "m2", "m3", "engine1", "engine2") as hosts:
        kind = partial(InspectedNode, steps=steps)
        cluster = NodeCluster(hosts, 3, FLAGS, nodes=("m1", "m2", "m3"), executor="process", kind=kind)
        engines = hosts["engine1"], hosts["engine2"]
        hosts.start_engines("engine1", "engine2")
        first, *others = cluster.managers
        steps.step("three managers")
        cluster.create(drain=True)
        steps.step("two stock engines, which join at different managers")
        token = first.cli("swarm", "join-token", "-q", "worker")
        for engine, manager in zip(engines, others, strict=True):
            docker(steps, engine, "swarm", "join", "--token", token, manager.addr)
            check_active(steps, engine)
        first.show(*CREATE, "--name", "steady", "--replicas", "4", IMAGE, "sleep", "1000")
        first.show("node", "ls")
        yield Stage(hosts, cluster, engines, steps)


def leader_is_killed(stage: Stage) -> None:
    """Another manager leads, the Engines find it, no task restarts, and new ones run."""
    steps, leader = stage.steps, stage.cluster.leader()
    steps.step(f"kill -9 of the leader, {leader.name}")
    containers, tasks = leader.containers("steady"), leader.running("steady")
    leader.kill()
    other = next(each for each in stage.cluster.managers if each.runs)
    after = stage.cluster.leader()
    steps.checked(True, f"{after.name} leads")
    after.cli("service", "scale", "--wait", "steady=6")
    until(
        lambda: [other.node_states()[each.name] for each in stage.engines] == ["ready", "ready"], what="engines ready"
    )
    other.show("node", "ls")
    check_untouched(stage, other, containers, tasks)
    leader.start(wait=True)
    until(lambda: set(other.node_states().values()) == {"ready"}, what="the old leader is back")
    other.cli("service", "scale", "--wait", "steady=4")


def leader_stops(stage: Stage) -> None:
    """A leader that stops transfers the lead. The next one has all earlier changes."""
    steps, leader = stage.steps, stage.cluster.leader()
    steps.step(f"the leader, {leader.name}, stops in order")
    containers, tasks = leader.containers("steady"), leader.running("steady")
    leader.stop()
    after = stage.cluster.leader()
    after.cli("node", "update", "--label-add", "seen=yes", after.id_of(stage.engines[0]))
    steps.checked(True, f"{after.name} leads, and takes commands")
    until(
        lambda: [after.node_states()[each.name] for each in stage.engines] == ["ready", "ready"], what="engines ready"
    )
    check_untouched(stage, after, containers, tasks)
    leader.start(wait=True)
    until(lambda: set(after.node_states().values()) == {"ready"}, what="it is back")


def leader_is_cut_off(stage: Stage) -> None:
    """The other managers continue without the isolated leader. It follows them once its network is back."""
    steps, leader = stage.steps, stage.cluster.leader()
    steps.step(f"the wire of the leader, {leader.name}, is pulled")
    containers, tasks = leader.containers("steady"), leader.running("steady")
    stage.hosts.cut(leader.host)
    after = stage.cluster.leader(*(each.name for each in stage.cluster.managers if each is not leader))
    steps.checked(True, f"{after.name} leads")
    after.cli("service", "scale", "--wait", "steady=5")
    check_untouched(stage, after, containers, tasks)
    stage.hosts.cut(leader.host, cut=False)
    until(lambda: leader.json("swarm", "status")["leader_addr"] == after.addr, what="it follows")
    steps.checked(len(leader.running("steady")) == 5, f"{leader.name} knows what it missed")
    until(lambda: set(leader.node_states().values()) == {"ready"}, what="all nodes ready")
    leader.cli("service", "scale", "--wait", "steady=4")


def check_untouched(stage: Stage, manager: InspectedNode, containers: set[str], tasks: dict[str, str]) -> None:
    """Check that the same containers and tasks run as before; more are allowed."""
    kept = containers <= stage.containers() and tasks.items() <= manager.running("steady").items()
    stage.steps.checked(kept, f"{len(tasks)} tasks run as before: 0 restarts")
    ended = [task["id"] for task in manager.tasks("steady") if task["status"]["state"] in ("failed", "orphaned")]
    stage.steps.checked(not ended, "none failed")


CHAPTERS: tuple[Callable[[Stage], None], ...] = (leader_is_killed, leader_stops, leader_is_cut_off)
