"""Hard terms keep no service from running: on a faulty node, with slow commits, or after a scale-down."""

import random
from collections import Counter
from itertools import combinations
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.manager import controlapi
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler import Scheduler
from swarmlab.scheduling.scheduler.pending.avoided_tasks import find_held_back
from swarmlab.scheduling.scheduler.rules.tied_groups import find_smaller_rivals
from swarmlab.sim import SimCluster, SimClusterConfig
from swarmlab.sim.cluster import CommitModel
from swarmlab.sim.executor import TaskModel
from swarmlab.testing import CPU, a_service

CRASHES = TaskModel(run=RandomDuration.parse("2s"), exit_code=1)
REJECTS = TaskModel(prepare_fails=1.0)
GLOBAL = {"replicated": None, "global_": api.GlobalService()}


class AffinityHarness:
    """Workers w0, w1, ... of 4 CPUs, two in each zone."""

    def __init__(self, nodes=3, strategy="spread", delay="0s", **config):
        config = SimClusterConfig(commits=CommitModel(delay=RandomDuration.parse(delay)), **config)
        self.cluster = SimCluster(config, Host.load(strategy, ["affinity"]))
        #: {(service, worker): how tasks behave there}
        self.models = {}
        self.cluster.models.tasks = SimpleNamespace(of=self._find_model)
        for number in range(nodes):
            self.join(number)
        self.run(10)

    def _find_model(self, task):
        return self.models.get((task.service_annotations.name, self.node_of(task)), TaskModel())

    def join(self, number):
        name, engine = f"w{number}", api.EngineDescription(labels={"zone": str(number // 2)})
        self.cluster.add_worker(
            name, api.NodeDescription(hostname=name, resources=api.Resources(4 * CPU, 2**32), engine=engine)
        )

    def run(self, seconds):
        self.cluster.run_for(api.seconds(seconds))

    def put(self, name, replicas=1, term="", on="", cpus=0, wait=15, restart=None, **fields):
        spec = a_service(name, replicas, cpus=cpus, labels={"swarmlab.affinity.a": term} if term else {}).spec
        placement = api.Placement(constraints=(f"node.hostname=={on}",) if on else ())
        spec = replace(spec, task=replace(spec.task, placement=placement, restart=restart), **fields)

        def request(view, ids, now):
            if (old := view.by_name(api.Service, name)) is None:
                return controlapi.create_service(view, spec, ids, now)
            return controlapi.update_service(view, old.id, old.meta.version.index, spec, api.Rollback.NONE, now)

        self.cluster.request_with_retry(request)
        self.run(wait)

    def node_of(self, task):
        return api.node_name(self.cluster.view.node(task.node_id))

    def tasks(self, name):
        return self.cluster.view.tasks_of(self.cluster.view.by_name(api.Service, name).id)

    def running(self, name):
        return sorted(self.node_of(task) for task in self.tasks(name) if task.status.state is api.TaskState.RUNNING)

    def reboot(self, node, seconds=1, *, tasks_too=True):
        self.cluster.kill_worker(node, tasks_too=tasks_too)
        self.run(seconds)
        self.cluster.start_worker(node)


@pytest.mark.parametrize(
    "strategy",
    [
        "spread",
        pytest.param("rebalance", marks=pytest.mark.long),
        pytest.param("binpack", marks=pytest.mark.long),
        pytest.param("random", marks=pytest.mark.long),
        pytest.param("optimal", marks=pytest.mark.long),
    ],
)
@pytest.mark.parametrize("model", [CRASHES, REJECTS], ids=["crashes", "rejects"])
@pytest.mark.parametrize("domain", ["", " domain=engine.labels.zone"])
def test_a_partner_leaves_the_node_on_which_it_keeps_failing(strategy, model, domain):
    lab = AffinityHarness(4, strategy)
    lab.put("db")
    lab.put("web", 2, f"service==db{domain}")
    [faulty] = lab.running("db")
    lab.models["db", faulty] = model
    lab.put("db", cpus=1, wait=90)
    [node] = lab.running("db")
    assert node != faulty
    assert not domain or int(node[1]) // 2 == int(faulty[1]) // 2


def test_a_partner_that_fails_everywhere_drags_no_follower_along():
    lab = AffinityHarness(3, "rebalance")
    lab.put("db")
    lab.put("web", 2, "service==db")
    home, followers = lab.running("db"), {task.id for task in lab.tasks("web")}
    lab.models = {("db", f"w{number}"): CRASHES for number in range(3)}
    lab.put("db", cpus=1, wait=120)
    for _ in range(6):
        lab.run(7)
        assert [lab.node_of(max(lab.tasks("db"), key=lambda task: task.meta.created_at))] == home
    assert {task.id for task in lab.tasks("web")} == followers


@pytest.mark.parametrize("seed", range(40))
@pytest.mark.slow
def test_a_global_task_leaves_the_node_to_the_service_that_it_avoids(seed):
    rng = random.Random(seed)
    lab = AffinityHarness(4, delay=rng.choice(("0s", "60ms", "200ms", "1s")), history=rng.choice((0, 5)), seed=seed)
    domain, mode = rng.choice(("", " domain=engine.labels.zone")), rng.choice(({}, {}, GLOBAL))
    restart = api.RestartPolicy(condition=api.RestartCondition.ANY, delay=api.seconds(rng.choice((0, 5))))
    lab.models["db", "w3"] = TaskModel(stop=RandomDuration.parse("8s"))
    lab.put("db", on="w3", cpus=3, restart=restart, wait=rng.choice((0, 20)), **mode)
    lab.put("batch", term=f"service!=db{domain}", wait=30, **GLOBAL)
    expected = ["w3"], ["w0", "w1"] if domain else ["w0", "w1", "w2"]
    assert (lab.running("db"), lab.running("batch")) == expected
    # A global service has no task on a node that is down, so nothing keeps its zone free.
    for seconds, tasks_too in [(1, True)] if domain and mode else [(1, True), (90, True), (90, False)]:
        lab.reboot("w3", seconds, tasks_too=tasks_too)
        lab.run(60)
        assert (lab.running("db"), lab.running("batch")) == expected, (seconds, tasks_too)


@pytest.mark.parametrize("mode", [{}, GLOBAL, {"replicated": None, "replicated_job": api.ReplicatedJob(1, 1)}])
def test_a_global_task_takes_the_node_of_a_task_that_is_not_replaced(mode):
    lab = AffinityHarness(2, delay="200ms")
    lab.models["db", "w1"] = TaskModel(run=RandomDuration.parse("30s"))
    lab.put("db", on="w1", restart=api.RestartPolicy(condition=api.RestartCondition.NONE), **mode)
    lab.put("batch", term="service!=db", wait=30, **GLOBAL)
    assert lab.running("batch") == ["w0", "w1"]


def test_a_crash_loop_holds_only_its_own_node():
    lab = AffinityHarness(2, delay="100ms")
    lab.models["db", "w1"] = REJECTS
    lab.put("db", on="w1", restart=api.RestartPolicy(condition=api.RestartCondition.ANY, delay=5 * api.MINUTE))
    lab.put("batch", term="service!=db", wait=400, **GLOBAL)
    assert lab.running("batch") == ["w0"]


@pytest.mark.parametrize("seed", range(15))
def test_a_scale_down_strands_as_few_followers_as_possible(seed):
    rng, lab = random.Random(seed), AffinityHarness(6, seed=seed)
    size, domain = rng.choice(((1, ""), (2, " domain=engine.labels.zone")))
    lab.put("db", rng.randint(6, 9))
    followers = Counter()
    for number in rng.sample(range(6), 3):
        lab.put(f"web{number}", rng.randint(1, 3), f"service==db{domain}", on=f"w{number}")
        followers[number // size] += len(lab.running(f"web{number}"))

    def count_served(nodes):
        return sum(followers[each] for each in {int(node[1]) // size for node in nodes})

    count = rng.randint(1, 4)
    most = max(map(count_served, combinations(lab.running("db"), count)))
    lab.put("db", count)
    assert (len(set(lab.running("db"))), count_served(lab.running("db"))) == (count, most)


@pytest.mark.parametrize("seed", range(8))
def test_partners_that_are_scaled_down_together_stay_together(seed):
    lab = AffinityHarness(5, "random", delay="100ms", seed=seed)
    services = [("db", ""), ("web", "service==db")]
    for name, term in services:
        lab.put(name, 8, term)
    for name, term in services[:: 1 if seed % 2 else -1]:
        lab.put(name, 1, term, wait=0)
    lab.run(20)
    assert len(lab.running("db")) == 1
    assert lab.running("db") == lab.running("web")


def test_a_zone_stays_free_for_ten_minutes_of_an_outage():
    lab = AffinityHarness(4)
    lab.put("db", on="w3")
    lab.put("batch", term="service!=db domain=engine.labels.zone", **GLOBAL)
    lab.cluster.kill_worker("w3")
    lab.run(590)
    assert lab.running("batch") == ["w0", "w1"]
    lab.run(60)
    assert lab.running("batch") == ["w0", "w1", "w2"]


@pytest.mark.parametrize("model", [CRASHES, REJECTS], ids=["crashes", "rejects"])
def test_the_next_update_does_not_force_a_partner_back_to_its_faulty_node(model):
    lab = AffinityHarness()
    lab.put("db")
    lab.put("web", 2, "service==db")
    [faulty] = lab.running("db")
    lab.models["db", faulty] = model
    lab.put("db", cpus=1, wait=400)
    lab.put("db", cpus=2)
    assert lab.cluster.view.by_name(api.Service, "db").update_status.state is api.UpdateState.COMPLETED


def test_followers_that_are_being_removed_need_no_replica():
    lab = AffinityHarness(2)
    lab.put("db", 2)
    lab.put("web", 2, "service==db", on="w1", cpus=3)
    scheduler, view, now = Scheduler(lab.cluster.host, random.Random(0)), lab.cluster.view, lab.cluster.events.now
    [needed] = (task for task in lab.tasks("db") if lab.node_of(task) == "w1")
    nodes = {task.slot: task.node_id for task in lab.tasks("db")}
    assert scheduler.weigh_replicas(needed.service_id, nodes, [], view, now) == {needed.slot: 1}
    assert scheduler.weigh_replicas(needed.service_id, nodes, [task.id for task in lab.tasks("web")], view, now) == {}


@pytest.mark.parametrize(("term", "seconds", "held"), [("!=db", 59, 1), ("!=db", 60, 0), ("==db", 0, 0)])
def test_a_task_that_is_never_allocated_holds_its_node_for_a_minute(term, seconds, held):
    lab, snapshots = AffinityHarness(2), []
    lab.put("batch", term=f"service{term}", **GLOBAL)
    lab.cluster.subscribe(lambda event: snapshots.append(event.view))
    lab.put("db", on="w1")
    [db], tasks = lab.tasks("db"), list(lab.tasks("batch"))
    snapshot = next(each for each in snapshots if each.task(db.id))
    view = Scheduler(lab.cluster.host, random.Random(0)).current_view(
        snapshot, db.meta.created_at + api.seconds(seconds)
    )
    assert len(find_held_back(view.group_of("batch"), tasks, view, ())) == held


@pytest.mark.parametrize(
    ("term", "priority", "count", "goes_first"),
    [("!=db", 0, 2, True), ("!=db", 1, 1, True), ("!=db", -1, 1, False), ("!=db", 0, 3, False), ("==db", 0, 1, False)],
)
def test_a_smaller_service_goes_before_the_global_one_that_avoids_it(term, priority, count, goes_first):
    lab = AffinityHarness()
    lab.put("db", 0)
    lab.put("batch", 0, f"service{term}")
    view = Scheduler(lab.cluster.host, random.Random(0)).current_view(lab.cluster.view, lab.cluster.events.now)
    db = replace(view.group_of("db", count), priority=priority)
    smaller, _ = find_smaller_rivals([view.group_of("batch", 3)], [db], view, has_gangs=False)
    assert (db.id in smaller) == goes_first


def test_an_unrelated_global_service_does_not_change_the_order_of_rivals():
    lab = AffinityHarness(2)
    lab.put("logs", wait=0, **GLOBAL)
    lab.put("db", wait=0)
    lab.put("batch", term="service!=db", **GLOBAL)
    assert [len(lab.running(name)) for name in ("logs", "db", "batch")] == [2, 1, 1]


def test_a_completed_job_holds_no_zone():
    lab = AffinityHarness(2)
    lab.models["db", "w1"] = TaskModel(run=RandomDuration.parse("1s"))
    lab.put("db", on="w1", replicated=None, replicated_job=api.ReplicatedJob(1, 1))
    lab.cluster.kill_worker("w1")
    lab.run(60)
    lab.put("batch", term="service!=db domain=engine.labels.zone", **GLOBAL)
    assert lab.running("batch") == ["w0"]


@pytest.mark.parametrize("history", [5, 50])
def test_a_corrected_partner_returns_if_it_has_failed_elsewhere_too(history):
    lab = AffinityHarness(history=history)
    lab.put("db")
    lab.put("web", 2, "service==db")
    home = lab.running("db")
    lab.models = {("db", f"w{number}"): CRASHES for number in range(3)}
    lab.put("db", cpus=1, wait=41)
    assert len({task.node_id for task in lab.tasks("db") if task.status.state is api.TaskState.FAILED}) == 2
    lab.models = {}
    lab.put("db", cpus=2)
    assert lab.running("db") == home


def test_a_scale_down_ignores_the_leaving_tasks_of_a_removed_node():
    lab, snapshots = AffinityHarness(2), []
    lab.put("db", 2)
    lab.put("web", 2, "service==db")
    kept, lost = sorted(lab.tasks("db"), key=lab.node_of)
    lab.cluster.subscribe(lambda event: snapshots.append(event.view))
    lab.cluster.request_with_retry(
        lambda view, ids, now: controlapi.remove_node(view, lost.node_id, force=True, now=now)
    )
    view = next(each for each in snapshots if each.node(lost.node_id) is None)
    scheduler, now = Scheduler(lab.cluster.host, random.Random(0)), lab.cluster.events.now
    assert scheduler.weigh_replicas(kept.service_id, {kept.slot: kept.node_id}, [lost.id], view, now) == {kept.slot: 1}
