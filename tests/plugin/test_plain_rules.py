"""The rules of the plain form: results, names, repeated calls, jobs, and machines that sleep."""

import math
import random
from itertools import product

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import HOUR, MINUTE, SECOND, Placement, PluginError, Refusals, Strategy, TaskState
from swarmlab.plugin_host.plain import plain_calls
from swarmlab.plugin_host.usage_history import UsageHistory
from swarmlab.scheduling.facts.node_availability import BOOTING, SWITCHED_OFF
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, plan_rebalance, tasks_of
from tests.plugin.hook_builders import a_host, counts, place

NODES = [a_node(f"n{at}") for at in range(3)]
WEB = a_service("web", 4, cpus=1)


def read_view(host, nodes=NODES, *others):
    """Return a cluster with one task of `web` on n0, and the group of one more."""
    harness = SchedulerHarness(nodes, WEB, *others, a_task("t", WEB, node="n0", state=TaskState.RUNNING), host=host)
    view = harness.seen()
    return view, view.group_of("web")


def read_from(function, *others, nodes=NODES):
    """Return what a function of `task` and `cluster` returns during a placement."""
    found = []
    host = a_host(filter=lambda task, cluster: found.append(function(task, cluster)) or True)
    view, group = read_view(host, nodes, *others)
    host.filter(group, view)
    return found[0]


@pytest.mark.parametrize(
    ("read", "is_measured", "is_timed"),
    [
        (lambda task, node: node.measured_cpus, True, True),
        (lambda task, node: node.measured_memory_gib, True, True),
        (lambda task, node: task.measured_cpus, True, True),
        (lambda task, node: task.measured_memory_gib, True, True),
        (lambda task, node: [each.measured_cpus for each in node.tasks], True, True),
        (lambda task, node: task.age_seconds, False, True),
        (lambda task, node: [each.age_seconds for each in node.tasks], False, True),
        (lambda task, node: (task.age_seconds, node.measured_cpus), False, True),
        (lambda task, node: node.measured_cpus, False, False),
        (lambda task, node: (node.free_cpus, node.tasks, task.cpus), True, False),
    ],
)
def test_a_filter_that_reads_what_time_changes_requests_a_further_call(read, is_measured, is_timed):
    reads = [read]
    host = a_host(filter=lambda task, node: bool([each(task, node) for each in reads]) and False)
    host.usage_history = UsageHistory() if is_measured else None
    view, group = read_view(host)
    for wanted in (is_timed, is_timed, False):
        if not wanted:
            reads.clear()
        host.retry_at = None
        host.filter(replace(group, arrived=view.now), view)
        assert host.retry_at == (view.now + 5 * SECOND if wanted else None)


@pytest.mark.parametrize(
    ("waits", "delay"),
    [([MINUTE], 5 * SECOND), ([HOUR], 3 * MINUTE), ([HOUR, MINUTE, HOUR], 5 * SECOND), ([24 * HOUR], None)],
)
def test_further_calls_get_rarer_and_end_after_a_day(waits, delay):
    host = a_host(filter=lambda task: task.age_seconds < 0)
    view, group = read_view(host)
    for waited in waits:
        host.filter(replace(group, arrived=view.now - waited), view)
    assert host.retry_at == (delay and view.now + delay)


def test_a_waiting_task_gets_the_node_once_its_usage_has_fallen():
    host = a_host(filter=lambda node: node.measured_cpus < 2)
    host.usage_history = UsageHistory()
    harness = SchedulerHarness(NODES[0], WEB, a_task("t", WEB, node="n0", state=TaskState.RUNNING), host=host)
    host.usage_history.add(harness.now, ["web.1"], [[3 * 10**9], [1]])
    harness.create(a_task("u", WEB, slot=2))
    assert list(harness.pending()) == ["u"]
    host.usage_history.add(harness.now, ["web.1"], [[10**9], [1]])
    harness.pass_time(6 * SECOND)
    assert not harness.pending()


@pytest.mark.parametrize("status", [SWITCHED_OFF, BOOTING])
def test_a_filter_keeps_moves_from_a_sleeping_machine(status):
    def rebalance(cluster):
        targets.extend(cluster.movable_tasks[0].targets)

    targets, nodes = [], [NODES[0], *(replace(node, status=status) for node in NODES[1:])]
    harness = SchedulerHarness(nodes, WEB, host=a_host(filter=lambda node: node != "n1", rebalance=rebalance))
    harness.create(*tasks_of(WEB, 4, node="n0", state=TaskState.RUNNING))
    harness.pass_time(MINUTE)
    plan_rebalance(harness)
    assert targets == ["host-n2"]


class InOrder(Strategy):
    name = "in-order"

    def place(self, groups, view):
        return [Placement(each.id, [0], [each.count]) for each in groups if view.capacity(each)[0] >= each.count]


@pytest.mark.parametrize("strategy", ["spread", "binpack", InOrder])
@pytest.mark.parametrize(("job", "count", "placed"), [("j", 2, 2), ("j", 3, 0), ("", 3, 2)])
def test_steps_place_a_job_whole_or_not_at_all(strategy, job, count, placed):
    """The filter leaves room for two tasks, which shows only after they are placed."""
    host = a_host(strategy, filter=lambda cluster: len(cluster.tasks) < 3)
    view, group = read_view(host)
    plan = host.would_place([view.register_group(replace(group, count=count, job=job))], view)
    assert sum(each.total for each in plan.placements) == placed


def test_a_filter_of_columns_gets_a_job_as_a_whole_and_a_service_task_by_task():
    host = a_host("binpack", filter=lambda nodes: Refusals(nodes.tasks >= 2, "full"))
    for job, wanted in ("j", [3, 0, 0]), ("", [1, 2, 0]):
        view, group = read_view(host)
        plan = host.would_place([view.register_group(replace(group, count=3, job=job))], view)
        assert (view.after(plan).nodes.tasks - view.nodes.tasks).tolist() == wanted


@pytest.mark.search(4)
def test_tuples_keep_their_order_and_about_their_first_entry(seed):
    rng = random.Random(seed)
    results = [tuple(rng.choices([-2, 0, 0.5, 1e9], k=rng.randint(1, 3))) for _ in range(20)]
    results += [(-math.inf, 1), (-math.inf, 2), (math.inf, 1), (math.inf, 2), (0.5,), (0.5, 0), 0.5, None]
    host = a_host(score=lambda node: results[int(node.id[1:])])
    view, group = read_view(host, [a_node(f"n{at:02}") for at in range(len(results))])
    [scores] = host.score(group, view)
    rows = [(*(each if isinstance(each, tuple) else (each or 0,)), 0, 0)[:3] for each in results]
    for (row, value), (other_row, other) in product(zip(rows, scores.values.tolist(), strict=True), repeat=2):
        assert (row < other_row) == (value < other)
        assert value == pytest.approx(min(max(row[0], -1e15), 1e15), rel=1e-6, abs=1e-6)


def test_a_score_that_fails_counts_as_the_lowest_only_on_refused_nodes():
    def score(node):
        return {"n1": 5, "n3": 7}[node.id]

    nodes = [*NODES, a_node("n3")]
    host = a_host(filter=lambda node: node in ("n1", "n3"), score=score)
    view, group = read_view(host, nodes)
    assert host.score(group, view)[0].values.tolist() == [5, 5, 5, 7]
    host = a_host(filter=lambda node: node != "n0", score=score)
    view, group = read_view(host, nodes)
    with pytest.raises(PluginError, match="KeyError: 'n2'"):
        host.score(group, view)


def test_the_first_line_of_the_docstring_is_the_reason():
    def refuse(node):
        """Needs a disk.

        More.
        """
        return False

    for hook, reason in (refuse, "Needs a disk"), (lambda node: False, "refused by mine"):
        view, group = read_view(host := a_host(filter=hook))
        assert host.filter(group, view)[0].reason == reason


@pytest.mark.parametrize("choice", ["n0", "nowhere", 1])
def test_a_strategy_must_choose_a_node_with_room(choice):
    class Fixed(Strategy):
        name = "fixed"

        def place(self, task):
            return choice

    with pytest.raises(PluginError, match="wanted one of `nodes`"):
        place(a_host(Fixed), [a_node("n0", cpus=0.5), NODES[1]], WEB)


def test_a_strategy_may_leave_a_task_pending_and_call_its_own_methods():
    class Two(Strategy):
        name = "two"

        def score(self, task, node, cluster):
            return -len(node.tasks)

        def place(self, task, nodes, cluster):
            return max(nodes, key=lambda node: self.score(task, node, cluster)) if len(cluster.tasks) < 2 else None

    assert counts(place(a_host(Two), NODES, WEB)) == [1, 1, 0]


def test_the_score_of_a_strategy_only_breaks_the_ties_of_a_plugin():
    class Last(Strategy):
        name = "last"

        def score(self, node):
            return 100 * int(node.id[1])

    assert counts(place(a_host(Last, score=lambda node: node != "n2"), NODES, WEB)) == [0, 4, 0]


def test_devices_count_in_whole_ones():
    gpu = a_service("gpu", 2, generic="gpu_any=250")
    seen = []
    host = a_host(
        filter=lambda task, node: seen.append((node.total("gpu"), node.free("gpu"), task.needs("gpu"))) or True
    )
    place(host, [a_node("n0", generic="gpu_0=1000,gpu_1=1000")], gpu)
    assert list(dict.fromkeys(seen)) == [(2, 2, 0.25), (2, 1.75, 0.25)]


def in_stack(stack, name):
    return replace(a_service(f"{stack}_{name}", labels={"com.docker.stack.namespace": stack}), id=f"id-{stack}")


def test_objects_equal_their_names_and_ids_and_nothing_else():
    def compare(task, cluster):
        shop, blog, node, [running] = *map(cluster.service, ("shop_db", "blog_db")), cluster.nodes[0], cluster.tasks
        equal = [(shop, "db"), (shop, "shop_db"), (shop, "id-shop"), (shop, cluster.services[1]), (task, task)]
        equal += [(shop.name, "db"), (shop.name, "shop_db"), (shop.name, "id-shop"), (shop.name, shop)]
        equal += [(node, "n0"), (node, "host-n0"), (node, running.node), (running, "web"), (running, "web.1")]
        equal += [(node.role, "worker"), (node.role, "WORKER"), (node.role, api.NodeRole.WORKER)]
        equal += [(running.state, "running"), (node.state, "ready"), (running.service, task.service)]
        other = [(shop, blog), (shop.name, blog.name), (shop, "blog_db"), (shop.name, "id-blog"), (shop.name, None)]
        other += [(node, cluster.nodes[1]), (node, "n1"), (task, running), (task, ""), (node, shop)]
        other += [(node.role, "manager"), (node.role, api.NodeRole.MANAGER)]
        assert [(a == b, a != b) for a, b in equal] == [(True, False)] * len(equal)
        assert [(a == b, a != b) for a, b in other] == [(False, True)] * len(other)
        assert (min(cluster.nodes), max(cluster.nodes)) == ("n0", "n2")
        return {"host-n0": 1}[node], {"db": 2}[shop.name], {"worker": 3}[node.role], f"{node:>8}", running.active

    assert read_from(compare, in_stack("shop", "db"), in_stack("blog", "db")) == (1, 2, 3, " host-n0", True)


def test_a_name_that_two_nodes_have_means_the_ready_one():
    for states in ("DOWN", "READY"), ("READY", "DOWN"):
        nodes = [a_node(f"n{at}", hostname="w", state=api.NodeState[state]) for at, state in enumerate(states)]
        found = read_from(lambda _, cluster: (cluster.node("w").id, cluster.view.nodes.index("w")), nodes=nodes)
        assert found == (f"n{states.index('READY')}", states.index("READY"))


def test_a_hook_cannot_change_the_lists_of_the_next_call():
    def empty_lists(task, cluster):
        def read():
            node, service = cluster.nodes[0], cluster.services[0]
            lists = cluster.nodes, cluster.all_nodes, cluster.services, cluster.tasks, cluster.movable_tasks
            return [*lists, node.tasks, service.tasks, service.movable_tasks]

        for each in read():
            each.clear()
        return [*map(len, read())]

    assert read_from(empty_lists) == [3, 3, 1, 1, 1, 1, 1, 1]


@pytest.mark.parametrize(
    ("read", "words"),
    [
        (lambda task, cluster: cluster.service("db"), "2 stacks have a service db"),
        (lambda task, cluster: cluster.tasks[0].targets, "wanted: in swarmlab_rebalance"),
        (lambda task, cluster: cluster.nodes[0].count(1), "wanted a service"),
        (lambda task, cluster: cluster.tasks[0].move_to(1), "wanted: a node"),
    ],
)
def test_a_member_without_one_meaning_is_refused(read, words):
    with pytest.raises(PluginError, match=words):
        read_from(read, in_stack("shop", "db"), in_stack("blog", "db"))


@pytest.mark.parametrize(
    ("cost", "words"),
    [
        (lambda node: node.measured_cpus, "has only labels, tasks, CPUs and memory"),
        (lambda node: node.free("gpu"), r"wanted: node.total\('gpu'\), and task.needs"),
        (lambda node: [task.measured_cpus for task in node.tasks], "has only labels, tasks, CPUs and memory"),
        (lambda node: math.nan, "gave nan for the node host-n0"),
    ],
)
def test_a_cost_must_be_a_number_that_follows_from_its_candidate(cost, words):
    view, _ = read_view(a_host(cost=cost))
    with pytest.raises(PluginError, match=words):
        view.node_costs(view.node_contents())


def test_a_full_cache_of_costs_begins_again(monkeypatch):
    calls = []
    view, _ = read_view(a_host(cost=lambda node: calls.append(node.id)))
    monkeypatch.setattr(plain_calls, "MAX_COSTS", 3)
    assert [view.node_costs(view.node_contents()).tolist() for _ in range(2)] == [[0, 0, 0]] * 2
    assert calls == ["n0", "n1", "n2"] * 2


def test_the_tasks_of_a_candidate_have_the_name_and_the_labels_of_their_service():
    db, seen = a_service("db", labels={"team": "red"}), []
    host = a_host(cost=lambda node: seen.extend((task.service, task.labels) for task in node.tasks))
    view, _ = read_view(host, NODES, db, a_task("u", db, node="n1", state=TaskState.RUNNING))
    view.node_costs(view.node_contents())
    assert seen == [("web", {}), ("db", {"team": "red"})]
