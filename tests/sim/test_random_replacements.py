"""Drains, updates, failures and changing constraints on a tight cluster of unequal nodes, under any strategy.

The oracle reads only the stored objects, and has its own arithmetic. It checks that no node is overbooked, that no task
that fits is pending, that a drain follows the priorities, and that no unrelated event stops a replica.
With hard rules, it checks that no replacement could have avoided a violation, and that each update ends.
"""

import random
from collections import Counter

import pytest
from msgspec.structs import replace
from sim.drawn_hosts import draw_host

from swarmlab import api
from swarmlab.control_plane.manager import controlapi
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.plugin import together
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


@pytest.mark.search(30, quick=1)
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


#: (service, a partner that it may need)
TIES = (("web", "db"), ("api", "db"), ("cache", "web"), ("mail", "db"))
GLOBAL = ("mail", "backup")
STOPPING = TaskModel(stop=RandomDuration.parse("1s"))
CRASHING = replace(STOPPING, run=RandomDuration.parse("1s"), exit_code=1)


def most_free(node):
    return node.free_cpus


def not_reserved(task, node):
    return task.service != "backup" or "reserved" not in node.labels


class HardRuleSearch(ReplacementSearch):
    """Services need each other on their node or in their zone, and rules keep two global services off some nodes."""

    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.ties = [(*tie, rng.choice(("node", "zone"))) for tie in TIES if tie == TIES[0] or rng.random() < 0.6]
        by_hook = [tie for tie in self.ties if rng.random() < 0.4]
        self.exclusion = rng.choice(("filter", "node.labels.reserved!=yes", "service!=self domain=zone"))
        hooks = {"swarmlab_affinity": lambda: [together(one, other, by=by) for one, other, by in by_hook]}
        if self.exclusion == "filter":
            hooks["swarmlab_filter"] = not_reserved
        strategy = ("spread", "binpack", "optimal", "rebalance", "random", "score")[seed % 6]
        if strategy == "score":
            strategy, hooks["swarmlab_score"] = "spread", most_free
        models = ExecutorModel(default=STOPPING, versions={(name, "crashing"): CRASHING for name in NAMES})
        config = SimClusterConfig(seed=seed, tasks=models, history=rng.choice((1, 5)))
        self.cluster = SimCluster(config, draw_host(rng, strategy, **hooks))
        self.cluster.subscribe(lambda event: self._check_capacity(event.view))
        self.done, self.specs, self.drained = [strategy, self.ties, self.exclusion], {}, None
        for number in range(5):
            self._join(f"w{number}", rng.choice((3, 5, 8)))
        self._label(f"w{rng.randrange(5)}", reserved="yes")
        for name in NAMES:
            terms = [self._draw_term(*tie[1:]) for tie in self.ties if tie[0] == name and tie not in by_hook]
            self._create(name, [self.exclusion] if name == "backup" and self.exclusion != "filter" else terms)
        self.cluster.run_for(api.seconds(5))

    def _draw_term(self, partner, by):
        term = self.rng.choice(("service==", "service.labels.role==")) + partner
        term += " domain=zone" if by == "zone" else ""
        return term + self.rng.choice(("", "", " else node.labels.zone==none"))

    def _create(self, name, terms):
        rng = self.rng
        labels = {"role": name} | {f"swarmlab.affinity.t{at}": term for at, term in enumerate(terms)}
        cpus, mode = rng.choice((0, 2, 2) if name == "db" else (0, 0, 0.25)), "replicated"
        if name in GLOBAL:
            cpus, mode = 0, "global"
        update = api.UpdateConfig(
            parallelism=rng.randint(0, 2),
            order=rng.choice([*api.UpdateOrder]),
            failure_action=api.FailureAction.ROLLBACK,
            monitor=api.seconds(2),
        )
        spec = a_service(name, rng.choice((1, 1, 2)), cpus=cpus, mode=mode, labels=labels).spec
        self.specs[name] = spec = replace(spec, update=update)
        self.cluster.request_with_retry(lambda view, *more: controlapi.create_service(view, spec, *more))

    def _read_places(self):
        """Return {running task: (its service, its node)}."""
        return {
            task.id: (slot_of(task)[0], self.cluster.view.node(task.node_id)) for task in self.list_tasks(S.RUNNING)
        }

    def _has_partners(self, name, node, places):
        for _, partner, by in (tie for tie in self.ties if tie[0] == name):
            others = [other for service, other in places.values() if service == partner]
            if not any(other.id == node.id or (by == "zone" and zone_of(other) == zone_of(node)) for other in others):
                return False
        return True

    def _list_open(self, name, places):
        active = (node for node in self.cluster.view.nodes() if node.spec.availability is A.ACTIVE)
        return [node for node in active if self._has_partners(name, node, places)]

    def _has_room(self, task, node):
        """A start-first task needs room beside all old ones."""
        spec = self.specs[slot_of(task)[0]]
        copies = 1 + spec.replicated.replicas if spec.update.order is api.UpdateOrder.START_FIRST else 1
        used = sum(cpus_of(one) for one in self.list_tasks(S.RUNNING) if one.node_id == node.id)
        return used + copies * cpus_of(task) <= node.description.resources.nano_cpus

    def _check_violations(self, before):
        """Check that no other node for a new task would have kept more of the older tasks with their partners."""
        places = self._read_places()
        kept = [one for one in places if one in before and self._has_partners(*before[one], before)]
        broken = {one for one in kept if not self._has_partners(*places[one], places)}
        for task in self.list_tasks(S.RUNNING):
            name = slot_of(task)[0]
            if task.id in before or name in GLOBAL or "swarmlab.move.from" in task.annotations.labels:
                continue
            for node in self._list_open(name, places):
                other = places | {task.id: (name, node)}
                left = {one for one in kept if not self._has_partners(*other[one], other)}
                assert not (left < broken and self._has_room(task, node)), (name, api.node_name(node), self.done)

    def _check_update(self, name):
        """Check that it has ended, unless a replica finds no node, and has reached the nodes of a global service."""
        service, places = self.cluster.view.by_name(api.Service, name), self._read_places()
        nodes = self._list_open(name, places)
        waiting = [task for task in self.list_tasks(S.PENDING) if task.service_id == service.id and task.slot]
        if not nodes or (waiting and not any(self._has_room(waiting[0], node) for node in nodes)):
            return
        assert service.update_status.state.name.endswith("COMPLETED"), (name, self.done)
        tasks = [task for task in self.list_tasks(S.RUNNING) if task.service_id == service.id]
        updated = [places[task.id][1] for task in tasks if task.spec == service.spec.task]
        if name == "mail":
            assert all(node in updated for node in nodes), self.done
        elif name == "backup" and "zone" in self.exclusion:
            assert sorted(map(zone_of, updated)) == sorted(set(map(zone_of, nodes))), self.done
        elif name == "backup":
            wanted = [node.id for node in nodes if "reserved" not in node.spec.annotations.labels]
            assert sorted(node.id for node in updated) == sorted(wanted), self.done

    def step(self, kind, node):
        cluster, before = self.cluster, self._read_places()
        names = sorted(set(self.rng.sample(("db", "db", "web", *NAMES), self.rng.randint(1, 3))))
        self.done.append(f"{cluster.elapsed / 1e9:.0f}s {kind} {names} {node}")
        if kind == "crash":
            cluster.kill_worker(node, tasks_too=True)
            cluster.start_worker(node)
        elif kind == "drain":
            node, state = (self.drained, A.ACTIVE) if self.drained else (node, A.DRAIN)
            self._change_node(node, lambda spec: replace(spec, availability=state))
            self.drained = None if self.drained else node
        else:
            for name in names:
                self._update(name, container=api.ContainerSpec(image=kind), force_update=len(self.done))
        cluster.run_for(api.seconds(45 if kind == "crashing" else 20))
        self._check_violations(before)
        assert self.drained not in [api.node_name(node) for _, node in self._read_places().values()], self.done
        for name in names if kind in ("sound", "crashing") else ():
            self._check_update(name)


def zone_of(node):
    return node.spec.annotations.labels["zone"]


@pytest.mark.search(24, quick=1)
def test_replacements_keep_hard_rules_and_updates_end(seed):
    search = HardRuleSearch(seed)
    for _ in range(8):
        search.step(search.rng.choice(("sound", "sound", "crashing", "crash", "drain")), f"w{search.rng.randrange(5)}")
