"""The hook `swarmlab_start_delay` and the plugin `images`. All times are calculated by hand."""

import pytest
from docs.manual import ROOT
from support.command_line import run_command

from swarmlab import api
from swarmlab.api import InvalidSpec, PluginError
from swarmlab.control_plane.manager.controlapi import create_service, scale_service
from swarmlab.control_plane.virtual.virtual_cluster import found_virtual_cluster
from swarmlab.laboratory.python_run import run_workload
from swarmlab.plugin import hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.sim.scenarios.scenario_runner import run_scenario
from swarmlab.testing import a_node, a_service

JOBS = "job,arrival,lifetime,cpus,count"
IMAGE = api.TaskSpec(container=api.ContainerSpec(image="app"))
TWO_MACHINES = ("name,cpus,memory", "a,1,1GiB", "b,1,1GiB")


def delaying(seconds):
    """Return a hook with this delay, or with that of each node, and the list of its calls."""
    calls = []

    @hookimpl
    def swarmlab_start_delay(start):
        calls.append(start)
        return seconds[start.node.name] if isinstance(seconds, dict) else seconds

    return swarmlab_start_delay, calls


def run(workload, cluster, *plugins, **more):
    return run_workload(workload, cluster, plugins=list(plugins), skip_estimates=True, **more)


def list_times(result):
    return [(job.start_seconds, job.end_seconds) for job in result.jobs]


@pytest.fixture
def with_events(table, tmp_path):
    def write(tasks, machines, *events):
        table(*tasks)
        table(*machines, name="machines.csv")
        table("at,machine,event", *events, name="events.csv")
        return tmp_path

    return write


@pytest.mark.parametrize("transform", ["", " | jobs:per=task", " | services"])
def test_a_task_holds_its_room_and_waits_but_uses_nothing(transform, table):
    result = run(table("arrival,lifetime,cpus", "0,10,1", "0,10,1") + transform, "1x1cpu/1GiB", delaying(300)[0])
    assert result.metrics["pending_seconds_p99"] == pytest.approx(610, abs=4)
    if transform != " | services":  # Replicas have no completion.
        assert (result.metrics["makespan_seconds"], result.metrics["completion_seconds_mean"]) == (620, 465)
        assert result.metrics["use_cpu"] == pytest.approx(20 / 620)


def test_a_task_that_is_still_prepared_at_the_horizon_has_waited_until_then(table):
    result = run(table("arrival,lifetime,cpus", "0,10,1"), "1x1cpu/1GiB", delaying(300)[0], horizon="100s")
    assert result.metrics["pending_seconds_p50"] == 100


@pytest.mark.parametrize("queue", ["", "fcfs", "srtf"])
def test_a_job_begins_with_its_last_task_and_the_delays_of_plugins_are_added(queue, table):
    other = table(
        "from swarmlab.plugin import hookimpl", "@hookimpl", "def swarmlab_start_delay(): return 2", name="p.py"
    )
    hook, _ = delaying({"node-1": 5, "node-2": 40})
    result = run(table(JOBS, "gang,1,100,1,2"), "2x1cpu/1GiB", hook, other, queue=queue)
    assert (list_times(result), result.metrics["wait_seconds_mean"]) == ([(43, 143)], 42)


def test_the_fast_path_of_a_queue_does_not_skip_the_delay(table):
    result = run(table(JOBS, "one,0,10,1,1", "two,0,10,1,1"), "1x1cpu/1GiB", delaying(5)[0], queue="fcfs")
    assert list_times(result) == [(5, 15), (20, 30)]


def test_the_hook_gets_each_start_once(table):
    hook, calls = delaying(7)
    run(
        table("arrival,service,image,cpus,labels", f"3,web,nginx:1@sha256:{64 * 'a'},1,tier=x"),
        "1x1cpu/1GiB@disk=ssd",
        hook,
    )
    [start] = calls
    assert (start.service, start.image, start.labels["tier"], start.seconds) == ("web", "nginx:1", "x", 3)
    assert (start.node.name, start.node.labels["node.labels.disk"]) == ("node-1", "ssd")


@pytest.mark.parametrize("delay", [0, None])
def test_no_delay_changes_nothing(delay):
    workload = "poisson:tasks=30,lifetime=exponential:5m,rate=6/m | services | failures:mtbf=10m,mttr=1m"
    hook, calls = delaying(delay)
    plain, hooked = (run(workload, "3x8cpu/32GiB", *plugins, strategy="rebalance") for plugins in ([], [hook]))
    assert hooked.log_sha256 == plain.log_sha256
    assert {start.image for start in calls} == {""}


@pytest.mark.parametrize(
    ("back", "wanted"),
    [
        (500, (35 + 60, 105)),  # The failure is noticed at 35 s, and b pulls anew.
        (25, (25.1 + 60, 95.1)),  # Nobody notices it. The first report of a begins the pull again.
    ],
)
def test_a_node_fails_during_a_pull(back, wanted, with_events):
    workload = with_events((JOBS, "one,0,10,1,1"), TWO_MACHINES, "20,a,stop", f"{back},a,start")
    result = run(workload, "", delaying(60)[0], strategy=lambda node: node.hostname == "a")
    assert list_times(result) == [pytest.approx(wanted)]


@pytest.mark.parametrize("tasks", [("arrival,service,cpus", "0,web,1"), (JOBS, "one,0,10,1,1")])
@pytest.mark.parametrize("back", [["5000,a,start"], []])
def test_a_task_that_is_lost_during_its_delay_has_waited_until_that_is_noticed(tasks, back, with_events):
    """It has waited for 35 s, and its replacement for 60 s."""
    workload = with_events(tasks, TWO_MACHINES, "20,a,stop", *back)
    metrics = run(workload, "", delaying(60)[0], strategy=lambda node: node.hostname == "a", horizon="2h").metrics
    assert (metrics["pending_seconds_p50"], metrics["pending_seconds_p99"]) == (35, 60)


def test_the_run_lasts_until_a_lost_start_is_replaced(with_events):
    workload = with_events(("arrival,service,cpus", "0,web,1"), TWO_MACHINES, "50,a,stop")
    result = run(workload, "", delaying(52)[0], strategy=lambda node: node.hostname == "a")
    assert result.ends["averages"] == (65 + 52 + 5) * 10**9


def test_a_job_is_not_cancelled_during_its_delay(table):
    jobs = table("job,arrival,lifetime,cpus,cancel_after", "one,0,10,1,20", "two,0,10,1,20", ",0,10,0.5,")
    result = run(jobs, "1x1.5cpu/1GiB", delaying(60)[0], queue="fcfs")
    assert [(job.end_seconds, job.cancelled_seconds) for job in result.jobs] == [(70, None), (None, 20)]


def test_a_gang_makes_no_progress_while_one_of_its_machines_is_dead(with_events):
    """It begins at 30 s, although a has failed at 25 s. From 100 s on, it needs 30 s and then its whole run time."""
    workload = with_events((JOBS, "gang,0,50,1,2"), TWO_MACHINES, "25,a,stop", "100,a,start")
    assert run(workload, "", delaying({"a": 0, "b": 30})[0]).jobs[0].end_seconds == 180


def test_the_run_lasts_until_a_replacement_has_started(with_events):
    workload = with_events(("arrival,service,cpus", "0,web,1"), TWO_MACHINES, "100,a,stop", "130,a,start")
    hook, calls = delaying({"a": 0, "b": 200})
    result = run(workload, "", hook, strategy=lambda node: node.hostname == "a")
    assert [(start.node.name, start.seconds) for start in calls] == [("a", 0), ("b", 115)]
    assert result.ends["averages"] == (115 + 200 + 5) * 10**9


def test_a_move_takes_its_own_time_and_the_delay(with_events):
    machines = ("name,cpus,memory", "a,4,1GiB", "b,4,1GiB")
    workload = with_events(("arrival,service,cpus,count", "0,web,1,2"), machines, "100,b,start")

    def moves_by(seconds):
        hook, calls = delaying({"a": 0, "b": 40})
        result = run(workload, "", hook, strategy="rebalance", move_time="20s", horizon=f"{seconds}s")
        assert result.metrics["pending_seconds_p99"] == 0  # The old replica serves meanwhile.
        return result.metrics["moves"], calls[-1].seconds

    moves, begun = moves_by(1000)
    assert (moves, moves_by(begun + 59)[0], moves_by(begun + 61)[0]) == (1, 0, 1)


def test_a_move_is_no_start_that_extends_the_averages(with_events):
    """The run goes on after 105 s, since the large task still waits. No machine will ever have room for it."""
    tasks = ("arrival,service,cpus,count", "0,web,1,2", "0,pinned,1,1", "1,large,4,1")
    workload = with_events(tasks, ("name,cpus,memory", "a,4,1GiB", "b,1,1GiB"), "100,b,start")
    hook, calls = delaying({"a": 0, "b": 20})
    assert run(workload, "", hook, strategy="rebalance").ends["averages"] == 105 * 10**9
    assert calls[-1].node.name == "b"


def test_a_scale_down_does_not_wait_for_the_delay():
    cluster = found_virtual_cluster(0, Host.load("spread"), [a_node("n1")], lambda *_: None)
    cluster.find_start_delay = lambda *_: api.HOUR
    changes, service = create_service(cluster.view, a_service("web", spec=IMAGE).spec, cluster.ids, cluster.events.now)
    cluster.commit(changes)
    cluster.events.run_until(api.after(cluster.events.now, api.MINUTE))
    assert [task.status.state for task in cluster.view.tasks()] == [api.TaskState.ASSIGNED]
    cluster.commit(scale_service(cluster.view, cluster.view.service(service.id), 0)[0])
    cluster.events.run_until(api.after(cluster.events.now, api.MINUTE))
    assert all(task.status.state > api.TaskState.RUNNING for task in cluster.view.tasks())


def test_a_sleeping_machine_pulls_after_its_boot(table):
    jobs = table(JOBS, "early,0,10,1,1", "late,1000,10,1,1")
    result = run(jobs, "1x1cpu/1GiB@boot_time=100s", delaying(5)[0], "sleep")
    assert list_times(result) == [(5, 15), (1105, 1115)]


@pytest.mark.parametrize("delay", [-1, True, "5", float("nan"), 86_401])
def test_an_invalid_delay_is_refused(delay, table):
    with pytest.raises(PluginError, match=f"gave {delay!r}, wanted a number of seconds from 0 to 86,400"):
        run(table(JOBS, "one,0,10,1,1"), "1x1cpu/1GiB", delaying(delay)[0])


def test_it_is_refused_where_it_cannot_apply(table, tmp_path):
    scenario = ROOT / "examples/scenarios/rejoin.yml"
    with pytest.raises(InvalidSpec, match="the plugin images cannot delay the tasks of a scenario"):
        run(scenario, "", "images")
    with pytest.raises(InvalidSpec, match="the plugin images delays starts"):
        run_scenario(scenario, plugins=["images"])
    live = run_command(["--executor", "sim", "--plugin", "images"], socket=tmp_path / "s")
    assert "gives start delays of simulated tasks, wanted: with `sim run` or `ab`" in live.err
    hooks = ("@hookimpl", "def swarmlab_schedule(turn): ...", "@hookimpl", "def swarmlab_start_delay(): ...")
    queue = table("from swarmlab.plugin import hookimpl", *hooks, name="queue.py")
    with pytest.raises(PluginError, match="is a queue that gives start delays"):
        run(table(JOBS, "one,0,10,1,1"), "1x1cpu/1GiB", queue=queue)


# The plugin `images`


def test_each_run_begins_with_empty_caches(table):
    jobs = table("job,arrival,lifetime,cpus,image", "one,0,1,1,x", "two,100,1,1,x", "none,200,1,1,")
    for _ in range(2):
        result = run(jobs, "1x1cpu/1GiB", "images")
        assert ([job.wait_seconds for job in result.jobs], result.notes) == ([10, 0, 0], ())


def test_a_workload_without_images_has_a_note(table):
    [note] = run(table(JOBS, "one,0,10,1,1"), "1x1cpu/1GiB", "images").notes
    assert "The plugin images has no effect" in note
