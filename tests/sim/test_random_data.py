"""Updates, drains, scalings, failures and elections, drawn together: a replica runs at its volume, or not at all.

The judge watches the executors of the workers, and knows nothing of how the cluster remembers data.
"""

import random

import pytest
from msgspec.structs import replace
from sim.drawn_hosts import draw_host

from swarmlab import api
from swarmlab.control_plane.agent.exec import ControllerOperation
from swarmlab.control_plane.manager import controlapi
from swarmlab.control_plane.virtual.simulation import load_simulation_host
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.sim import SimCluster, SimClusterConfig
from swarmlab.sim.cluster import CommitModel
from swarmlab.sim.executor import ExecutorModel, TaskModel
from swarmlab.testing import CPU, a_service

NODE_CPUS = 4
#: {service: its volume, most replicas, CPUs of each}. Those with a volume fit on one node together.
SERVICES = {
    "db": ("rows", 1, 2),
    "index": ("shard-{{.Task.Slot}}", 3, 0.25),
    "ring": ("ring", 3, 0.25),
    "web": ("", 4, 1),
}
MODELS = ExecutorModel(
    versions={
        (name, image): model
        for name in SERVICES
        for image, model in {
            "missing": TaskModel(prepare_fails=1),
            "large": TaskModel(prepare=RandomDuration.parse("20s"), stop=RandomDuration.parse("4s")),
            "crashing": TaskModel(run=RandomDuration.parse("9s"), exit_code=1),
        }.items()
    }
)


def draw_spec(name, rng, image, may_overlap):
    volume, most, cpus = SERVICES[name]
    mounts = [api.Mount(type=api.MountType.VOLUME, source=volume, target="/data")] if volume else []
    port = 5432 if name == "db" and rng.random() < 0.5 else 0
    spec = a_service(name, rng.randint(1, most), cpus=cpus * rng.choice((0.5, 1)), mounts=mounts, port=port).spec
    is_start_first = (may_overlap or not volume) and rng.random() < 0.5
    update = api.UpdateConfig(
        parallelism=rng.randint(0, 2),
        failure_action=rng.choice(list(api.FailureAction)),
        order=api.UpdateOrder.START_FIRST if is_start_first else api.UpdateOrder.STOP_FIRST,
    )
    container = replace(spec.task.container, image=image)
    return replace(spec, update=update, task=replace(spec.task, container=container))


class DataSearch:
    """A cluster with four workers, the operations of its owner, and the judge."""

    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        delay = RandomDuration(median=api.seconds(rng.choice((0, 0.05, 0.4))))
        config = SimClusterConfig(
            seed=seed, tasks=MODELS, history=rng.choice((0, 1, 5)), commits=CommitModel(delay=delay)
        )
        if rng.random() < 0.25:
            config = replace(config, managers=3)
        self.cluster = SimCluster(config, self.draw_host())
        #: {(service, slot): the worker on which it has run}
        self.homes = {}
        #: Services with a volume may start first, and so have two tasks of a replica at once.
        self.may_overlap = seed % 3 == 0
        self.tasks, self.stopped, self.done, self.added = {}, set(), [], 0
        self.cluster.subscribe(self._on_commit)
        for _ in range(4):
            self._add_worker()
        self.cluster.run_for(api.seconds(5))
        for name in SERVICES:
            self.deploy(name, "good")

    def draw_host(self):
        return load_simulation_host(self.rng.choice(("spread", "binpack", "rebalance")))

    def draw_spec(self, name, image):
        return draw_spec(name, self.rng, image, self.may_overlap)

    def _add_worker(self):
        self.added += 1
        name = f"w{self.added}"
        description = api.NodeDescription(hostname=name, resources=api.Resources(NODE_CPUS * CPU, 2**32))
        executor = self.cluster.add_worker(name, description).executor
        execute = executor.execute

        def watch(effect):
            self.tasks[effect.task_id] = effect.task
            if effect.operation is ControllerOperation.START:
                self._on_start(
                    effect.task, name, [self.tasks[one] for one in executor.running if one != effect.task_id]
                )
            execute(effect)

        executor.execute = watch
        self.cluster.kill_worker(name)
        self.cluster.start_worker(name)

    def _on_start(self, task, worker, others):
        key = task.service_annotations.name, task.slot
        if self._find_node(worker) is None or not SERVICES[key[0]][0]:
            return
        assert self.homes.get(key, worker) == worker, f"{key} has left {self.homes[key]} for {worker}: {self.done}"
        slots = [(other.service_annotations.name, other.slot) for other in others]
        assert key not in slots or self.may_overlap, f"{key} runs twice on {worker}: {self.done}"

    def _on_commit(self, event):
        for task in (change.object for change in event.changes if isinstance(change.object, api.Task)):
            # A task that starts after the removal of its service serves nobody.
            node = event.view.service(task.service_id) and event.view.node(task.node_id)
            if task.status.state is api.TaskState.RUNNING and node and SERVICES[task.service_annotations.name][0]:
                self.homes.setdefault((task.service_annotations.name, task.slot), api.node_name(node))

    def _find_node(self, name):
        return self.cluster.view.by_name(api.Node, name)

    def _change_service(self, name, change, rollback=api.Rollback.NONE):
        def request(view, _, now):
            service = view.by_name(api.Service, name)
            return controlapi.update_service(
                view, service.id, service.meta.version.index, change(service.spec), rollback, now
            )

        self.cluster.request_with_retry(request)

    def deploy(self, name, image):
        spec = self.draw_spec(name, image)
        if self.cluster.view.by_name(api.Service, name) is None:
            self.cluster.request_with_retry(lambda view, ids, now: controlapi.create_service(view, spec, ids, now))
        else:
            self._change_service(name, lambda _: spec)

    def set_availability(self, worker, availability):
        def request(view, *_):
            node = view.by_name(api.Node, worker)
            return controlapi.update_node(
                view, node.id, node.meta.version.index, replace(node.spec, availability=availability)
            )

        self.cluster.request_with_retry(request)

    @property
    def workers(self):
        return [worker.name for worker in self.cluster.workers if self._find_node(worker.name) is not None]

    def step(self):
        rng, cluster = self.rng, self.cluster
        name, worker = rng.choice(list(SERVICES)), rng.choice(self.workers)
        service = cluster.view.by_name(api.Service, name)
        kinds = (
            "deploy",
            "deploy",
            "scale",
            "rollback",
            "rm",
            "availability",
            "power",
            "freeze",
            "election",
            "exchange",
        )
        kind = rng.choice(kinds)
        self.done.append(f"{cluster.elapsed / 1e9:.0f}s {kind} {name} {worker}")
        if kind == "deploy" or (service is None and kind in ("scale", "rollback", "rm")):
            self.deploy(name, rng.choice(("good", "better", "large", "missing", "crashing")))
        elif kind == "scale":
            replicated = api.ReplicatedService(rng.randint(0, SERVICES[name][1]))
            self._change_service(name, lambda spec: replace(spec, replicated=replicated))
        elif kind == "rollback" and service.previous_spec is not None and service.update_status is None:
            self._change_service(name, lambda spec: spec, api.Rollback.PREVIOUS)
        elif kind == "rm":
            cluster.request_with_retry(lambda view, *_: controlapi.remove_service(view, service.id))
        elif kind == "availability":
            self.set_availability(worker, rng.choice(list(api.Availability)))
        elif kind in ("power", "freeze"):
            if worker in self.stopped:
                cluster.start_worker(worker)
            else:
                cluster.kill_worker(worker, tasks_too=kind == "power")
            self.stopped ^= {worker}
        elif kind == "election":
            cluster.managers.crash_leader()
            cluster.run_for(api.seconds(rng.choice((0.1, 30))))
            cluster.managers.start_all()
            cluster.managers.wait_for_leader()
        elif kind == "exchange" and worker in self.stopped:
            node = self._find_node(worker)
            cluster.request_with_retry(lambda view, _, now: controlapi.remove_node(view, node.id, force=True, now=now))
            self.homes = {key: home for key, home in self.homes.items() if home != worker}  # That is consent.
            self._add_worker()
        cluster.run_for(api.seconds(rng.choice((0, 0.2, 1, 6, 25))))

    def check_waits(self):
        """Check that no replica has waited for ten seconds while its node could take it."""
        self.cluster.run_for(api.seconds(60))
        before = self._list_needless_waits()
        self.cluster.run_for(api.seconds(10))
        assert not before & self._list_needless_waits(), self.done

    def _list_needless_waits(self):
        view, found = self.cluster.view, set()
        for task in view.tasks():
            home = self.homes.get((task.service_annotations.name, task.slot))
            if task.node_id or task.desired_state > api.TaskState.RUNNING:
                continue
            # Without a home, room may be held for others. But the scheduler must have decided.
            if self._has_room(task, home) if home else not task.status.err:
                found.add(f"{task.id} of {task.service_annotations.name}: {task.status.err}")
        return found

    def _has_room(self, task, home):
        if home in self.stopped or (
            task.spec.placement and f"node.hostname!={home}" in task.spec.placement.constraints
        ):
            return False
        node = self._find_node(home)
        others = [
            other
            for other in self.cluster.view.tasks_on(node.id)
            if other.status.state <= api.TaskState.RUNNING
            and (other.service_id, other.slot) != (task.service_id, task.slot)
        ]
        cpus = sum(each.spec.resources.reservations.nano_cpus for each in (task, *others))
        return node.spec.availability is api.Availability.ACTIVE and cpus <= NODE_CPUS * CPU

    def check_recovery(self):
        """Check that all replicas run a new image, once all nodes are back."""
        for worker in self.workers:
            self.set_availability(worker, api.Availability.ACTIVE)
            if worker in self.stopped:
                self.cluster.start_worker(worker)
        self.stopped.clear()
        if web := self.cluster.view.by_name(api.Service, "web"):  # It may fill the node of a volume.
            self.cluster.request_with_retry(lambda view, *_: controlapi.remove_service(view, web.id))
        for name in ("db", "index", "ring"):
            self.deploy(name, "last")
        self.cluster.run_for(api.seconds(90))
        view = self.cluster.view
        for service in view.services():
            tasks = [task for task in view.tasks_of(service.id) if task.desired_state <= api.TaskState.RUNNING]
            found = [(task.status.state.name, task.spec.container.image, task.status.err) for task in tasks]
            assert found == [("RUNNING", "last", "")] * service.spec.replicated.replicas, self.done

    def run(self):
        for _ in range(3):
            for _ in range(12):
                self.step()
            self.check_waits()
        self.check_recovery()


class VariedDataSearch(DataSearch):
    """The same under any strategy, with background planning, priorities and changing constraints."""

    def draw_host(self):
        return draw_host(self.rng)

    def _on_commit(self, event):
        """Nodes keep their names and sizes, so a new constraint may replace a running task, but never reject it."""
        super()._on_commit(event)
        for change in (change for change in event.changes if isinstance(change.old, api.Task)):
            states = change.old.status.state, change.object.status.state
            assert states != (api.TaskState.RUNNING, api.TaskState.REJECTED), self.done

    def draw_spec(self, name, image):
        spec, rng = super().draw_spec(name, image), self.rng
        if image != "last" and rng.random() < 0.25:
            placement = api.Placement(constraints=(f"node.hostname!=w{rng.randint(1, 4)}",))
            spec = replace(spec, task=replace(spec.task, placement=placement))
        return replace(spec, annotations=api.Annotations(name, {"swarmlab.priority": rng.choice("005")}))


@pytest.mark.search(12, quick=1)
def test_a_replica_runs_at_its_volume_whenever_that_node_takes_it(seed):
    DataSearch(seed).run()


@pytest.mark.long
@pytest.mark.search(12, quick=0)
def test_so_it_does_under_any_strategy_with_priorities_and_constraints(seed):
    VariedDataSearch(seed).run()
