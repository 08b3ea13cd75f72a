"""After each kind of change, the columns of earlier plans give the same facts as new ones."""

import random
from functools import cache
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.store import Snapshot, apply
from swarmlab.plugin import Trigger, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.usage_history import UsageHistory
from swarmlab.scheduling.facts.node_availability import SWITCHED_OFF
from swarmlab.scheduling.moves import PROMISE_EXTENSION, START_FIRST, MovePromise, to_promise_resource
from swarmlab.scheduling.rebalancer.guards import rules as rules_module
from swarmlab.scheduling.rebalancer.guards.move_checks import MoveChecks
from swarmlab.scheduling.rebalancer.guards.proposer_rules import ProposerRules, create_view
from swarmlab.scheduling.rebalancer.guards.rules import SlotRules, VettingContext
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.rebalancer.settings import RebalancerSettings
from swarmlab.scheduling.rebalancer.state import MoveRecord, RebalancerState
from swarmlab.scheduling.scheduler.columns.derived_facts import DerivedFacts
from swarmlab.scheduling.scheduler.columns.node_columns import FailureHistory
from swarmlab.scheduling.scheduler.views.scheduler_columns import SchedulerColumns
from swarmlab.testing import START, a_node, a_service, a_task, a_view, an_endpoint

ALLOW = "swarmlab.rebalance.allow"
RUNNING = api.TaskStatus(state=api.TaskState.RUNNING, timestamp=START)
ON_FAILURE = api.RestartPolicy(condition=api.RestartCondition.ON_FAILURE)
SOCKET = api.Mount(source="/var/run/docker.sock", target="/var/run/docker.sock")
NETWORK = api.Network(id="net", spec=api.NetworkSpec(annotations=api.Annotations("net")), driver_state=api.Driver("a"))
HOST_NETWORK = replace(NETWORK, driver_state=api.Driver("host"))
NODES = [a_node(f"n{at}", labels={"zone": "a"}) for at in range(4)]
LATER = MovePromise(objection="its owner has not opted in", if_opted_in=MovePromise())
DOCKER = MovePromise(edits_placement=True, default_order=START_FIRST)
BY_ZONE = api.PlacementPreference(spread=api.SpreadOver("node.labels.zone"))
VOLUME = api.Mount(type=api.MountType.VOLUME, source="data", target="/data")


def with_task_spec(service, **fields):
    return replace(service, spec=replace(service.spec, task=replace(service.spec.task, **fields)))


def with_host_port(service):
    return replace(service, spec=replace(service.spec, endpoint=api.EndpointSpec(ports=an_endpoint(80).ports)))


#: The tasks of each may move, until one change ends that.
SERVICES = [
    a_service("web", 2, cpus=1, constraints=["node.labels.zone==a"]),
    with_task_spec(a_service("job", 2, labels={ALLOW: "jobs"}), restart=ON_FAILURE),
    with_host_port(a_service("port", 2)),
    with_task_spec(a_service("proxy", 2, mounts=[SOCKET]), networks=(api.NetworkAttachmentConfig(target="net"),)),
]
TASKS = [
    replace(a_task(f"{service.id}.{slot}", service, node=f"n{slot}", slot=slot), status=RUNNING)
    for service in SERVICES
    for slot in (1, 2)
]
FIRST = VettingContext(
    a_view(*NODES, NETWORK, *SERVICES, *TASKS, PROMISE_EXTENSION, to_promise_resource("port", MovePromise())),
    RebalancerState(settings=RebalancerSettings(allow="node-address")),
    Trigger("drift"),
    (),
    START + api.MINUTE,
)


def commit(context, *actions):
    snapshot = context.snapshot
    result = apply(snapshot, [actions], context.now, snapshot.version + 1)
    assert result.snapshot is not snapshot
    return context._replace(snapshot=result.snapshot)


def update(kind, key, **fields):
    return lambda context: commit(context, api.Update(replace(context.snapshot.get(kind, key), **fields)))


def update_spec(kind, key, **fields):
    return lambda context: update(kind, key, spec=replace(context.snapshot.get(kind, key).spec, **fields))(context)


def label(service, labels):
    return update_spec(api.Service, service, annotations=api.Annotations(service, labels))


def promise(value):
    stored = to_promise_resource("port", value)
    return update(api.Resource, stored.id, payload=stored.payload)


def set_state(**fields):
    return lambda context: context._replace(state=replace(context.state, **fields))


def set_context(**fields):
    return lambda context: context._replace(**fields)


def put_task(key, service, node, slot, **spec):
    """Return a step that creates or replaces a running task, with these fields in its spec."""

    def step(context):
        task = replace(a_task(key, context.snapshot.service(service), node=node, slot=slot), status=RUNNING)
        fields = {"spec": replace(task.spec, **spec), "desired_state": task.desired_state, "status": RUNNING}
        if context.snapshot.task(key):
            return update(api.Task, key, **fields)(context)
        return commit(context, api.Create(replace(task, **fields)))

    return step


#: Docker has to mark n1 for a move of port, which has two tasks there.
MARKED = [promise(DOCKER), put_task("port.3", "port", "n1", 3)]
#: The service port has one replica, which may move.
SINGLE = [
    set_state(settings=RebalancerSettings(allow="node-address,one-replica")),
    update_spec(api.Service, "port", replicated=api.ReplicatedService(1)),
]
OTHER_ZONE = a_service("job", constraints=["node.labels.zone==b"]).spec.task

#: {name: the steps that prepare a change, and then that change}
CHANGES = {
    "a service forbids moves": [label("web", {"swarmlab.rebalance": "never"})],
    "a service no longer allows moves of jobs": [label("job", {})],
    "a service gets a term": [label("web", {"swarmlab.affinity.far": "service!=job"})],
    "a service gets a port": [
        set_state(settings=RebalancerSettings()),
        update_spec(api.Service, "web", endpoint=api.EndpointSpec(ports=an_endpoint(81).ports)),
    ],
    "a service grows": [update_spec(api.Service, "web", task=a_service("web", cpus=3.5).spec.task)],
    "a service shrinks": [update_spec(api.Service, "web", replicated=api.ReplicatedService(1))],
    "a service is created": [lambda context: commit(context, api.Create(a_service("agent", mode="global")))],
    "a node becomes a manager": [update(api.Node, "n1", role=api.NodeRole.MANAGER)],
    "a node loses its label": [update_spec(api.Node, "n0", annotations=api.Annotations())],
    "a node sleeps": [update(api.Node, "n3", status=SWITCHED_OFF)],
    "a node joins": [lambda context: commit(context, api.Create(a_node("a")))],
    "a node and a term change together": [
        lambda context: label("job", {"swarmlab.affinity.far": "service!=web"})(
            update_spec(api.Node, "n3", annotations=api.Annotations())(context)
        )
    ],
    "a network gets another driver": [update(api.Network, "net", driver_state=api.Driver("b"))],
    "a task stops": [update(api.Task, "web.1", desired_state=api.TaskState.SHUTDOWN)],
    "a task fails": [update(api.Task, "job.2", status=api.TaskStatus(state=api.TaskState.FAILED))],
    "a task gets the address of its node": [
        set_state(settings=RebalancerSettings()),
        update(api.Task, "web.2", networks=(api.NetworkAttachment(network=HOST_NETWORK),)),
    ],
    "a task is created": [
        lambda context: commit(context, api.Create(replace(TASKS[0], id="web.3", slot=3, node_id="n0")))
    ],
    "the mover objects": [promise(MovePromise(objection="it is busy"))],
    "the mover keeps a task": [promise(MovePromise(staying_tasks={"port.1": "it is busy"}))],
    "a setting ends": [set_state(settings=RebalancerSettings())],
    "a setting forbids moves": [set_state(settings=RebalancerSettings(only_labelled=True))],
    "a move fails": [set_state(failures=(api.FailedMove(at=START, service="web", why="it crashed"),))],
    "a plan is requested": [label("web", {"swarmlab.rebalance": "plan"}), set_context(trigger=Trigger("manual"))],
    "a plan is for one service": [set_context(services=("job",))],
    "a plan empties a node": [
        update_spec(
            api.Service,
            "web",
            replicated=api.ReplicatedService(1),
            update=api.UpdateConfig(order=api.UpdateOrder.START_FIRST),
        ),
        set_context(emptied=("n1",)),
    ],
    "a plan finds spare nodes": [promise(LATER), set_context(finds_spare=True)],
    "a node flaps": [set_context(flapping=("n0",))],
    "tasks fail on a node": [set_context(history=FailureHistory(((FIRST.now, ("web", 1), "n0"),) * 5))],
    "a slot has moved": [set_state(made=(MoveRecord(FIRST.now, "web", 1, "web.0", "n0", "n1"),))],
    "a cooldown ends": [
        set_state(made=(MoveRecord(FIRST.now, "web", 1, "web.0", "n0", "n1"),)),
        lambda context: context._replace(now=context.now + 2 * api.HOUR),
    ],
    "nodes restart in turn": [*SINGLE, set_state(turns_end=FIRST.now + api.HOUR)],
    "a requested plan ignores the turns": [
        *SINGLE,
        set_state(turns_end=FIRST.now + api.HOUR),
        set_context(trigger=Trigger("manual")),
    ],
    "Docker has just placed a replica": [*SINGLE, promise(DOCKER), set_context(since=START - api.HOUR)],
    "an image loses its digest": [promise(DOCKER), promise(replace(DOCKER, has_unpinned_image=True))],
    "a neighbor gets another constraint": [*MARKED, update_spec(api.Service, "job", task=OTHER_ZONE)],
    "a neighbor loses its label": [*MARKED, update_spec(api.Node, "n1", annotations=api.Annotations())],
    "a neighbor overbooks the node": [
        *MARKED,
        put_task("job.1", "job", "n1", 1, resources=a_service("job", cpus=99).spec.task.resources),
    ],
    "a neighbor with data could be displaced": [
        *MARKED,
        update_spec(
            api.Service, "proxy", task=replace(SERVICES[3].spec.task, placement=api.Placement(preferences=(BY_ZONE,)))
        ),
        put_task("proxy.1", "proxy", "n1", 1, container=api.ContainerSpec(image="proxy", mounts=(VOLUME,))),
    ],
    "a task gets data that outranks an objection": [
        promise(MovePromise(default_order=START_FIRST, refused_orders={START_FIRST: "it uses its slot"})),
        put_task("port.1", "port", "n1", 1, container=api.ContainerSpec(image="port", mounts=(VOLUME,))),
    ],
    "time passes": [lambda context: context._replace(now=context.now + api.HOUR)],
}


@pytest.fixture(scope="module")
def host():
    host = Host.load("spread", ["affinity"], strict=True)
    host.usage_history = UsageHistory()
    host.usage_history.add(FIRST.now, [task.id for task in TASKS], [range(1, 9), range(11, 19)])
    return host


def read_facts(context, host, columns):
    context = context._replace(columns=columns)
    rules = ProposerRules(context, MoveChecks(context), {})
    view = create_view(context, host, rules)
    view.set_move_rules(rules, rules.find_targets)
    nodes, groups, usage = view.nodes, [*map(view.group_of, view.services)], view.usage()
    arrays = nodes.cpu_free, nodes.tasks, nodes.guests, nodes.ready, nodes.asleep, nodes.on_hold, usage.nano_cpus
    arrays += (*map(nodes.tasks_of, view.services), *map(nodes.failures_of, groups))
    return {
        "services": (dict(view.services), groups, [*map(view.terms, view.services)]),
        "columns": [each.tolist() for each in arrays],
        "tasks": (view.all_tasks(), view.task_usage()),
        "targets": {task.id: view.move_targets(task).tolist() for task in view.movable_tasks()},
        "objections": [rules.check_service(each, context.trigger) for each in view.services.values()],
        "order": [task.id for task in view.movable_tasks()],
        "next": rules.next_movable,
    }


def test_all_tasks_may_move_at_first(host):
    assert sorted(read_facts(FIRST, host, None)["targets"]) == sorted(task.id for task in TASKS)


@pytest.mark.parametrize("name", CHANGES)
def test_a_change_and_its_reversal_reach_the_cached_facts(name, host):
    before, columns = FIRST, SchedulerColumns()
    for step in CHANGES[name][:-1]:
        before = step(before)
    after = CHANGES[name][-1](before)
    first = read_facts(before, host, columns)
    assert read_facts(after, host, columns) == read_facts(after, host, None) != first
    assert read_facts(before, host, columns) == read_facts(before, host, columns) == first


@pytest.mark.search(3)
def test_changes_in_any_order_reach_the_cached_facts(seed, host):
    rng, context, columns = random.Random(seed), FIRST, SchedulerColumns()
    for name in rng.sample(sorted(CHANGES), 12):
        for step in CHANGES[name]:
            context = step(context)
        context = context._replace(now=context.now + api.SECOND)
        assert read_facts(context, host, columns) == read_facts(context, host, None), name


def even_tasks(cluster):
    for task in cluster.movable_tasks:
        if targets := [node for node in task.targets if len(task.node.tasks) - len(node.tasks) >= 2]:
            yield task.move_to(targets[0])


@cache
def load_host(strategy):
    return Host.load(strategy, ["affinity"], strict=True)


def create_host(strategy, closed):
    """Return a host with a custom rebalancer, and a filter that refuses one node."""
    shipped = load_host(strategy)
    mine = SimpleNamespace(
        swarmlab_rebalance=hookimpl(even_tasks), swarmlab_filter=hookimpl(lambda node: node.name != closed)
    )
    return Host(shipped.strategy, {**shipped.hooks.plugins, "mine": mine}, strict=True)


@pytest.mark.search(3)
def test_plans_with_the_cached_facts_equal_those_without(seed):
    rng, context, columns = random.Random(seed), FIRST, SchedulerColumns()
    strategy = rng.choice(["spread", "rebalance"])
    host = create_host(strategy, "")

    def compare_plans(name):
        proposers = host.registry.find_proposers()
        plan = plan_moves(context._replace(columns=columns), host, proposers)
        assert plan == plan_moves(context, host, proposers), name
        return plan

    assert compare_plans("at first").moves
    for name in rng.sample(sorted(CHANGES), 8):
        for step in CHANGES[name]:
            context = step(context)
            compare_plans(name)
        if rng.random() < 0.3:
            host.registry.replace(create_host(strategy, rng.choice(NODES).id).registry)
            compare_plans("a reload")


def test_a_later_plan_checks_only_the_changed_service_and_node(host, monkeypatch):
    def list_movable(context):
        context = context._replace(columns=columns)
        return create_view(context, host, ProposerRules(context, MoveChecks(context), {})).movable_tasks()

    def record(owner, name, describe):
        function = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *given: checked.add(describe(*given)) or function(*given))

    columns, before, checked = SchedulerColumns(), promise(DOCKER)(FIRST), set()
    list_movable(before)
    record(SlotRules, "_check_service", lambda _, service, __: service.id)
    record(SlotRules, "_check_spec", lambda _, task, *__: f"the spec of {task.id}")
    record(SlotRules, "check_task", lambda _, task, __: task.id)
    record(rules_module, "find_bystander", lambda _, node: node)
    after = put_task("web.3", "web", "n0", 3)(before)._replace(now=before.now + api.MINUTE)
    assert len(list_movable(after)) == len(TASKS) + 1
    assert checked == {"web.1", "web.2", "web.3", "the spec of web.3", "n0"}


def test_a_later_plan_lists_only_the_tasks_of_the_changed_service_and_node(host, monkeypatch):
    def list_movable(context):
        context = context._replace(columns=columns)
        return create_view(context, host, ProposerRules(context, MoveChecks(context), {})).movable_tasks()

    def record(name):
        function = getattr(Snapshot, name)
        monkeypatch.setattr(Snapshot, name, lambda view, key: listed.add(key) or function(view, key))

    columns, before, listed = SchedulerColumns(), promise(DOCKER)(FIRST), set()
    after = put_task("web.3", "web", "n0", 3)(before)._replace(now=before.now + api.MINUTE)
    list_movable(before)
    record("tasks_of")
    record("tasks_on")
    assert len(list_movable(after)) == len(TASKS) + 1
    assert listed == {"web", "n0"}


def test_the_rules_of_an_earlier_snapshot_keep_their_answers():
    before = FIRST._replace(columns=SchedulerColumns())
    earlier, later = SlotRules(before), SlotRules(promise(DOCKER)(before))
    assert [rules.is_moved_by_docker("port") for rules in (earlier, later)] == [False, True]


def test_the_facts_of_a_removed_object_are_dropped():
    facts, without = DerivedFacts(), a_view(*NODES[1:])
    first, second = (facts.of(FIRST.snapshot, api.Node, node) for node in ("n0", "n1"))
    assert facts.of(without, api.Node, "n1") is second
    assert facts.of(FIRST.snapshot, api.Node, "n0") is not first


@pytest.mark.parametrize("asks_first", [True, False])
def test_a_question_about_a_changed_copy_has_its_own_answer(asks_first, host):
    context = label("web", {"swarmlab.rebalance": "never"})(label("job", {})(FIRST))
    context = context._replace(columns=SchedulerColumns())
    view = create_view(context, host, SlotRules(context))
    web, job, task = view.services["web"], view.services["job"], view.task("job.1")
    questions = [(replace(web, labels={}), replace(job, labels={ALLOW: "jobs"}), False), (web, job, True)]
    for web, job, is_refused in questions if asks_first else reversed(questions):
        rules = SlotRules(context)
        assert bool(rules.check_service(web, context.trigger)) == bool(rules.check_task(task, job)) == is_refused


def test_a_refusal_is_kept_until_it_ends(host, monkeypatch):
    columns, checked, check = SchedulerColumns(), [], SlotRules.check_task
    moved = CHANGES["a slot has moved"][0](FIRST)
    first = read_facts(moved, host, columns)
    assert "web.1" not in first["order"]
    monkeypatch.setattr(SlotRules, "check_task", lambda *given: checked.append(given[1].id) or check(*given))
    before = read_facts(moved._replace(now=first["next"] - 1), host, columns)
    assert (before["order"], before["next"], checked) == (first["order"], first["next"], [])
    after = read_facts(moved._replace(now=first["next"]), host, columns)
    assert "web.1" in after["order"]
    assert checked == ["web.1", "web.2"]


def test_a_task_that_is_not_listed_has_no_targets(host):
    context = CHANGES["a slot has moved"][0](FIRST)
    rules = ProposerRules(context, MoveChecks(context), {})
    view = create_view(context, host, rules)
    view.set_move_rules(rules, rules.find_targets)
    assert view.movable_tasks()
    assert [view.move_targets(view.task(task)).any() for task in ("web.1", "web.2")] == [False, True]
