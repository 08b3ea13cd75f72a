"""Drains, updates, failures and changing constraints on a tight cluster of unequal nodes, under any strategy.

The oracle reads only the stored objects, and has its own arithmetic. It checks that no node is overbooked, that no task
that fits is pending, that a drain follows the priorities, and that no unrelated event stops a replica.
"""

import random
from collections import Counter

import pytest
from msgspec.structs import replace
from sim.drawn_hosts import draw_host

from swarmlab import api
from swarmlab.control_plane.manager import controlapi
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.sim import SimCluster, SimClusterConfig
from swarmlab.sim.executor import ExecutorModel, TaskModel
from swarmlab.testing import CPU, a_service

S, A = api.TaskState, api.Availability
NAMES = ("api", "backup", "cache", "db", "mail", "web")
MODELS = ExecutorModel(versions={(name, "large"): TaskModel(prepare=RandomDuration.parse("50s")) for name in NAMES})


def beside_db(task, node):
    return task.service != "backup" or node.count("db") > 0


def cpus_of(task):
    return task.spec.resources.reservations.nano_cpus if task.spec.resources else 0


def slot_of(task):
    return task.service_annotations.name, task.slot


def priority_of(task):
    return int(task.service_annotations.labels["swarmlab.priority"])


def is_stop_first(task):
    return task.annotations.labels.get("swarmlab.replaces.order") == "stop-first"


class ReplacementSearch:
    """All services begin on one large node. Three small ones join."""

    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.has_filter = rng.random() < 0.4
        host = draw_host(rng, **({"swarmlab_filter": beside_db} if self.has_filter else {}))
        self.cluster = SimCluster(SimClusterConfig(seed=seed, tasks=MODELS, history=rng.choice((1, 5))), host)
        self.cluster.subscribe(lambda event: self._check_capacity(event.view))
        self.done, self.stopped = [host.strategy.name, host.real_time, self.has_filter], set()
        self._join("large", 40)
        for name in NAMES:
            labels = {"swarmlab.priority": rng.choice(("0", "0", "5", "10"))}
            spec = a_service(name, rng.choice((1, 1, 2, 3)), cpus=rng.choice((0, 1, 2, 2)), labels=labels).spec
            spec = replace(
                spec, update=api.UpdateConfig(parallelism=rng.randint(0, 2), order=rng.choice([*api.UpdateOrder]))
            )
            self.cluster.request_with_retry(lambda view, *more, spec=spec: controlapi.create_service(view, spec, *more))
        self.check_progress()
        for number in range(3):
            self._join(f"w{number}", rng.choice((2, 3, 5)))

    def _join(self, name, cpus):
        self.cluster.add_worker(name, api.NodeDescription(hostname=name, resources=api.Resources(cpus * CPU, 2**32)))
        self.cluster.run_for(api.seconds(1))
        self._label(name, zone=self.rng.choice("ab"))

    def _change_node(self, name, change):
        def request(view, *_):
            node = view.by_name(api.Node, name)
            return controlapi.update_node(view, node.id, node.meta.version.index, change(node.spec))

        self.cluster.request_with_retry(request)

    def _label(self, name, **labels):
        old = self.cluster.view.by_name(api.Node, name).spec.annotations
        self._change_node(name, lambda spec: replace(spec, annotations=replace(old, labels={**old.labels, **labels})))

    def _update(self, name, **fields):
        def request(view, _, now):
            service = view.by_name(api.Service, name)
            spec = replace(service.spec, task=replace(service.spec.task, **fields))
            return controlapi.update_service(view, service.id, service.meta.version.index, spec, api.Rollback.NONE, now)

        self.cluster.request_with_retry(request)

    def list_tasks(self, state):
        return [
            task for task in self.cluster.view.tasks() if task.status.state is state and task.desired_state <= S.RUNNING
        ]

    def step(self, kind, node):
        rng, cluster, name = self.rng, self.cluster, self.rng.choice(NAMES)
        self.done.append(f"{cluster.elapsed / 1e9:.0f}s {kind} {name} {node}")
        before = self.list_tasks(S.RUNNING)
        if kind in ("drain", "active"):
            self._change_node(node, lambda spec: replace(spec, availability=A[kind.upper()]))
        elif kind == "image":
            self._update(
                name, container=api.ContainerSpec(image=rng.choice(("small", "large"))), force_update=len(self.done)
            )
        elif kind == "constraint":
            self._update(name, placement=api.Placement(constraints=(f"node.labels.zone=={rng.choice('abc')}",)))
        elif kind == "zone":
            self._label(node, zone=rng.choice("ab"))
        elif kind == "power":
            cluster.start_worker(node) if node in self.stopped else cluster.kill_worker(node, tasks_too=True)
            self.stopped ^= {node}
        elif kind == "unrelated":
            self._label(node, other=str(len(self.done)))
            cluster.managers.crash_leader()
            cluster.managers.start_all()
        cluster.run_for(api.seconds(1.5))
        if kind == "unrelated":
            after = filter(None, (cluster.view.task(task.id) for task in before))
            assert not [slot_of(task) for task in after if task.status.state is S.REJECTED], self.done
        if kind == "drain":
            self._check_priorities(
                {task.id for task in before if api.node_name(cluster.view.node(task.node_id)) == node}
            )
        self.check_progress()

    def _check_capacity(self, view):
        for node in view.nodes():
            used = sum(cpus_of(task) for task in view.tasks_on(node.id) if task.status.state is S.RUNNING)
            assert not used or used <= node.description.resources.nano_cpus, self.done

    def _fits(self, task, without=()):
        view = self.cluster.view
        leaving = {value for one in view.tasks() if one.node_id for value in one.annotations.labels.values()}
        for node in view.nodes():
            present = [one for one in view.tasks_on(node.id) if one.status.state <= S.RUNNING and one not in without]
            reserved = Counter()  # The two tasks of a stop-first update have one entry.
            for one in (task, *present):
                shares = is_stop_first(one) and one.desired_state is S.READY
                key = one.annotations.labels["swarmlab.replaces"] if shares else one.id
                reserved[key] = max(reserved[key], cpus_of(one))
            rules = task.spec.placement.constraints if task.spec.placement else ()
            has_db = any(
                slot_of(one)[0] == "db" and one.desired_state <= S.RUNNING and one.id not in leaving for one in present
            )
            if (
                (node.status.state, node.spec.availability) == (api.NodeState.READY, A.ACTIVE)
                and all(rule[-1] == node.spec.annotations.labels["zone"] for rule in rules)
                and (not self.has_filter or slot_of(task)[0] != "backup" or has_db)
                and reserved.total() <= node.description.resources.nano_cpus
            ):
                return True
        return False

    def _check_priorities(self, drained):
        successors = [
            one for one in self.cluster.view.tasks() if one.annotations.labels.get("swarmlab.replaces") in drained
        ]
        recent = [one for one in successors if self.cluster.events.now - one.meta.created_at < api.seconds(2)]
        for task in (one for one in recent if not one.node_id and slot_of(one)[0] != "backup"):
            lower = [one for one in recent if priority_of(one) < priority_of(task)]
            assert self._fits(task) or not self._fits(task, lower), (slot_of(task), self.done)

    def check_progress(self):
        """Check that no task is pending for four seconds although it fits."""
        found = []
        for _ in range(3):
            self.cluster.run_for(api.seconds(2))
            found.append(
                {(*slot_of(one), one.id, one.status.err) for one in self.list_tasks(S.PENDING) if self._fits(one)}
            )
        assert not set.intersection(*found), self.done

    def check_recovery(self):
        """Check that all replicas run a new image, once there is room for them."""
        self._join("spare", 80)
        for name in sorted(self.stopped):
            self.cluster.start_worker(name)
        for name in NAMES:
            placement = api.Placement(constraints=("node.hostname==spare",))
            self._update(name, container=api.ContainerSpec(image="last"), placement=placement)
        self.cluster.run_for(api.seconds(45))
        running = Counter((slot_of(task)[0], task.spec.container.image) for task in self.list_tasks(S.RUNNING))
        services = self.cluster.view.services()
        assert running == {(api.name_of(each), "last"): each.spec.replicated.replicas for each in services}, self.done


@pytest.mark.search(30, quick=6)
def test_each_task_that_fits_gets_a_node_in_the_order_of_its_priority(seed):
    search = ReplacementSearch(seed)
    search.step("drain", "large")
    for _ in range(12):
        kinds = (
            "drain",
            "active",
            "active",
            "image",
            "image",
            "constraint",
            "constraint",
            "zone",
            "power",
            "unrelated",
        )
        search.step(search.rng.choice(kinds), search.rng.choice(("large", "w0", "w1", "w2")))
    search.check_recovery()
