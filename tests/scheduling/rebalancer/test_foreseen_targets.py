"""A mover that goes through all tasks gets their targets in a few requests, and nothing else changes for it."""

import random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from test_cached_facts import CHANGES, FIRST, NODES, RUNNING

from swarmlab import api
from swarmlab.plugin import Strategy, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.plain import view_reader
from swarmlab.scheduling.rebalancer.guards.move_checks import MoveChecks
from swarmlab.scheduling.rebalancer.guards.proposer_rules import ProposerRules
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.rebalancer.state import MoveRecord
from swarmlab.scheduling.scheduler.columns.node_columns import FailureHistory
from swarmlab.testing import a_service, a_task, a_view

NEVER = 10**9
#: The service after the last one that `read_until_last` reads. Its targets are foreseen, too.
UNREAD = "s21"


def create_context(**unread):
    """Return 40 services with two tasks each. `unread`: arguments for that one service."""
    services = [a_service(name, 2, **unread if name == UNREAD else {}) for name in map("s{:02}".format, range(40))]
    tasks = [
        replace(a_task(f"{service.id}.{slot}", service, node=f"n{slot}", slot=slot), status=RUNNING)
        for service in services
        for slot in (1, 2)
    ]
    return FIRST._replace(snapshot=a_view(*NODES, *services, *tasks))


def plan(context, mover, strategy=None, **hooks):
    shipped = Host.load("spread", ["affinity"], strict=True)
    mine = SimpleNamespace(
        **{f"swarmlab_{name}": hookimpl(hook) for name, hook in (hooks | {"rebalance": mover}).items()}
    )
    host = Host(strategy or shipped.strategy, {**shipped.hooks.plugins, "mine": mine}, strict=True)
    return plan_moves(context, host, host.registry.find_proposers())


def read_until_last(cluster):
    for task in cluster.movable_tasks:
        if task.service == UNREAD:
            break
        assert {node.id for node in task.targets} == {node.id for node in NODES} - {task.node.id}


@pytest.fixture
def answered(monkeypatch):
    """The services for which targets are computed."""
    found, compute = [], ProposerRules._compute_targets
    monkeypatch.setattr(
        ProposerRules, "_compute_targets", lambda *given: found.append(given[2].service) or compute(*given)
    )
    return found


def test_few_requests_serve_all_services(monkeypatch, answered):
    requests = []
    for name in ("find_targets", "_foresee_targets"):
        call = getattr(ProposerRules, name)
        monkeypatch.setattr(ProposerRules, name, lambda *given, call=call: requests.append(1) or call(*given))
    plan(create_context(), read_until_last)
    assert UNREAD in answered
    assert len(requests) == 8 + 3


def test_nothing_is_foreseen_for_a_mover_that_skips_most_tasks(answered):
    def mover(cluster):
        assert all(task.targets for task in cluster.movable_tasks[::4])

    plan(create_context(), mover)
    assert len(answered) == 20


class Scoring(Strategy):
    name = "scoring"

    def score(self, node):
        return node.free_cpus


@pytest.mark.parametrize(
    "hooks",
    [
        {"filter": lambda node: True},
        {"score": lambda node: 1.0},
        {"limit": lambda group: None},
        {"affinity": lambda service: None},
        {"gang": lambda group: None},
    ],
    ids=lambda hooks: next(iter(hooks)),
)
def test_no_plugin_is_called_for_an_unread_service(hooks, answered):
    plan(create_context(), read_until_last, **hooks)
    assert answered
    assert UNREAD not in answered


@pytest.mark.parametrize(
    "unread",
    [{"labels": {"swarmlab.affinity.a": "node.labels.zone==a weight=1"}}, {"preferences": ["node.labels.zone"]}],
    ids=["a term", "a preference"],
)
def test_a_service_with_rules_is_not_foreseen(unread, answered):
    plan(create_context(**unread), read_until_last, Scoring())
    assert UNREAD not in answered


def test_nothing_is_foreseen_while_a_rule_may_be_missing(answered, monkeypatch):
    monkeypatch.setattr(Host, "may_lack_rules", True)
    plan(create_context(), read_until_last)
    assert UNREAD not in answered


def test_an_unread_service_requests_no_later_plan():
    context = create_context()
    record = MoveRecord(FIRST.now - api.HOUR, UNREAD, 3, "old", "n0", "n1", rests_until=FIRST.now + api.HOUR)
    service = context.snapshot.service(UNREAD)
    service = replace(service, spec=replace(service.spec, update=api.UpdateConfig(parallelism=1)))
    others = [each for each in context.snapshot.services() if each.id != UNREAD]
    snapshot = a_view(*NODES, service, *others, *context.snapshot.tasks())
    resting = context._replace(snapshot=snapshot, state=replace(context.state, made=(record,)))
    failing = context._replace(history=FailureHistory(((FIRST.now, (UNREAD, 1), "n0"),) * 5))
    for each in (resting, failing):
        assert plan(each, read_until_last).next_movable is None
        assert plan(each, lambda cluster: [task.targets for task in cluster.movable_tasks] and None).next_movable


@pytest.mark.parametrize(("service", "is_listed"), [("s20", True), (UNREAD, False)])
def test_a_refusal_hides_the_target_only_if_the_mover_has_read_targets(service, is_listed, monkeypatch):
    listed = []

    def mover(cluster):
        if not listed:
            read_until_last(cluster)
        listed.append(any(task.id == f"{service}.1" for task in cluster.movable_tasks))
        return [task.move_to("n2") for task in cluster.movable_tasks if task.id == f"{service}.1"]

    monkeypatch.setattr(MoveChecks, "_check_target", lambda *_: api.Reason("target", "it is refused"))
    plan(create_context(), mover)
    assert listed[:2] == [True, is_listed]


@pytest.mark.search(3)
def test_foreseen_targets_change_no_plan(seed, monkeypatch):
    rng, context, seen = random.Random(seed), FIRST, []

    def mover(cluster):
        for task in cluster.movable_tasks[:last]:
            seen.append((task.id, [node.id for node in task.targets]))
            if task.id == moving and task.targets:
                yield task.move_to(task.targets[-1])

    for name in rng.sample(sorted(CHANGES), 8):
        for step in CHANGES[name]:
            context = step(context)
        last, moving, results = rng.randint(3, 9), rng.choice(context.snapshot.tasks()).id, []
        for least in (2, NEVER):
            monkeypatch.setattr(view_reader, "MIN_READS", least)
            results.append((plan(context, mover), seen.copy()))
            seen.clear()
        assert results[0] == results[1], name
