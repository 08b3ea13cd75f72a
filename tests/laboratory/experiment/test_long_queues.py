"""Long queues: plans that must fail are left out, and no schedule changes."""

import random
from types import SimpleNamespace

import numpy as np
import pytest
from support.suite.size_limits import SHORTCUTS, with_tiny

from swarmlab.laboratory.python_run import run_workload
from swarmlab.plugin import Scores, Strategy
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.queues.counting_turn import CountingTurn
from swarmlab.scheduling.scheduler.pending import arrival_order, backlog
from swarmlab.scheduling.scheduler.rounds import round as scheduling_round
from swarmlab.scheduling.scheduler.rounds.round_changes import RoundChanges
from swarmlab.scheduling.scheduler.rules.room import find_small_enough

HEAD = "job,arrival,lifetime,requested,count,cpus,gpus,max_replicas,priority,user"
CLUSTER = "4x8cpu/32GiB/gpu=2"


class RandomScores(Strategy):
    name = "random-scores"

    def score(self, group, nodes, view):
        return Scores(np.array([view.rng.random() for _ in range(len(nodes))]))


class Blocking(Strategy):
    """Lets no job pass an earlier one, and depends on the time."""

    name = "blocking"
    is_stateless = True

    def score(self, group, nodes, view):
        return Scores(np.array([float(node == view.now // 10**9 % 4) for node in range(len(nodes))]))

    def place(self, groups, view):
        return super().place([group for group in groups if group.job == groups[0].job], view)


class Counting(Blocking):
    """Each call changes its choice of nodes, also one that places nothing."""

    name = "counting"
    calls = 0

    def score(self, group, nodes, view):
        return Scores(np.array([float(node == self.calls % 4) for node in range(len(nodes))]))

    def place(self, groups, view):
        self.calls += 1
        return super().place(groups, view)


def random_jobs(rng):
    """Return the rows of jobs that overload `CLUSTER`. Some need several nodes, or have tasks of two sizes."""
    share_of_mixed = rng.choice([0, 0.2])
    for job in range(24):
        times = f"{job},{job // 2 * 7},{rng.randint(20, 200)},{rng.choice([100, 200, 600])}"
        rest = f"{rng.choice([0, 1])},{rng.choice([0, 0, 1])},u{job % 3}"
        yield f"{times},{rng.choice([1, 1, 2, 3])},{rng.choice([2, 3, 5, 8])},{rng.choice([0, 0, 1])},{rest}"
        if rng.random() < share_of_mixed:
            yield f"{times},1,4,0,{rest}"


@pytest.fixture
def planned(monkeypatch):
    """Return the list of all groups that strategies have got."""
    groups, plan_groups, place_simple_tasks = [], Host.plan_groups, scheduling_round.place_simple_tasks

    def place_simple(batches, *others):
        unplaced = place_simple_tasks(batches, *others)
        if unplaced is not None:
            groups.extend(batches)
        return unplaced

    monkeypatch.setattr(scheduling_round, "place_simple_tasks", place_simple)
    monkeypatch.setattr(Host, "plan_groups", lambda *given: groups.extend(given[1]) or plan_groups(*given))
    monkeypatch.setattr(scheduling_round, "MIN_BACKLOG", 1)
    return groups


@pytest.fixture
def compare(monkeypatch, planned):
    """Return a function that checks a run against one without shortcuts, and returns the share of its plans."""

    def check(*arguments, **options):
        placements, add_record = [], RoundChanges.add_record

        def record(self, *given):
            add_record(self, *given)
            placements.append((self.view.now, self.records[-1]))

        monkeypatch.setattr(RoundChanges, "add_record", record)
        jobs = run_workload(*arguments, **options).jobs
        count, with_shortcuts, placements = len(planned), placements, []
        monkeypatch.setattr(Host, "shortcuts", None)
        monkeypatch.setattr(scheduling_round, "MIN_BACKLOG", 10**9)
        assert run_workload(*arguments, **options).jobs == jobs
        assert placements == with_shortcuts != []
        return count / (len(planned) - count)

    return check


@pytest.mark.long
@pytest.mark.search(1)
@pytest.mark.parametrize(
    ("queue", "strategy"),
    [
        *((queue, strategy) for queue in ("", "easy") for strategy in ("spread", "random", RandomScores, Blocking)),
        *[("conservative", "binpack"), ("priority", "best-fit"), ("srtf", "spread")],
    ],
)
def test_schedules_are_equal_without_shortcuts(queue, strategy, seed, table, compare):
    assert compare(table(HEAD, *random_jobs(random.Random(seed))), CLUSTER, strategy, queue=queue) <= 1


@pytest.mark.long
@pytest.mark.search(1)
@pytest.mark.parametrize("queue", ["", "easy"])
@pytest.mark.parametrize("strategy", ["kube", "lasting", "fgd", "offers", "gpu-clustering", "nilas", "usage-aware"])
@with_tiny(SHORTCUTS)
def test_schedules_of_strategies_with_caches_are_equal(queue, strategy, seed, table, compare):
    assert compare(table(HEAD, *random_jobs(random.Random(seed))), CLUSTER, strategy, queue=queue) <= 1


@pytest.mark.search(3)
@with_tiny(SHORTCUTS)
def test_renewed_reservations_equal_single_ones(seed, table, monkeypatch):
    rng, reservations = random.Random(seed), []

    def queue(turn):
        for job in turn.running + turn.waiting:
            if (turn.now // 10**9 + int(job.name)) % 97 == 0:
                job.estimate //= 2
        turn.renew_reservations()
        for job in turn.waiting:
            turn.reserve(job)
            reservations.append(job.reserved)
            turn.start(job)

    def renew_each(turn):
        for job in turn.waiting:
            if job.reserved is not None:
                turn.reserve(job, at=job.reserved)

    rows = [f"{job},{job * 30},{rng.randint(20, 200)},200,1,{rng.randint(1, 6)},{job % 2},0,0,u" for job in range(50)]
    run_workload(table(HEAD, *rows), "1x8cpu/8GiB/gpu=2", queue=queue)
    renewed, reservations = reservations, []
    monkeypatch.setattr(CountingTurn, "renew_reservations", renew_each)
    run_workload(table(HEAD, *rows), "1x8cpu/8GiB/gpu=2", queue=queue)
    assert reservations == renewed


@pytest.mark.parametrize("service", ["", "web"])
def test_tasks_without_a_job_are_not_planned_again(service, table, compare):
    rows = [f"{task},{50 + task % 7 * 9},{4.1 + task % 15 / 10:.1f},{service and task % 15}" for task in range(30)]
    assert compare(table("arrival,lifetime,cpus,service", *rows), CLUSTER) < 0.4


@pytest.mark.slow
@pytest.mark.search(2)
@pytest.mark.parametrize("strategy", ["spread", "random", Counting])
@pytest.mark.parametrize("service", ["", "web"])
def test_a_backlog_of_many_sizes_places_as_plain_rounds_do(strategy, service, seed, table, compare, monkeypatch):
    monkeypatch.setattr(backlog, "MAX_LOOPED_ENTRIES", 2)
    rng, rows = random.Random(seed), []
    for task in range(40):
        cpus, memory = rng.choice([1, 2, 5, 8]), rng.choice([1, 9, 20, 32])
        rows.append(f"{task // 3},{rng.randint(20, 200)},{cpus},{memory}GiB,{service and f'web{cpus}-{memory}'}")
    workload = f"{table('arrival,lifetime,cpus,memory,service', *rows)} | failures:mtbf=5m,mttr=1m,span=10m"
    assert compare(workload, CLUSTER, strategy, skip_estimates=True) <= 1


def find_oldest_first_ends(tasks, cpus):
    """Return the end of each (arrival, lifetime, CPUs) on one node, if the oldest task that fits starts first."""
    ends, now = {}, 0
    while len(ends) < len(tasks):
        free = cpus - sum(tasks[task][2] for task, end in ends.items() if end > now)
        for task, (arrival, lifetime, size) in enumerate(tasks):
            if task not in ends and arrival <= now and size <= free:
                ends[task], free = now + lifetime, free - size
        now = min(at for at in (*ends.values(), *(task[0] for task in tasks)) if at > now)
    return ends.values()


@pytest.mark.search(1)
@pytest.mark.parametrize("strategy", ["spread", "random", Counting])
@pytest.mark.parametrize("least_backlog", [1, 10**9])
@with_tiny(SHORTCUTS)
def test_the_oldest_task_that_fits_goes_first(least_backlog, strategy, seed, table, monkeypatch):
    monkeypatch.setattr(scheduling_round, "MIN_BACKLOG", least_backlog)
    rng = random.Random(seed)
    tasks = [(task, round(rng.uniform(5, 60), 6), rng.choice([1, 2, 5])) for task in range(25)]
    workload = table("arrival,lifetime,cpus", *(",".join(map(str, task)) for task in tasks))
    metrics = run_workload(workload, "1x7cpu/1GiB", strategy, skip_estimates=True).metrics
    completion = (sum(find_oldest_first_ends(tasks, 7)) - sum(range(25))) / 25
    assert metrics["completion_seconds_mean"] == pytest.approx(completion)


def test_a_strategy_gets_only_as_many_groups_as_have_room(table, planned):
    """Each of the two sizes has at most two arrivals with room, and one group for the rest of its backlog."""
    rows = [f"{task},100,{1 + task % 2}" for task in range(40)]
    run_workload(table("arrival,lifetime,cpus", *rows), "1x2cpu/1GiB", Counting, skip_estimates=True)
    assert len(planned) <= 2 * len(rows) * 5


#: Hooks that leave only the first node.
REFUSING_PLUGINS = {
    "filter": "def swarmlab_filter(group, nodes): return Refusals(np.arange(len(nodes)) > 0, 'closed')",
    "limit": "def swarmlab_limit(nodes): return Limit(np.sign(range(len(nodes))), np.array([99, 0]), 'closed')",
    "term": "def swarmlab_affinity(): return parse_term('node.hostname==w0')",
}


@pytest.mark.parametrize("hook", REFUSING_PLUGINS)
@pytest.mark.parametrize("is_stateless", [True, False])
@pytest.mark.parametrize("least_backlog", [1, 10**9])
def test_room_that_a_plugin_refuses_adds_no_groups(
    least_backlog, is_stateless, hook, table, planned, tmp_path, monkeypatch
):
    """The oldest task that fits still goes first."""
    monkeypatch.setattr(scheduling_round, "MIN_BACKLOG", least_backlog)
    head = (
        "import numpy as np",
        "from swarmlab.plugin import Limit, Refusals, hookimpl, parse_term",
        f"{is_stateless = }",
    )
    (plugin := tmp_path / "one_node.py").write_text("\n".join([*head, "@hookimpl", REFUSING_PLUGINS[hook]]))
    tasks = [(task, 50 + task * 1.37, (2, 5)[task % 3 == 0]) for task in range(24)]
    workload = table("arrival,lifetime,cpus", *(",".join(map(str, task)) for task in tasks))
    cluster = table("name,cpus,memory", *(f"w{node},7,1GiB" for node in range(20)), name="nodes.csv")
    metrics = run_workload(workload, str(cluster), plugins=[str(plugin)], skip_estimates=True).metrics
    completion = (sum(find_oldest_first_ends(tasks, 7)) - sum(range(24))) / 24
    assert metrics["completion_seconds_mean"] == pytest.approx(completion)
    assert len(planned) <= 8 * len(tasks)  # A round for each arrival and each end, with a few groups of each size.


def test_a_size_must_fit_on_one_ready_node():
    nodes = SimpleNamespace(cpu_free=np.array([4, 1, 9]), memory_free=np.array([1, 4, 9]), ready=np.arange(3) < 2)
    cpus, memory = np.array([(4, 1), (1, 4), (2, 2), (5, 0), (-1, -1)]).T
    assert find_small_enough(cpus, memory, nodes).tolist() == [True, True, False, False, True]


def scattered(table, count=1):
    """Return 20 equal jobs. While they wait, the free CPUs suffice in sum and on no node."""
    return table(HEAD, *(f"{job},{job},{100 + job * 37 % 60},600,{count},5,0,1,0,u" for job in range(20)))


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize(("queue", "most"), [("", 40), ("easy", 20)])
def test_a_job_is_planned_at_its_start_and_for_its_reason(queue, most, count, table, planned):
    run_workload(scattered(table, count), CLUSTER, queue=queue)
    assert 20 <= len(planned) <= most


def test_jobs_that_would_delay_a_reservation_are_not_planned(table, planned):
    """Only the node of the short job has room for them, and the wide job waits for all of it."""
    running = [f"{job},0,900,900,1,6,0,0,0,u" for job in "abc"]
    later = [f"{job},{2 + job},10,2000,1,3,0,0,0,u" for job in range(10)]
    workload = table(HEAD, *running, "short,0,100,100,1,4,0,0,0,u", "wide,1,10,10,1,8,0,0,0,u", *later)
    jobs = run_workload(workload, CLUSTER, queue="easy").jobs
    assert [job.start_seconds for job in jobs[4:6]] == [100, 110]
    assert len(planned) == len(jobs)


@pytest.mark.parametrize("queue", ["", "easy"])
def test_a_strategy_with_state_gets_each_call(queue, table, compare):
    assert compare(scattered(table), CLUSTER, Counting, queue=queue) == 1


FILTER = """
import numpy as np
from swarmlab.plugin import Refusals, hookimpl
is_stateless = {}
@hookimpl
def swarmlab_filter(nodes, view):
    return Refusals(np.arange(len(nodes)) == {} % 4, "closed")
"""


@pytest.mark.parametrize(("is_stateless", "node"), [(True, "view.now // 10**9"), (False, "view.rng.randrange(4)")])
@pytest.mark.long
def test_filters_that_depend_on_time_or_chance(is_stateless, node, table, compare):
    plugin = table(FILTER.format(is_stateless, node), name="closed.py")
    assert compare(scattered(table), CLUSTER, plugins=[plugin], queue="easy") < 1


RANDOM_HOOKS = """
from swarmlab.plugin import hookimpl
@hookimpl
def swarmlab_filter(cluster):
    return cluster.rng.random() < 0.8
@hookimpl
def swarmlab_score(node, cluster):
    return cluster.rng.random()
"""


@pytest.mark.search(1)
@pytest.mark.parametrize("strategy", ["spread", "random", RandomScores])
@pytest.mark.parametrize(("kind", "queue"), [("job", ""), ("job", "easy"), ("name", ""), ("service", "")])
def test_random_hooks_draw_the_same_without_shortcuts(kind, queue, strategy, seed, table, compare):
    head, rows = HEAD, random_jobs(rng := random.Random(seed))
    if kind != "job":
        head = f"{kind},arrival,lifetime,cpus"
        sizes, count = rng.choice((([2 + at / 2 for at in range(9)], 24), ([0.5, 1, 4], 48)))
        rows = [f"s{at % len(sizes)},{at // 3},{rng.randint(20, 90)},{sizes[at % len(sizes)]}" for at in range(count)]
    plugin = table(RANDOM_HOOKS, name="chance.py")
    assert compare(table(head, *rows), CLUSTER, strategy, plugins=[plugin], queue=queue) <= 1


@pytest.mark.search(3)
def test_random_hooks_draw_the_same_if_a_backlog_is_split(seed, table, compare, monkeypatch):
    """With few kinds of small tasks, a round splits the backlog by arrival, which calls the filter."""
    rng = random.Random(seed)
    monkeypatch.setattr(arrival_order, "_MAX_UNFILTERED_TASKS", rng.choice((0, 3)))
    rows = [f"s{at % 3},{at // 3},{rng.randint(20, 90)},{(0.5, 1, 4)[at % 3]}" for at in range(48)]
    plugins = [table(RANDOM_HOOKS, name="chance.py")]
    assert compare(table("name,arrival,lifetime,cpus", *rows), CLUSTER, plugins=plugins, skip_estimates=True) <= 1


def test_a_queue_and_a_strategy_from_files(table, planned):
    strategy = table(
        "from swarmlab.plugin import Strategy",
        "class Own(Strategy):",
        "    name, is_stateless = 'own', True",
        "    def place(self, groups, view): return super().place(groups[::-1], view)",
        name="own.py",
    )
    queue = table(
        "from swarmlab.plugin import hookimpl",
        "@hookimpl",
        "def swarmlab_schedule(turn): [turn.start(job) for job in turn.waiting]",
        name="each.py",
    )
    run_workload(scattered(table), CLUSTER, strategy, queue=queue)
    assert len(planned) == 20


@pytest.mark.parametrize("gpus", [0, 0.25])
def test_a_job_that_stops_and_starts_in_one_turn_has_different_nodes(gpus, table, monkeypatch):
    def restart(turn):
        for job in turn.running:
            turn.preempt(job)
        for job in turn.waiting:
            turn.start(job)

    plans, plan_groups = [], Host.plan_groups
    monkeypatch.setattr(Host, "plan_groups", lambda *given: plans.append(plan_groups(*given)) or plans[-1])
    workload = table(HEAD, f"a,0,100,100,2,1,{gpus},1,0,u", "b,10,10,10,1,1,0,0,0,u")
    run_workload(workload, "2x8cpu/32GiB/gpu_0=1000", "binpack", queue=restart)
    assert [parts[0].plan.placements[0].counts.tolist() for parts in plans] == [[1, 1], [1], [1, 1]]


@pytest.mark.parametrize(("rule", "started"), [("False", "ac"), ("task.age_seconds > 3", "abc")])
def test_a_job_that_a_filter_always_rejects_does_not_block_the_queue(rule, started, table):
    lines = "from swarmlab.plugin import hookimpl", "@hookimpl"
    plugin = table(*lines, f"def swarmlab_filter(task): return task.cpus < 2 or {rule}", name="small.py")
    workload = table("job,arrival,lifetime,cpus", "a,0,50,1", "b,1,50,2", "c,2,50,1")
    jobs = run_workload(workload, CLUSTER, plugins=[plugin], queue="fcfs").jobs
    assert [job.job for job in jobs if job.start_seconds is not None] == [*started]


def test_admission_sees_the_requested_time_of_each_job(table):
    lines = "from swarmlab.plugin import hookimpl", "@hookimpl"
    plugin = table(*lines, "def swarmlab_filter(task): return task.labels['swarmlab.runtime'] == '9s'", name="short.py")
    workload = table("job,arrival,lifetime,requested,cpus", "a,0,5,9,1", "b,1,5,50,1", "c,2,5,9,1")
    result = run_workload(workload, CLUSTER, plugins=[plugin], queue="fcfs", skip_estimates=True)
    assert result.rejected_jobs == ("b",)


@pytest.mark.parametrize(
    ("rule", "started"),
    [("False", "ac"), ("node.count('db') > node.count('web')", "abc"), ("not node.count('db')", "abc")],
)
def test_beside_services_only_a_job_that_is_always_rejected_is_left_out(rule, started, table):
    lines = "from swarmlab.plugin import hookimpl", "@hookimpl"
    plugin = table(*lines, f"def swarmlab_filter(task, node): return task.cpus < 2 or {rule}", name="small.py")
    services = ",db,0,500,1", ",web,0,500,1"
    workload = table("job,service,arrival,lifetime,cpus", *services, "a,,0,50,1", "b,,1,50,2", "c,,2,50,1")
    jobs = run_workload(workload, "2x8cpu/32GiB", plugins=[plugin], queue="fcfs").jobs
    assert [job.job for job in jobs if job.start_seconds is not None] == [*started]


class ReadsScores(Strategy):
    name = "reads-scores"

    def place(self, groups, view):
        for group in groups:
            view.scores(group)
        return super().place(groups, view)


def test_a_score_can_rely_on_its_filter_for_a_job_that_fits_in_part(table):
    plugin = table(
        "from swarmlab.plugin import hookimpl",
        "@hookimpl\ndef swarmlab_filter(node): return 'price' in node.labels",
        "@hookimpl\ndef swarmlab_score(node): return float(node.labels['price'])",
        name="priced.py",
    )
    workload = table("job,arrival,lifetime,count,cpus", "a,0,50,2,2", "b,1,50,2,2")
    result = run_workload(workload, "2x2cpu/8GiB@price=1+1x2cpu/8GiB", ReadsScores, plugins=[plugin])
    assert result.metrics["placed"] == 4
