"""A typical stack under random operations with changing constraints: it converges, unless a named volume blocks it.

The oracle reads what the executors run, and computes by itself whether a node could take a replica.
"""

import random
from collections import defaultdict

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager import controlapi
from swarmlab.control_plane.virtual.simulation import load_simulation_host
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.sim import SimCluster, SimClusterConfig
from swarmlab.sim.executor import ExecutorModel, TaskModel
from swarmlab.testing import CPU, a_service

#: {service: (source of its mount, most replicas)}
SERVICES = {
    "db": ("rows", 1),
    "issuer": ("certs", 1),
    "proxy": ("certs", 1),
    "uploads": ("files", 2),
    "site": ("/srv/site", 3),
    "board": ("/etc/board.yml", 1),
    "web": ("", 3),
}
SLOW = TaskModel(
    prepare=RandomDuration.parse("5s~0.7"), start=RandomDuration.parse("2s"), stop=RandomDuration.parse("2s")
)
BROKEN = {"missing": TaskModel(prepare_fails=1), "crashing": TaskModel(run=RandomDuration.parse("2s"), exit_code=1)}
MODELS = ExecutorModel(default=SLOW, versions={(name, image): BROKEN[image] for name in SERVICES for image in BROKEN})


class ConstraintSearch:
    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        host = load_simulation_host(rng.choice(("spread", "rebalance", "binpack")))
        self.cluster = SimCluster(SimClusterConfig(seed=seed, tasks=MODELS), host)
        self.nodes, cpus = [f"w{number}" for number in range(rng.randint(4, 5))], rng.choice((0, 0.1))
        for name in self.nodes:
            resources = api.Resources(rng.choice((2, 4, 8)) * CPU, 2**34)
            self.cluster.add_worker(name, api.NodeDescription(hostname=name, resources=resources))
        #: {(service, slot): the nodes on which it has run}
        self.homes, self.tasks, self.away = defaultdict(set), {}, None
        self.cluster.subscribe(lambda event: self.tasks.update((one.object.id, one.object) for one in event.changes))
        self.pass_time(3)
        self.specs = {name: self.draw_spec(name, cpus) for name in SERVICES}
        for name in SERVICES:
            self.deploy(name, image="v0")
        self.pass_time(60)

    def draw_spec(self, name, cpus):
        (source, most), rng = SERVICES[name], self.rng
        kind = api.MountType.BIND if source.startswith("/") else api.MountType.VOLUME
        mounts = [api.Mount(type=kind, source=source, target="/data")] if source else []
        order = api.UpdateOrder.START_FIRST if name != "db" and rng.random() < 0.4 else api.UpdateOrder.STOP_FIRST
        action = rng.choice((api.FailureAction.PAUSE, api.FailureAction.ROLLBACK))
        update = api.UpdateConfig(parallelism=rng.randint(0, 2), order=order, failure_action=action)
        return replace(a_service(name, rng.randint(1, most), cpus=cpus, mounts=mounts).spec, update=update)

    def list_running(self):
        return [(self.tasks[task], worker.name) for worker in self.cluster.workers for task in worker.executor.running]

    def pass_time(self, seconds):
        for _ in range(seconds):
            self.cluster.run_for(api.SECOND)
            for task, node in self.list_running():
                self.homes[task.service_annotations.name, task.slot].add(node)

    def deploy(self, name, image="", **fields):
        spec = self.specs[name]
        container = replace(spec.task.container, image=image or spec.task.container.image)
        spec = self.specs[name] = replace(spec, task=replace(spec.task, container=container, **fields))

        def request(view, ids, now):
            if (old := view.by_name(api.Service, name)) is None:
                return controlapi.create_service(view, spec, ids, now)
            return controlapi.update_service(view, old.id, old.meta.version.index, spec, api.Rollback.NONE, now)

        self.cluster.request_with_retry(request)

    def set_availability(self, name, availability):
        def request(view, *_):
            node = view.by_name(api.Node, name)
            spec = replace(node.spec, availability=api.Availability[availability])
            return controlapi.update_node(view, node.id, node.meta.version.index, spec)

        self.cluster.request_with_retry(request)

    def restore_node(self):
        (node, how), self.away = self.away, None
        self.cluster.start_worker(node) if how == "OFF" else self.set_availability(node, "ACTIVE")

    def step(self, image):
        rng, cluster = self.rng, self.cluster
        name, node = rng.choice([*SERVICES]), rng.choice(self.nodes)
        match rng.choice(("deploy", "break", "scale", "rule", "rule", "rule", "node", "node", "elect", "rm")):
            case "deploy":
                self.deploy(name, image)
            case "break":
                self.deploy(name, rng.choice([*BROKEN]))
                self.pass_time(30)
                self.deploy(name, image)
            case "scale":
                replicated = api.ReplicatedService(rng.randint(1, SERVICES[name][1]))
                self.specs[name] = replace(self.specs[name], replicated=replicated)
                self.deploy(name)
            case "rule":
                operator, most = rng.choice((("!=", 0), ("!=", 1), ("==", 0)))
                self.deploy(
                    name,
                    image,
                    placement=api.Placement(constraints=(f"node.hostname{operator}{node}",), max_replicas=most),
                )
            case "node" if self.away:
                self.restore_node()
            case "node":
                self.away = node, rng.choice(("OFF", "DRAIN", "PAUSE"))
                cluster.kill_worker(node) if self.away[1] == "OFF" else self.set_availability(*self.away)
            case "elect":
                cluster.managers.crash_leader()
                self.pass_time(10)
                cluster.managers.start_all()
            case "rm":
                cluster.request_with_retry(
                    lambda view, *_: controlapi.remove_service(view, view.by_name(api.Service, name).id)
                )
                self.pass_time(10)
                self.deploy(name)
        self.pass_time(rng.choice((4, 30, 60)))

    def allows(self, name, nodes):
        placement = self.specs[name].task.placement
        is_spread = not placement.max_replicas or len(set(nodes)) == len(nodes)
        return is_spread and all(
            rule.endswith(node) == ("==" in rule) for rule in placement.constraints for node in nodes
        )

    def judge(self, name):
        spec, source = self.specs[name], SERVICES[name][0]
        homes = [self.homes[name, slot] for slot in range(1, spec.replicated.replicas + 1)]
        has_volume = source.isalpha()
        if has_volume and any(len(nodes) > 1 for nodes in homes):
            return "left its volume"
        running = [(task, node) for task, node in self.list_running() if task.service_annotations.name == name]
        is_updated = [task.spec.container.image for task, _ in running] == [spec.task.container.image] * len(homes)
        if is_updated and self.allows(name, [node for _, node in running]):
            return "converged"
        tasks = self.cluster.view.tasks_of(self.cluster.view.by_name(api.Service, name).id)
        is_shown = any(
            f"volume {source} on" in task.status.err for task in tasks if task.status.state is api.TaskState.PENDING
        )
        is_excluded = not self.allows(name, [node for nodes in homes for node in nodes])
        return "blocked" if has_volume and is_shown and is_excluded else "stuck"

    def run(self):
        """Return {service: its outcome}, after all nodes are back and the stack is deployed once more."""
        for number in range(1, 16):
            self.step(f"v{number}")
        if self.away:
            self.restore_node()
        for name in SERVICES:
            self.deploy(name)
        self.pass_time(180)
        return {name: self.judge(name) for name in SERVICES}


@pytest.mark.search(12, quick=2)
def test_each_service_converges_or_is_blocked_by_a_named_volume(seed):
    search = ConstraintSearch(seed)
    outcomes = search.run()
    assert set(outcomes.values()) <= {"converged", "blocked"}, outcomes
    assert search.homes["issuer", 1] == search.homes["proxy", 1]
