"""Hooks fail at random from their first call on, while leaders change. The oracle is the rules themselves."""

import random
from collections import Counter

import numpy as np
import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager.controlapi import create_service, update_service
from swarmlab.plugin import Limit, Refusals, Term, apart, hookimpl
from swarmlab.plugin_host.calls.circuit_breaker import CallCancelled, DeadlineExceeded
from swarmlab.plugin_host.host import Host
from swarmlab.sim import SimCluster, SimClusterConfig
from swarmlab.testing import a_node, a_service

NODES = [f"w{number}" for number in range(10)]
#: {hook: the ways in which it fails}. "plain" is a filter of the object API.
KINDS = dict.fromkeys(("limit", "gang", "score"), ("raise", "hang", "crash")) | {
    "plain": ("none", "none", "raise", "hang"),
    "filter": ("invalid", "raise", "hang", "crash"),
    "affinity": ("invalid", "raise", "hang", "crash"),
}
#: The most tasks of `capped` on one node.
CAP = 2
GANG = ("chief", "crew")
#: {service: (the service that it must not meet)}. Only the first one names the rule.
APART = {"db": "cache"}
#: The promise of the manual.
RECOVERY = api.seconds(20)


class FaultyCalls:
    """The `DeadlineRunner` of one manager. A call that hangs lets the time pass for its circuit breakers."""

    def __init__(self, clock):
        self._clock, self._busy_until = clock, 0

    def now(self):
        return max(self._clock(), self._busy_until)

    def run(self, work, due):
        self._due = due
        try:
            return work()
        except CallCancelled as ended:
            raise DeadlineExceeded(*ended.args) from None

    def fail(self, kind):
        if kind == "raise":
            raise ConnectionError("no inventory")
        deadline = self._due()  # As a real call does while it waits. That tells the host which call has ended.
        if kind == "crash":
            raise CallCancelled("ended its process")
        self._busy_until = deadline
        raise CallCancelled


class FaultyCluster(SimCluster):
    """Three managers. Each start of one loads the plugins again, so that only the store survives an election."""

    def __init__(self, seed):
        self.chance = rng = random.Random(seed)
        self.strategy = rng.choice(("spread", "binpack", "rebalance", "random", "least-allocated"))
        #: {service: the nodes that the filters refuse}. The plain one refuses the first of them.
        self.refused = {name: rng.sample(NODES[1:-1], 3) for name in ("db", "web", "capped", "agent", "pinned", *GANG)}
        self.refused["cache"] = [*rng.sample(NODES[1:-1], 2), NODES[-1]]  # `db` fits, whichever starts first.
        #: {(hook, service or "" for all): (probability, kinds)}
        self.faults = {}
        self.had_gang = False
        super().__init__(SimClusterConfig(seed=seed, managers=3), Host.load("spread"))
        for name in NODES:
            self.add_worker(name, a_node(name, cpus=16, hostname=name).description)
        self.subscribe(self.check_rules)

    def new_manager(self, *arguments):
        calls = FaultyCalls(self.events.clock)
        strategy, fallback = Host.load(self.strategy).strategy, Host.load("spread").strategy
        self.host = Host(strategy, self.create_plugins(calls), fallback=fallback, watch=calls)
        manager = super().new_manager(*arguments)
        self.host.real_time = True
        return manager

    def create_plugins(self, calls):
        cluster = self

        def may_fail(hook, service):
            """Raise, or return whether the hook must give a wrong answer."""
            for key in (hook, service), (hook, ""):
                probability, kinds = self.faults.get(key, (0, ()))
                if self.chance.random() < probability:
                    kind = self.chance.choice(kinds)
                    return kind in ("none", "invalid") or calls.fail(kind)
            return False

        class Licences:
            @hookimpl
            def swarmlab_filter(self, task, node):
                name = str(task.service)
                if not may_fail("plain", name):
                    return node.name != cluster.refused[name][0]
                return None

        class Trust:
            @hookimpl
            def swarmlab_filter(self, group, view):
                operator = "=!" if may_fail("filter", group.service_name) else "!="
                terms = [
                    Term(node=f"node.hostname{operator}{name}", avoid=False)
                    for name in cluster.refused[group.service_name][1:]
                ]
                return [Refusals(~view.holds(term), "not trusted") for term in terms]

            @hookimpl
            def swarmlab_limit(self, group, nodes):
                may_fail("limit", group.service_name)
                if group.service_name != "capped":
                    return None
                return Limit(np.arange(len(nodes)), CAP - nodes.tasks_of(group.service).astype(np.int64), "cap")

        class Teams:
            @hookimpl
            def swarmlab_affinity(self, group):
                name = group.service_name
                if may_fail("affinity", name):
                    invalid = Term(node="node.hostname=w0", avoid=False)
                    fallback = Term(node="node.hostname==gone", avoid=False, otherwise=(invalid,))
                    return cluster.chance.choice((invalid, fallback, "node.hostname=w0"))
                if name == "pinned":
                    return Term(node="node.hostname==w0", avoid=False)
                return apart(name, APART[name]) if name in APART else None

            @hookimpl
            def swarmlab_gang(self, group):
                may_fail("gang", group.service_name)
                return "team" if group.service_name in GANG else ""

            @hookimpl
            def swarmlab_score(self, group):
                may_fail("score", group.service_name)

        return {"licences": Licences(), "trust": Trust(), "teams": Teams()}

    def list_places(self, view):
        """Return {service: {node: tasks}}."""
        places = {name: Counter() for name in self.refused}
        for task in view.tasks():
            if task.status.state >= api.TaskState.ASSIGNED and task.desired_state <= api.TaskState.RUNNING:
                places[task.service_annotations.name][api.node_name(view.node(task.node_id))] += 1
        return places

    def check_rules(self, event):
        places = self.list_places(event.view)
        for name, nodes in places.items():
            assert not nodes.keys() & set(self.refused[name]), f"{name} is on a refused node"
        assert max(places["capped"].values(), default=0) <= CAP
        assert places["pinned"].keys() <= {"w0"}
        assert not places["db"].keys() & places["cache"].keys()
        if not self.had_gang:  # Later, a move adds a task for a moment.
            counts = [places[name].total() for name in GANG]
            assert counts in ([0, 0], [1, 3]), "the gang has started in part"
            self.had_gang = counts == [1, 3]

    def deploy(self, replicas):
        """Create or scale these services in one commit. 0 replicas: a global service."""

        def request(view, ids, now):
            groups = []
            for name, count in replicas.items():
                if service := view.by_name(api.Service, name):
                    spec = replace(service.spec, replicated=api.ReplicatedService(count))
                    version = service.meta.version.index
                    changes, _ = update_service(view, service.id, version, spec, api.Rollback.NONE, now)
                else:
                    spec = a_service(name, count, cpus=0.1, mode="replicated" if count else "global").spec
                    changes, _ = create_service(view, spec, ids, now)
                groups += changes.groups
            return api.Changes(tuple(groups)), None

        self.request_with_retry(request)

    def draw_faults(self):
        rng = self.chance
        self.faults = {}
        for _ in range(rng.randint(1, 5)):
            hook, service = rng.choice([*KINDS]), rng.choice(("", "", "db", *self.refused))
            self.faults[hook, service] = rng.choice((0.1, 0.5, 1, 1)), rng.sample(KINDS[hook], rng.randint(1, 3))


@pytest.mark.search(20, quick=1)
def test_no_task_breaks_a_rule_and_all_run_after_the_faults(seed):
    cluster = FaultyCluster(seed)
    rng = cluster.chance
    # Without its rule, `cache` would reach each node.
    steps = [{"cache": 14}, {"web": 9}, {"capped": 11}, {"pinned": 2}, {"agent": 0}, {"chief": 1, "crew": 3}]
    rng.shuffle(steps)
    steps.insert(rng.choice((0, 0, 3)), {"db": 2})
    elections = rng.sample(steps, 3)
    for replicas in steps:
        cluster.draw_faults()
        if replicas in elections:
            # The new leader has to do without terms that it has never seen.
            cluster.faults["affinity", rng.choice(("", "db"))] = 1, [rng.choice(KINDS["affinity"])]
            cluster.managers.crash_leader()
            cluster.run_for(api.seconds(3))
            cluster.managers.start_all()
        cluster.deploy(replicas)
        cluster.run_for(api.seconds(rng.choice((1, 5, 40))))

    cluster.faults = {}
    cluster.run_for(RECOVERY)
    placed = {name: nodes.total() for name, nodes in cluster.list_places(cluster.view).items()}
    wanted = {"db": 2, "cache": 14, "web": 9, "capped": 11, "pinned": 2, "agent": 7, "chief": 1, "crew": 3}
    assert all(placed[name] >= count for name, count in wanted.items()), placed
    cluster.run_for(api.MINUTE)
    running = Counter(
        task.service_annotations.name for task in cluster.view.tasks() if task.status.state is api.TaskState.RUNNING
    )
    assert all(running[name] >= count for name, count in wanted.items()), running
