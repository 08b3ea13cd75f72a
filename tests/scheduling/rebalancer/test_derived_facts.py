"""What plans keep from earlier ones, or share between tasks, equals what is derived again and task by task."""

import pytest
from long_cluster import silent_agents  # noqa: F401
from test_progress_with_features import RandomFeatures

from swarmlab.laboratory.experiment.run_host import open_host
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import MINUTE, TaskState
from swarmlab.plugin_host.processes.process_connection import ProcessConnection
from swarmlab.scheduling.rebalancer import automatic_plans
from swarmlab.scheduling.rebalancer.guards.move_checks import MoveChecks
from swarmlab.scheduling.rebalancer.guards.proposer_rules import ProposerRules, create_view
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.scheduler.views.view import SchedulerView
from swarmlab.testing import SchedulerHarness, a_node, a_service, plan_rebalance, tasks_of


def read_facts(context, host):
    rules = ProposerRules(context, MoveChecks(context), {})
    view = create_view(context, host, rules)
    view.set_move_rules(rules, rules.find_targets)
    nodes, groups = view.nodes, [*map(view.group_of, view.services)]
    columns = [
        nodes.cpu_free,
        nodes.tasks,
        nodes.suspect,
        *map(nodes.tasks_of, view.services),
        *map(nodes.failures_of, groups),
    ]
    return {
        "services": (view.services, groups, [*map(view.terms, view.services)]),
        "columns": [each.tolist() for each in columns],
        "tasks": (view.all_tasks(), view.movable_tasks(), view.task_usage()),
        "targets": {task.id: view.move_targets(task).tolist() for task in view.all_tasks()},
    }


@pytest.fixture
def compared(monkeypatch):
    """The automatic plans, each of which is compared with a fresh one."""
    plans = []

    def compare(context, host, proposers):
        plans.append(plan_moves(context, host, proposers))
        facts, fresh = read_facts(context, host), context._replace(columns=None)
        with monkeypatch.context() as patch:
            patch.setattr(SchedulerView, "has_counting_rules", lambda *_: True)
            patch.setattr(ProposerRules, "_find_equal_tasks", lambda *_: ())
            assert (facts, plans[-1]) == (read_facts(fresh, host), plan_moves(fresh, host, proposers))
        return plans[-1]

    monkeypatch.setattr(automatic_plans, "plan_moves", compare)
    return plans


@pytest.mark.long
@pytest.mark.search(4)
def test_plans_with_random_features(seed, compared):
    story = RandomFeatures("rebalance", seed)
    story.start()
    story.play_outage()
    story.cluster.deploy("app0", labels={"swarmlab.rebalance": "never", "swarmlab.affinity.far": "service!=app1"})
    story.play_outage()
    assert compared


def test_plans_by_measured_usage(compared, tmp_path):
    for number in range(12):
        (tmp_path / f"vm{number}").write_text("".join(f"{90 * (number % 3 == step // 12)}\n" for step in range(36)))
    simulate(Run(workload=f"planetlab:{tmp_path} | machines:3x4cpu/8GiB", strategy="rebalance"))
    assert any(plan.moves for plan in compared)


@pytest.mark.parametrize(
    "hook",
    [
        "view, nodes):\n for task in view.movable_tasks():\n"
        "  assert view.move_targets(task).sum() == 2 and nodes.tasks_of(task.service)[nodes.index(task.node_id)] == 10",
        "cluster):\n for task in cluster.movable_tasks:\n"
        "  assert len(task.targets) == 2 and task.node.count(task.service) == 10",
    ],
)
def test_a_loop_over_tasks_crosses_to_the_manager_once_for_each_service(hook, tmp_path, monkeypatch):
    (tmp_path / "mine.py").write_text(f"from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_rebalance({hook}")
    calls, execute = [], ProcessConnection.execute
    monkeypatch.setattr(ProcessConnection, "execute", lambda self, call: calls.append(call) or execute(self, call))
    services = [a_service(f"s{at}", 10) for at in range(30)]
    with open_host(Run(workload="", plugins=(f"{tmp_path}/mine.py",), strategy="spread")) as host:
        harness = SchedulerHarness([a_node(f"n{at}") for at in range(3)], services, host=host)
        for at, service in enumerate(services):
            harness.create(*tasks_of(service, 10, node=f"n{at % 3}", state=TaskState.RUNNING))
        harness.pass_time(MINUTE)
        plan_rebalance(harness)
    # The object API gets the targets of several services in one request.
    assert 10 <= len(calls) < (30 if hook.startswith("cluster") else 50)
