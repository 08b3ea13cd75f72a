"""Each member of the plain form equals that of a model with lists, on all branches and after changes of the cluster."""

import random
from dataclasses import dataclass, field

import numpy as np
import pytest
from msgspec.structs import replace
from support.suite.size_limits import SHORTCUTS, with_tiny

from swarmlab import api
from swarmlab.plugin import Strategy, Trigger
from swarmlab.plugin.groups import Group
from swarmlab.plugin.standalone_tasks import StandaloneTasks
from swarmlab.plugin_host.usage_history import UsageHistory
from swarmlab.scheduling.facts.node_availability import BOOTING, SWITCHED_OFF
from swarmlab.testing import CPU, SchedulerHarness, a_node, a_service, a_spec, a_task
from tests.plugin.hook_builders import a_host

GIB = 2**30
STATUSES = {
    "ready": api.NodeStatus(state=api.NodeState.READY),
    "down": api.NodeStatus(state=api.NodeState.DOWN),
    "off": SWITCHED_OFF,
    "booting": BOOTING,
}
#: Names that a plugin may use: short, full, in two stacks, and of nothing.
NAMES = ("web", "db", "shop_web", "blog_db", "agent", "nothing")


@dataclass
class ModelNode:
    id: str
    name: str
    cpus: int
    gib: int
    disks: int
    zone: str
    status: str
    availability: str
    role: str

    @property
    def is_ready(self):
        return (self.status, self.availability) == ("ready", "active")

    def to_stored(self):
        node = a_node(self.id, cpus=self.cpus, memory=self.gib * GIB, generic=f"disk={self.disks}", hostname=self.name)
        spec = api.NodeSpec(
            annotations=api.Annotations(labels={"zone": self.zone}),
            availability=api.Availability[self.availability.upper()],
        )
        return replace(node, spec=spec, status=STATUSES[self.status], role=api.NodeRole[self.role.upper()])


@dataclass
class ModelService:
    id: str
    stack: str
    name: str
    cpus: float
    gib: float
    disks: int
    policy: str
    mode: str = "replicated"

    @property
    def full_name(self):
        return f"{self.stack}_{self.name}" if self.stack else self.name

    @property
    def labels(self):
        return {"swarmlab.rebalance": self.policy, **({"com.docker.stack.namespace": self.stack} if self.stack else {})}

    def to_stored(self):
        spec = a_spec(cpus=self.cpus, memory=int(self.gib * GIB), generic="disk=1" * self.disks)
        spec = replace(spec, container=api.ContainerSpec(image=f"{self.name}:1@sha256:{'0' * 64}"))
        return replace(a_service(self.full_name, 3, labels=self.labels, mode=self.mode, spec=spec), id=self.id)


@dataclass
class ModelTask:
    service: ModelService
    node: ModelNode
    #: Nothing of this for a task that the running decision has placed.
    slot: int = 0
    created: int = 0
    labels: dict = field(default_factory=dict)
    is_stopping: bool = False
    has_moved: bool = False
    #: Cores and GiB.
    measured: tuple | None = None

    @property
    def id(self):
        return f"{self.service.id}.{self.slot}" if self.slot else ""

    @property
    def used(self):
        return self.measured or (self.service.cpus, self.service.gib)

    def to_stored(self):
        return a_task(
            self.id,
            self.service.to_stored(),
            slot=self.slot,
            node=self.node.id,
            state=api.TaskState.RUNNING,
            desired=api.TaskState.SHUTDOWN if self.is_stopping else api.TaskState.RUNNING,
            given=api.parse_generic_resources("disk=1") if self.service.disks else (),
            annotations=api.Annotations(labels=self.labels),
        )


class ModelCluster:
    """A random cluster as lists, and the same in a store."""

    def __init__(self, seed, host, *, is_measured=False):
        rng = self.rng = random.Random(seed)
        self.host, self.is_measured, self.tasks = host, is_measured, []
        self.nodes = [self._draw_node(at, status) for at, status in enumerate(rng.sample([*STATUSES, "ready"], 5))]
        self.nodes.append(ModelNode("n5", "host0", 16, 16, 9, "a", "ready", "active", "worker"))
        names = ("shop", "web"), ("shop", "db"), ("blog", "db"), (rng.choice(["", "blog"]), "web"), ("", "agent")
        self.services = [
            ModelService(f"id{at}", *name, rng.choice([0.5, 1]), rng.choice([0.25, 2]), rng.randrange(2), "auto")
            for at, name in enumerate(names)
        ]
        self.services[-1].mode = "global"
        self.harness = SchedulerHarness([each.to_stored() for each in (*self.nodes, *self.services)], host=host)
        for service in rng.sample(self.services * 2, 10):
            self._add_task(service)

    def _draw_node(self, at, status):
        rng = self.rng
        sizes = rng.randint(2, 6), rng.randint(4, 9), rng.randint(1, 4)
        availability, role = rng.choice(["active"] * 4 + ["pause"]), rng.choice(["worker", "manager"])
        return ModelNode(f"n{at}", f"host{9 - at}", *sizes, rng.choice("ab"), status, availability, role)

    def _add_task(self, service):
        rng, harness = self.rng, self.harness
        node = rng.choice([node for node in self.nodes if node.is_ready and self.has_room(node, service)])
        labels = rng.choice([{}, {"own": "x"}, {"swarmlab.rebalance": "of the task"}])
        task = ModelTask(service, node, len(self.tasks) + 1, harness.now, labels, is_stopping=rng.random() < 0.15)
        task.measured = (rng.randint(1, 8) / 8, rng.randint(1, 8) / 4) if self.is_measured else None
        self.tasks.append(task)
        harness.create(task.to_stored())
        harness.now += rng.randint(1, 5) * api.SECOND

    def change(self):
        """Change a node's label and size, a service's label, and the tasks."""
        node, service = self.rng.choice(self.nodes), self.rng.choice(self.services)
        node.zone, node.cpus, service.policy = f"{node.zone}x", node.cpus + 1, "never"
        self.harness.change(api.Node, node.id, spec=node.to_stored().spec, description=node.to_stored().description)
        self.harness.change(api.Service, service.id, spec=service.to_stored().spec)
        self._add_task(self.rng.choice(self.services))

    def read_view(self):
        if self.is_measured:
            amounts = np.array([task.measured for task in self.tasks]).T * [[CPU], [GIB]]
            self.host.usage_history = UsageHistory()
            self.host.usage_history.add(self.harness.now, [task.id for task in self.tasks], amounts)
        return self.harness.seen()

    def find_free(self, node):
        held = [task.service for task in self.tasks if task.node is node]
        return tuple(getattr(node, key) - sum(getattr(each, key) for each in held) for key in ("cpus", "gib", "disks"))

    def has_room(self, node, service):
        cpus, gib, disks = self.find_free(node)
        return cpus >= service.cpus and gib >= service.gib and disks >= service.disks

    def list_roomy(self, service):
        return [node for node in self.nodes if node.is_ready and self.has_room(node, service)]

    def list_movable(self):
        stored = [task for task in self.tasks if task.slot and not task.is_stopping and not task.has_moved]
        allowed = [task for task in stored if (task.service.policy, task.service.mode) == ("auto", "replicated")]
        return sorted(allowed, key=lambda task: -task.created)

    def find_services(self, name, stack):
        exact = [each for each in self.services if each.full_name == name]
        short = [each for each in self.services if each.name == name]
        return exact or [each for each in short if each.stack == stack] or short

    def describe(self, stack=""):
        active = [task for task in self.tasks if not task.is_stopping]
        found = {
            "ready": [node.name for node in self.nodes if node.is_ready],
            "movable": [task.id for task in self.list_movable()],
            "tasks": sorted(map(self._describe_task, active)),
        }
        for node in self.nodes:
            own = [task for task in active if task.node is node]
            used = [sum(task.used[row] for task in self.tasks if task.node is node) for row in (0, 1)]
            found[node.id] = [
                (node.name, {"zone": node.zone}, node.role, node.availability, node.is_ready),
                (node.cpus, node.gib, node.disks, *self.find_free(node), *used),
                sorted(task.id for task in own),
                [sum(task.service in self.find_services(name, stack) for task in own) for name in NAMES],
                [sum(task.service is service for task in own) for service in self.services] * 2,
            ]
        for each in self.services:
            found[each.id] = [
                (each.name, each.labels, f"{each.name}:1", each.mode, 3 * (each.mode != "global"), each.cpus, each.gib),
                sorted(task.id for task in active if task.service is each),
                [task.id for task in self.list_movable() if task.service is each],
            ]
        return found

    def _describe_task(self, task):
        service, age = task.service, (self.harness.now - task.created) / api.SECOND if task.slot else 0
        name = f"{service.name}.{task.slot}" if task.slot else service.name
        labels = sorted((service.labels | task.labels).items())
        sizes = service.cpus, service.gib, service.disks, *task.used
        return task.id, task.node.id, service.id, name, f"{service.name}:1", age, labels, sizes


def describe(cluster):
    """Return the same as `ModelCluster.describe`."""
    found = {
        "ready": [node.name for node in cluster.nodes],
        "movable": [task.id for task in cluster.movable_tasks],
        "tasks": sorted(map(describe_task, cluster.tasks)),
    }
    for node in cluster.all_nodes:
        assert cluster.node(node.name) is cluster.node(node.id) is node
        sizes = node.cpus, node.memory_gib, node.total("disk"), node.free_cpus, node.free_memory_gib, node.free("disk")
        found[node.id] = [
            (node.name, node.labels, node.role, node.availability, node.ready),
            (*sizes, node.measured_cpus, node.measured_memory_gib),
            sorted(task.id for task in node.tasks),
            [*map(node.count, NAMES)],
            [*map(node.count, cluster.services), *(node.count(each.name) for each in cluster.services)],
        ]
    for each in cluster.services:
        found[each.id] = [
            (each.name, each.labels, each.image, each.mode, each.replicas, each.cpus, each.memory_gib),
            sorted(task.id for task in each.tasks),
            [task.id for task in each.movable_tasks],
        ]
    return found


def describe_task(task):
    labels = sorted(task.labels.items())
    sizes = task.cpus, task.memory_gib, task.needs("disk"), task.measured_cpus, task.measured_memory_gib
    return task.id, task.node.id, task.service.id, str(task.name), task.image, task.age_seconds, labels, sizes


@pytest.mark.search(4)
@pytest.mark.parametrize("is_measured", [False, True])
def test_each_yield_shows_the_cluster_with_all_moves_so_far(seed, is_measured):
    def rebalance(cluster):
        first = {task.id: task for task in cluster.tasks}
        for _ in range(4):
            seen.append((describe(cluster), {task.id: task.targets for task in first.values()}))
            targets = {task.id: [] for task in model.tasks if not task.is_stopping}
            for task in model.list_movable():
                targets[task.id] = [node.name for node in model.list_roomy(task.service) if node is not task.node]
            wanted.append((model.describe(), targets))
            # An object that was read before a move shows it, too.
            seen.append({task.id: task.node.id for task in first.values()})
            wanted.append({task.id: task.node.id for task in model.tasks if not task.is_stopping})
            for task in [task for task in model.list_movable() if targets[task.id]][:1]:
                name = model.rng.choice(targets[task.id])
                task.node, task.has_moved = next(node for node in model.nodes if node.name == name), True
                moves.append((task.id, task.node.id))
                yield first[task.id].move_to(model.rng.choice([name, cluster.node(name)]))

    host = a_host(rebalance=rebalance)
    model = ModelCluster(seed, host, is_measured=is_measured)
    for _ in range(2):
        seen, wanted, moves, nodes = [], [], [], [task.node for task in model.tasks]
        result = host.rebalance(model.read_view(), Trigger("manual"), host.registry.find_proposers()[-1])
        assert seen == wanted
        assert [(move.task, move.to) for move in result.moves] == moves != []
        for task, node in zip(model.tasks, nodes, strict=True):
            task.node, task.has_moved = node, False
        model.change()


@pytest.mark.search(4)
def test_each_task_is_placed_on_the_cluster_with_those_before_it(seed):
    class AtRandom(Strategy):
        name = "at-random"

        def place(self, task, nodes, cluster):
            [service] = [each for each in model.services if task.service == each.id]
            sizes = task.cpus, task.memory_gib, task.measured_cpus, task.measured_memory_gib
            seen.append((describe(cluster), nodes, task.name, task.labels, task.image, sizes))
            roomy = model.list_roomy(service)
            own = service.name, service.labels, f"{service.name}:1", (service.cpus, service.gib) * 2
            wanted.append((model.describe(service.stack), [node.name for node in roomy], *own))
            model.tasks.append(ModelTask(service, node := model.rng.choice(roomy)))
            return model.rng.choice([node.id, node.name, cluster.node(node.id)])

    host = a_host(AtRandom)
    model = ModelCluster(seed, host)
    for _ in range(2):
        seen, wanted, view, stored = [], [], model.read_view(), len(model.tasks)
        plan = host.would_place([view.group_of(each.id, 2) for each in model.services[1:3]], view)
        assert seen == wanted
        placed = [(each.group[:3], f"n{at}") for each in plan.placements for at in each.nodes.repeat(each.counts)]
        assert placed == sorted((task.service.id, task.node.id) for task in model.tasks[stored:]) != []
        del model.tasks[stored:]
        model.change()


@pytest.mark.search(4)
def test_filters_and_scores_get_the_nodes_that_are_ready_or_asleep(seed):
    host = a_host(filter=lambda node: node.labels["zone"] == "b", score=lambda node: node.cpus + 1)
    model = ModelCluster(seed, host)
    for _ in range(2):
        view = model.read_view()
        group = view.group_of("id0")
        usable = [node for node in model.nodes if node.status != "down" and node.availability == "active"]
        [refusals], [scores] = host.filter(group, view), host.score(group, view)
        assert refusals.mask.tolist() == [node in usable and node.zone != "b" for node in model.nodes]
        lowest = min(node.cpus for node in usable)
        assert scores.values.tolist() == [1 + (node.cpus if node in usable else lowest) for node in model.nodes]
        model.change()


@pytest.mark.search(4)
@with_tiny(SHORTCUTS)
def test_a_cached_cost_is_that_of_the_candidate_in_the_present_cluster(size_limits, seed):
    """A candidate has a node, tasks without a service, cores, GiB, and the tasks of each service."""
    numbers, calls = {}, []

    def to_cost(*facts):
        return numbers.setdefault(repr(facts), len(numbers) + 1)

    def cost(node):
        calls.append(node.id)
        known = [task for task in node.tasks if not task.kind]
        tasks = [(task.service.id, task.cpus, task.image, task.node.id) for task in known]
        tasks += [task.node.id for task in node.tasks[len(known) :]]
        policies = [task.service.labels.get("swarmlab.rebalance") for task in known]
        counts = [*map(node.count, NAMES)]
        return to_cost(node.id, node.labels["zone"], node.free_cpus, node.free_memory_gib, counts, tasks, policies)

    def compute_cost(at, others, cpus, gib, *counts):
        node, tasks, policies = model.nodes[at], [], []
        for each, count in zip(model.services[:-1], counts, strict=False):
            tasks += [(each.id, float(each.cpus), f"{each.name}:1", node.id)] * count
            policies += [each.policy] * count
        tasks += [node.id] * others
        by_id = dict(zip((each.id for each in model.services), counts, strict=True))
        named = [sum(by_id[each.id] for each in model.find_services(name, "")) for name in NAMES]
        return to_cost(node.id, node.zone, float(node.cpus - cpus), float(node.gib - gib), named, tasks, policies)

    def check(view, order):
        columns = np.array(candidates).T
        alone = StandaloneTasks.of(()).with_groups([Group(id="alone", service_name="alone")])
        contents = replace(
            view.node_contents(),
            node=columns[0],
            tasks=1.0 * (columns[1] + columns[4:8].sum(axis=0)),
            cpu=1.0 * CPU * columns[2],
            memory=1.0 * GIB * columns[3],
            rows={model.services[at].full_name: row for row, at in enumerate(order)},
            counts=np.vstack([columns[4:][order], 0 * columns[0]]).astype(np.int32),
            standalone=alone.select(columns[0], columns[1, :, None]),
        )
        calls.clear()
        assert view.node_costs(contents).tolist() == [compute_cost(*each) for each in candidates]
        return len(calls)

    model = ModelCluster(seed, a_host(cost=cost))
    candidates = [[model.rng.randrange(2) for _ in range(9)]]
    for column in model.rng.sample(range(9), 9):
        candidates.append([value + (at == column) for at, value in enumerate(candidates[-1])])
    # One task of one service, of another, and of none.
    candidates += [[0, 0, 0, 0, 1, 0, 0, 0, 0], [0, 0, 0, 0, 0, 1, 0, 0, 0], [0, 1, 0, 0, 0, 0, 0, 0, 0]]
    candidates += [[at, 0, 0, 0, 1, 1, 1, 1, 1] for at in range(6)]
    view = model.read_view()
    assert check(view, [0, 1, 2, 3, 4]) > 0
    assert check(view, [0, 1, 2, 3, 4]) == 0 or size_limits
    check(view, [1, 0, 2, 3, 4])
    node, service = model.nodes[0], model.services[0]
    for kind, changed, key in (api.Node, node, "zone"), (api.Service, service, "policy"):
        setattr(changed, key, "plan")
        model.harness.change(kind, changed.id, spec=changed.to_stored().spec)
        check(model.read_view(), [1, 0, 2, 3, 4])
    model.change()
    check(model.read_view(), [1, 0, 2, 3, 4])
