"""Tests of repair plans: moves of tasks that violate constraints, on request."""

import pytest

from swarmlab.api import MINUTE, Annotations, Node, NodeSpec, OutOfSequence, RebalanceOrder, TaskState
from swarmlab.framework.store import BecameLeader
from swarmlab.plugin import ClusterView, Move, Moves, Strategy, Trigger, UnmovedService
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer import ManualPlans, Rebalancer
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of


class RepairStrategy(Strategy):
    """If the trigger is "repair", moves each violating task to a node that may take it."""

    name = "mender"

    def __init__(self) -> None:
        self.triggers: list[str] = []

    def rebalance(self, view: ClusterView, trigger: Trigger) -> Moves:
        self.triggers.append(trigger.kind)
        moves, kept = [], []
        for broken in view.violations() if trigger.kind == "repair" else ():
            capacity = view.capacity(view.group_of(broken.service_id))
            if capacity.any():
                moves.append(Move(broken.task_id, view.nodes.ids[int(capacity.argmax())], "its node does not suit it"))
            else:
                kept.append(UnmovedService(broken.service_id, "no node suits it"))
        return Moves(moves=tuple(moves), kept=tuple(kept))


def broken_cluster(*, policy: str = "plan", free: bool = True) -> tuple[SchedulerHarness, RepairStrategy, ManualPlans]:
    """Two tasks on the nodes with a disk. Then n1 loses its disk, and n2 gets one if `free`."""
    strategy = RepairStrategy()
    web = a_service(
        "web", 2, constraints=["node.labels.disk == ssd"], max_replicas=1, labels={"swarmlab.rebalance": policy}
    )
    disks = [a_node("n0", labels={"disk": "ssd"}), a_node("n1", labels={"disk": "ssd"}), a_node("n2")]
    harness = SchedulerHarness(disks, web, host=Host(strategy, strict=True))
    harness.create(*tasks_of(web, 2))
    for task in list(harness.view.tasks()):
        harness.report(task.id, TaskState.RUNNING)
    harness.pass_time(10 * MINUTE)
    harness.change(Node, "n1", spec=NodeSpec())
    if free:
        harness.change(Node, "n2", spec=NodeSpec(annotations=Annotations(labels={"disk": "ssd"})))
    rebalancer = Rebalancer(harness.host)
    list(rebalancer.step(BecameLeader(harness.view), harness.now))
    return harness, strategy, ManualPlans(harness.host, rebalancer)


def test_a_repair_plan_moves_only_violating_tasks() -> None:
    """It includes services with the policy "plan", because the plan is requested."""
    harness, strategy, plans = broken_cluster()
    plan = plans.plan(harness.view, harness.now, RebalanceOrder(repair=True))
    assert [(move.task, move.source, move.target) for move in plan.moves] == [("web.02", "n1", "n2")]
    plans.validate_order(harness.view, harness.now, RebalanceOrder(repair=True))
    assert set(strategy.triggers) == {"repair"}
    assert plans.validate_order(harness.view, harness.now, RebalanceOrder()).moves == ()
    assert strategy.triggers[-1] == "manual"


def test_a_violation_without_a_move_has_a_reason() -> None:
    harness, _, plans = broken_cluster(policy="never")
    plan = plans.plan(harness.view, harness.now, RebalanceOrder(repair=True))
    assert plan.moves == ()
    assert [one.reason for one in plan.kept] == ["the service says swarmlab.rebalance=never"]
    harness, _, plans = broken_cluster(free=False)
    plan = plans.plan(harness.view, harness.now, RebalanceOrder(repair=True))
    assert [(one.service, one.reason) for one in plan.kept] == [("web", "no node suits it")]


def test_a_shown_plan_is_begun_by_its_check_index() -> None:
    harness, strategy, plans = broken_cluster()
    plan = plans.plan(harness.view, harness.now, RebalanceOrder(repair=True))
    vetted = plans.validate_order(harness.view, harness.now, RebalanceOrder(check_index=plan.check_index))
    assert [move.task for move in vetted.moves] == ["web.02"]
    assert strategy.triggers[-1] == "repair"
    with pytest.raises(OutOfSequence, match="this leader has no plan with it"):
        plans.validate_order(harness.view, harness.now, RebalanceOrder(repair=True, check_index=plan.check_index + 1))
