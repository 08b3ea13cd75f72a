"""A member of a plain object is true or raises an error, and a rule has the same results in both forms."""

import random

import pytest
from support.suite.size_limits import SHORTCUTS, with_tiny

from swarmlab import api
from swarmlab.laboratory.experiment.meters.measures import ADVISORY
from swarmlab.laboratory.experiment.runs import CandidateLimits, Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import apart
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of
from tests.plugin.hook_builders import a_host, counts, place

HEAD = "from swarmlab.plugin import Refusals, Scores, Term, hookimpl\n@hookimpl\n"
#: Each rule in the plain form and over columns.
RULES = [
    (
        "def swarmlab_filter(task, node): return node.labels['zone'] != 'b'",
        "def swarmlab_filter(nodes): return Refusals(nodes.label('zone') == 'b', 'refused by rule')",
    ),
    (
        "def swarmlab_filter(task, node): return node.cpus >= 3 * task.cpus",
        "def swarmlab_filter(group, nodes):"
        " return Refusals(nodes.cpu_total < 3 * group.reservation.nano_cpus, 'refused by rule')",
    ),
    (
        "def swarmlab_filter(task, node): return not task.service.endswith(('1', 'b')) or node.labels['zone'] == 'a'",
        "def swarmlab_filter(group, nodes):"
        " return Refusals((nodes.label('zone') != 'a') & group.service_name.endswith(('1', 'b')), 'refused by rule')",
    ),
    (
        "def swarmlab_score(task, node): return node.free_cpus - len(node.tasks)",
        "def swarmlab_score(nodes): return Scores(nodes.cpu_free / 1e9 - nodes.tasks, decides=True)",
    ),
    (
        "def swarmlab_affinity(service): return Term(node='node.labels.zone==a', avoid=False)",
        "def swarmlab_affinity(group): return Term(node='node.labels.zone==a', avoid=False)",
    ),
]
STACK = """
services:
  web: {image: nginx, deploy: {replicas: 4, resources: {reservations: {cpus: "1"}}}}
  db: {image: postgres, deploy: {replicas: 2, resources: {reservations: {cpus: "2"}}}}
"""
WORKLOADS = [
    "services:count=2,replicas=4,cpu=choice:1:2",
    "stack.yml",
    "poisson:rate=1/s,tasks=8,cpu=choice:1:2:3,lifetime=fixed:20s",
    "poisson:rate=1/s,tasks=8,batch=choice:1:3,cpu=choice:1:3,lifetime=fixed:20s | jobs",
]


@pytest.mark.long
@pytest.mark.search(3)
@pytest.mark.parametrize("workload", WORKLOADS)
@with_tiny(SHORTCUTS)
def test_both_forms_have_the_same_decisions_and_metrics(seed, workload, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "stack.yml").write_text(STACK)
    results = []
    for form, source in enumerate(random.Random(seed).choice(RULES)):
        (tmp_path / str(form)).mkdir()
        (tmp_path / f"{form}/rule.py").write_text(HEAD + source)
        run = Run(
            workload=workload,
            cluster="2x8cpu/32GiB@zone=a+2x4cpu/32GiB@zone=b",
            strategy="spread",
            plugins=(f"./{form}/rule.py",),
            seed=seed,
            horizon=api.MINUTE,
            limits=CandidateLimits(in_process=True),
        )
        result = simulate(run)
        results.append(
            (result.log_sha256, {key: value for key, value in result.metrics.items() if key not in ADVISORY})
        )
    assert results[0] == results[1]


NODES = [a_node("n0"), a_node("n1")]


@pytest.mark.parametrize("member", ["slot", "local_volumes"])
def test_what_a_replica_lacks_during_its_placement_is_an_error(member):
    with pytest.raises(api.PluginError, match=f"`{member}` is unknown for a .* that is being placed"):
        place(a_host(filter=lambda task, node: not getattr(task, member)), NODES, a_service("web", 2))


@pytest.mark.parametrize(("member", "value"), [("id", ""), ("name", "web")])
def test_an_id_or_a_name_that_is_not_final_gets_a_note(member, value):
    host = a_host(filter=lambda task, node: getattr(task, member) == value and node.id == "n0")
    assert counts(place(host, NODES, a_service("web", 2))) == [2, 0]
    assert [f"task.{member} of a" in note for _, note in host.list_notes()] == [True]


@pytest.mark.parametrize("member", ["age_seconds", "uptime_seconds", "run_time", "local_volumes"])
def test_a_goal_gets_no_made_up_member_of_a_task_without_a_service(member):
    host = a_host(cost=lambda node: len([getattr(task, member) for task in node.tasks]))
    view = SchedulerHarness(NODES, a_task("single", node="n0", state=api.TaskState.RUNNING, cpus=1), host=host).seen()
    with pytest.raises(api.PluginError, match="is unknown for"):
        view.node_costs(view.node_contents())


def test_tasks_without_a_service_count_by_their_kind():
    host = a_host("binpack", filter=lambda task, node: node.count(task.service) < 2 > node.count("batch") - 1)
    harness = SchedulerHarness(NODES, host=host)
    for number in range(5):
        harness.create(a_task(f"t{number}", slot=0, service_annotations=api.Annotations(name="batch")))
    assert (counts(harness), len(harness.pending())) == ([2, 2], 1)


def test_a_task_of_a_job_has_its_labels_and_its_kind_while_it_is_placed():
    def score(task, cluster, node):
        seen.append((task.labels["swarmlab.user"], len(cluster.service(task.service).tasks), task.image))

    seen, host = [], a_host(score=score)
    job = api.Annotations(labels={"swarmlab.job": "one", "swarmlab.user": "ann"})
    fields = {"spec": api.TaskSpec(container=api.ContainerSpec(image="workload")), "annotations": job}
    tasks = [a_task(name, slot=0, service_annotations=api.Annotations(name="batch"), **fields) for name in "ab"]
    SchedulerHarness(NODES[:1], tasks, host=host)
    assert sorted(set(seen)) == [("ann", 0, "workload"), ("ann", 1, "workload")]
    assert "that the workload does not name" in host.list_notes()[0][1]


def test_objects_outlive_their_round_and_grow_older():
    def measure(cluster):
        [task] = cluster.node("n0").tasks
        seen.append((task, cluster.nodes[0], task.age_seconds, cluster.nodes[0].age, cluster.now_seconds, cluster.now))
        return {"seen": 1}

    seen, host, web = [], a_host(measure=measure), a_service("web", 2)
    harness = SchedulerHarness(NODES, web, a_task("first", web, node="n0", state=api.TaskState.RUNNING), host=host)
    host.sample_measures(harness.scheduler.current_view(harness.view, harness.now))
    harness.now += api.MINUTE
    harness.create(a_task("second", web, slot=2, node="n1", state=api.TaskState.RUNNING))
    host.sample_measures(harness.scheduler.current_view(harness.view, harness.now))
    assert [old is new for old, new in zip(*seen, strict=True)][:2] == [True, True]
    passed = [new - old for old, new in [*zip(*seen, strict=True)][2:]]
    assert [*passed[:3], passed[3].total_seconds()] == [60, api.MINUTE, 60, 60]


def test_labels_cannot_be_changed():
    with pytest.raises(api.PluginError, match="labels cannot be changed"):
        place(a_host(score=lambda node: node.labels.setdefault("seen", 1)), NODES, a_service("web", 1))


def test_a_global_service_takes_its_turn_among_rivals():
    db, agent = a_service("db", 1), a_service("agent", mode="global")
    harness = SchedulerHarness(NODES, [db, agent], host=a_host(affinity=lambda: apart("db", "agent")))
    harness.create(*(a_task(f"agent.{node.id}", agent, slot=0, node=node.id) for node in NODES), *tasks_of(db, 1))
    assert (counts(harness, "db"), counts(harness, "agent")) == ([1, 0], [0, 1])


def test_the_rival_of_a_global_service_does_not_pass_a_higher_priority():
    db, agent = a_service("db", 1, cpus=4), a_service("agent", mode="global")
    high = a_service("high", 2, cpus=4, labels={"swarmlab.priority": "9"})
    harness = SchedulerHarness(NODES, [db, agent, high], host=a_host(affinity=lambda: apart("db", "agent")))
    agents = [a_task(f"agent.{node.id}", agent, slot=0, node=node.id) for node in NODES]
    harness.create(*agents, *tasks_of(db, 1), *tasks_of(high, 2))
    assert counts(harness, "high") == [1, 1]


def test_a_rule_about_the_slots_of_neighbours_holds_beside_new_tasks():
    host = a_host(filter=lambda node: not any(each.slot == 1 for each in node.tasks))
    assert counts(place(host, NODES, a_service("web", 4))) == [2, 2]
    assert "`slot` of a new task in node.tasks" in host.list_notes()[0][1]
