"""Without --timeout, --wait goes on while there is progress. Each poll advances the virtual time by two seconds."""

import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from swarmlab import api
from swarmlab.cli.connection import convergence, milestones
from swarmlab.scheduling.facts.service_health import newest_first

UPDATE = "service update --wait --image v2 web"


@pytest.fixture
def cluster(swarm, monkeypatch):
    cluster = swarm(workers=2)

    def tick():
        cluster.pass_time("2s")
        return cluster.cluster.elapsed

    monkeypatch.setattr(milestones, "monotonic_ns", tick)
    monkeypatch.setattr(convergence, "_PERIOD", 0)
    monkeypatch.setattr(convergence, "_age", lambda instant: cluster.cluster.events.now - instant)
    return cluster


def measure(cluster, line):
    """Return the exit code of the command, and its seconds."""
    begun = cluster.cluster.elapsed
    result = cluster.run(line)
    return result.code, (cluster.cluster.elapsed - begun) / api.SECOND - 10


@pytest.mark.parametrize(
    ("flags", "times", "line"),
    [
        ("--replicas 2 --update-delay 45s", {}, UPDATE),
        ("--mode global --update-monitor 45s", {}, UPDATE),
        ("", {"prepare": "45s"}, UPDATE),
        ("", {"start": "45s"}, UPDATE),
        ("--stop-grace-period 45s", {"stop": "45s"}, UPDATE),
        ("--stop-grace-period 45s", {"stop": "45s"}, "service rm --wait web"),
        ("--replicas 2 --update-order start-first", {"start": "45s"}, "node drain --wait w1"),
        ("--replicas 2", {"prepare": "45s"}, "node drain --wait w1"),
        ("--mode replicated-job", {"run": "45s"}, UPDATE),
    ],
)
def test_a_slow_change_succeeds(cluster, flags, times, line):
    cluster.type(f"service create --name web {flags} v1")
    for image in ("v1", "v2"):
        cluster.model("web", image, **times)
    code, seconds = measure(cluster, line)
    assert (code, seconds >= 45) == (0, True)


def test_a_rollback_has_its_own_delays(cluster):
    cluster.type("service create --name web --replicas 3 --rollback-delay 45s v1", UPDATE)
    assert measure(cluster, "service rollback --wait web")[0] == 0


@pytest.mark.parametrize(
    ("line", "limit"),
    [
        ("service update --wait --reserve-cpu 9 --update-monitor 5m web", 30),
        ("service update --wait --reserve-cpu 3 --update-monitor 5m web", 30),
        ("service create --wait --name loop fails", 30),
        ("service create --wait --name loop --mode replicated-job --restart-delay 0s fails", 30),
        ("service create --wait --name loop --restart-delay 20s fails", 50),
        ("service create --wait --name loop --label swarmlab.update.timeout=20s hangs", 50),
        (f"{UPDATE} --update-delay 10s --timeout 30s", 28),
    ],
)
def test_a_stuck_service_and_an_explicit_timeout_end_the_wait(cluster, line, limit):
    cluster.model("loop", "fails", start="1s", run="1ms", exit_code=1)
    cluster.model("loop", "hangs", prepare="1h")
    cluster.type(
        "service create --name web --replicas 4 v1", "service create --name unrelated --mode replicated-job v1"
    )
    code, seconds = measure(cluster, line)
    assert code == 3
    assert limit <= seconds <= limit + 25


def test_a_paused_node_does_not_shorten_the_monitor_time(cluster):
    cluster.type(
        "service create --name web --mode global --update-monitor 1m v1", "node update --availability pause w1"
    )
    result = cluster.run(f"{UPDATE} --quiet")
    assert (result.code, "the old version stays on 1 paused node" in result.err) == (0, True)


@pytest.mark.parametrize("mode", ["replicated", "global"])
@pytest.mark.parametrize("action", ["pause", "rollback", "continue", "pause --update-max-failure-ratio 1"])
def test_a_server_that_exits_with_0_fails_the_wait(cluster, mode, action):
    cluster.model("web", "v2", run="1s")
    cluster.type(
        f"service create --name web --mode {mode} --restart-condition none --update-failure-action {action} v1"
    )
    result = cluster.run(UPDATE)
    assert (result.code, "ended with exit code 0" in result.err) == (1, True)
    assert cluster.run(UPDATE).code == 1, "as when CI retries its job"
    cluster.model("web", "v3", run="1s", exit_code=1)
    assert "exit code 0" not in cluster.run("service update --wait --image v3 --update-failure-action pause web").err


def test_an_unchanged_stack_succeeds_after_a_rollback_and_after_a_long_migration(cluster, tmp_path):
    def deploy(tag):
        rules = "{restart_policy: {condition: none}, update_config: {failure_action: rollback}}"
        (tmp_path / "s.yml").write_text(f"services: {{a: {{image: 'box:{tag}', deploy: {rules}}}}}")
        return cluster.run(f"stack deploy --wait --resolve-image never -c {tmp_path}/s.yml s").code

    cluster.model("s_a", "box:exits", run="1s")
    cluster.model("s_a", "box:long", run="15s")
    assert [deploy(tag) for tag in ("serves", "exits", "serves", "long", "long")] == [0, 1, 0, 0, 0]


def test_the_time_without_progress_begins_after_the_second_failure(cluster):
    cluster.model("web", "v1", run="45s", exit_code=1)
    code, seconds = measure(cluster, "service create --wait --name web --mode replicated-job --restart-delay 0s v1")
    assert code == 3
    assert 120 <= seconds <= 135


def test_the_timeout_names_the_failure_of_a_task_that_was_replaced_since_the_poll(cluster):
    cluster.model("web", "v1", prepare="1s", run="1ms", exit_code=7)
    cluster.type("service create --name web --restart-delay 0s v1")
    text = cluster.run("service scale --wait --timeout 1s web=1").err
    assert "the previous task failed" in text
    assert text.count("\n  web.1 (") == 1, "ended tasks are not late"


@pytest.mark.parametrize(
    ("flags", "exit_code", "expected"),
    [
        ("--restart-delay 1h --replicas 3", 0, 0),
        ("--restart-delay 30s --mode global", 0, 0),
        ("--restart-delay 25s", 0, 3),
        ("--restart-delay 5m --publish 80:80", 0, 3),
        ("--restart-delay 1h", 1, 3),
    ],
)
def test_nothing_waits_for_the_next_scheduled_run(cluster, flags, exit_code, expected):
    cluster.model("cron", "v1", run="1ms", exit_code=exit_code)
    code, seconds = measure(cluster, f"service create --wait --name cron {flags} v1")
    assert (code, seconds < 90) == (expected, True)


@pytest.mark.slow
def test_a_periodic_task_is_updated_and_outlives_its_node(cluster):
    cluster.model("web", "v1", run="1ms")
    cluster.model("web", "v2", prepare="20s", run="8s")
    cluster.type("service create --name web --replicas 2 --restart-delay 1h v1")
    code, seconds = measure(cluster, UPDATE)
    assert code == 0
    assert 40 < seconds < 80
    cluster.in_server(lambda: cluster.cluster.kill_worker("w1"))
    cluster.pass_time("1m")
    result = cluster.run("service scale --wait web=2")
    assert (result.code, result.err) == (0, "web: 0 of 2 tasks running, 2 waiting for the next run\n")


@pytest.mark.parametrize("flags", ["--replicas 1", "--mode global --constraint node.hostname==w1"])
def test_a_periodic_task_is_not_awaited_after_more_drains_than_its_history_holds(cluster, flags):
    cluster.model("cron", "v1", run="1ms")
    cluster.type(f"service create --name cron {flags} --restart-delay 24h v1")
    for _ in range(6):
        node = newest_first(list(cluster.cluster.view.all(api.Task)))[0].node_id
        cluster.type(f"node drain {node}")
        cluster.type(f"node update --availability active {node}")
    result = cluster.run("service update --wait --label-add a=b cron")
    assert (result.code, result.err) == (0, "cron: 0 of 1 tasks running, 1 waiting for the next run\n")
    assert len(list(cluster.cluster.view.all(api.Task))) == 5


def write_stack(tmp_path, **services):
    """Return the command that deploys {name: its section `deploy`}."""
    services = {name: {"image": "box:1", "deploy": deploy} for name, deploy in sorted(services.items())}
    (tmp_path / "s.yml").write_text(json.dumps({"services": services}))
    return f"stack deploy --wait --resolve-image never -c {tmp_path}/s.yml s"


@pytest.mark.parametrize(("stuck", "busy"), ["ab", "ba"])
@pytest.mark.parametrize(
    ("cpus", "deploy", "times", "busy_seconds"),
    [
        ("9", {"mode": "replicated-job"}, {"run": "50s"}, 50),
        ("1", {"mode": "replicated-job"}, {"run": "50s"}, 50),
        ("9", {}, {"prepare": "50s"}, 50),
        ("9", {"restart_policy": {"delay": "5m"}}, {"run": "1ms"}, 0),
        ("9", {"restart_policy": {"delay": "30s"}}, {"run": "5s"}, 0),
    ],
)
@pytest.mark.slow
def test_a_stuck_service_is_reported_after_a_busy_one(
    cluster, tmp_path, stuck, busy, cpus, deploy, times, busy_seconds
):
    cluster.model(f"s_{busy}", "box:1", **times)
    cluster.model(f"s_{stuck}", "box:1", run="1ms", exit_code=1)
    line = write_stack(tmp_path, **{busy: deploy, stuck: {"resources": {"reservations": {"cpus": cpus}}}})
    begun = cluster.cluster.elapsed
    result = cluster.run(line)
    assert (result.code, f"without progress: s_{stuck}: 0 of 1" in result.err) == (3, True)
    assert 30 <= (cluster.cluster.elapsed - begun) / api.SECOND - 10 - busy_seconds <= 45


def crash_until(cluster, monkeypatch, **seconds):
    """Let the new tasks of each service crash for so many seconds from now."""
    begun, tick = cluster.cluster.elapsed, milestones.monotonic_ns

    def tick_and_repair():
        for name, span in seconds.items():
            if cluster.cluster.elapsed - begun >= span * api.SECOND:
                cluster.model(name, "box:1")
        return tick()

    for name in seconds:
        cluster.model(name, "box:1", run="1ms", exit_code=1)
    monkeypatch.setattr(milestones, "monotonic_ns", tick_and_repair)


@pytest.mark.parametrize(("job", "backend", "frontend"), ["abc", "cba"])
def test_services_may_crash_until_a_migration_has_ended(cluster, tmp_path, monkeypatch, job, backend, frontend):
    cluster.model(f"s_{job}", "box:1", run="45s")
    crash_until(cluster, monkeypatch, **{f"s_{backend}": 50, f"s_{frontend}": 70})
    line = write_stack(tmp_path, **{job: {"mode": "replicated-job"}, backend: {}, frontend: {}})
    code, seconds = measure(cluster, line)
    assert (code, seconds > 70) == (0, True)


def test_a_failed_migration_ends_the_wait_for_its_application(cluster, tmp_path):
    for name in ("s_app", "s_job"):
        cluster.model(name, "box:1", run="1ms", exit_code=1)
    job = {"mode": "replicated-job", "restart_policy": {"condition": "none"}}
    result = cluster.run(write_stack(tmp_path, app={}, job=job))
    assert (result.code, "s_job: 0 of 1 tasks complete" in result.err) == (1, True)


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_drained_service_may_crash_until_its_database_is_up(cluster, monkeypatch, order):
    cluster.type(f"service create --name app --replicas 2 --update-order {order} box:1")
    cluster.type("service create --name db --replicas 2 box:1")
    cluster.model("db", "box:1", start="50s")
    crash_until(cluster, monkeypatch, app=50)
    assert cluster.run("node drain --wait w1").code == 0


@pytest.mark.slow
def test_a_service_may_crash_until_its_database_is_up(cluster, tmp_path):
    cluster.model("s_app", "box:1", run="1ms", exit_code=1)
    cluster.model("s_db", "box:1", prepare="80s")
    code, seconds = measure(cluster, write_stack(tmp_path, app={}, db={}))
    assert (code, 110 <= seconds <= 120) == (3, True)


@pytest.mark.parametrize(("flags", "last", "expected"), [("--timeout 30s", "55s", 0), ("", "1h", 3)])
@pytest.mark.slow
def test_only_an_explicit_timeout_begins_again_for_each_service(cluster, tmp_path, flags, last, expected):
    for name, duration in zip("abc", ("20s", "40s", last), strict=True):
        cluster.model(f"s_{name}", "box:1", prepare=duration)
    line = write_stack(tmp_path, a={}, b={}, c={"labels": {"swarmlab.update.timeout": "30s"}})
    code, seconds = measure(cluster, f"{line} {flags}")
    assert (code, 55 <= seconds <= 80) == (expected, True)


def test_a_slow_stop_hides_no_stuck_task_of_a_drain(cluster):
    for name, grace in (("slow", "5m"), ("stuck", "1s")):
        flags = f"--stop-grace-period {grace} --label swarmlab.update.timeout=1s"
        cluster.type(f"service create --name {name} --replicas 2 {flags} v1")
    cluster.model("slow", "v1", stop="50s")
    cluster.model("stuck", "v1", prepare="1h")
    code, seconds = measure(cluster, "node drain --wait w1")
    assert (code, 80 <= seconds <= 95) == (3, True)


def test_a_global_job_names_the_rules_of_its_excluded_nodes(cluster):
    cluster.model("patch", "v1", run="1s")
    cluster.type("service create --name db v1")
    result = cluster.run("service create --wait --name patch --mode global-job --affinity service!=db v1")
    assert result.code == 0
    assert result.err.splitlines()[-1] == "patch: 1 of 1 tasks complete; 1 node excluded (must be apart from db)"


@pytest.mark.slow
@pytest.mark.parametrize(("memory", "rules", "expected"), [("1G", [], 0), ("9G", [], 3), ("1G", ["node.id==x"], 3)])
def test_a_job_may_wait_for_the_capacity_of_another(cluster, tmp_path, memory, rules, expected):
    for name in "ab":
        cluster.model(f"s_{name}", "box:1", run="50s")
    job = {"mode": "replicated-job", "replicas": 2, "resources": {"reservations": {"cpus": "3"}}}
    other = {"resources": {"reservations": {"cpus": "3", "memory": memory}}, "placement": {"constraints": rules}}
    code, seconds = measure(cluster, write_stack(tmp_path, a=job, b=job | other))
    assert (code, 80 <= seconds <= 110) == (expected, True)


@pytest.mark.slow
@pytest.mark.parametrize(("job_node", "expected"), [("w1", 0), ("w2", 3)])
def test_a_global_task_may_wait_for_a_job_on_its_node(cluster, tmp_path, job_node, expected):
    cluster.model("s_a", "box:1", run="70s")
    cluster.model("s_b", "box:1", run="1s")
    if job_node == "w2":
        cluster.type("service create --name full --reserve-cpu 4 --constraint node.hostname==w1 v1")
    size = {"resources": {"reservations": {"cpus": "3" if job_node == "w1" else "1"}}}
    job = size | {"mode": "global-job", "placement": {"constraints": [f"node.hostname=={job_node}"]}}
    code, seconds = measure(cluster, write_stack(tmp_path, a=job, b=size | {"mode": "global-job"}))
    assert (code, 70 <= seconds <= 110) == (expected, True)


@pytest.mark.slow
def test_a_task_may_wait_for_the_slow_stop_of_another_service(cluster):
    cluster.model("a", "v1", stop="50s")
    cluster.type("service create --name a --replicas 2 --reserve-cpu 3 --stop-grace-period 1m v1")
    cluster.type("service create --name b --replicas 0 --reserve-cpu 3 v1")
    code, seconds = measure(cluster, "service scale --wait a=0 b=2")
    assert (code, seconds >= 50) == (0, True)


def test_a_drain_ignores_a_service_that_was_stuck_before(cluster):
    cluster.type("service create --name huge --reserve-cpu 9 v1", "service create --name web --replicas 2 v1")
    assert cluster.run("node update --wait --availability drain w1").code == 0


def test_the_stopped_task_of_a_drained_node_is_no_failure(cluster, tmp_path):
    line = write_stack(tmp_path, web={"mode": "global"})
    cluster.type(line, "node drain w1")
    assert cluster.run(line).code == 0


@pytest.mark.parametrize(("services", "period"), [("a", 0.1), ("abcd", 0.4), ("abcdefghijk", 1.0)])
def test_a_larger_stack_is_polled_less_often(cluster, tmp_path, monkeypatch, services, period):
    cluster.model("s_a", "box:1", prepare="3s")
    sleep = AsyncMock()
    monkeypatch.setattr(convergence, "_PERIOD", 0.1)
    monkeypatch.setattr(convergence, "asyncio", SimpleNamespace(sleep=sleep))
    cluster.type(write_stack(tmp_path, **{name: {} for name in services}))
    assert sleep.await_args_list[0].args == (period,)


def test_the_later_runs_of_a_periodic_task_are_no_progress_but_may_start_slowly(cluster):
    cluster.model("cron", "v1", prepare="2s", start="2s", run="3s")
    cluster.type("service create --name cron --restart-delay 10s v1")
    polls = []
    for _ in range(20):
        cluster.pass_time("1s")
        polls.append(milestones.list_milestones(list(cluster.cluster.view.all(api.Task))))
    assert len(set().union(*polls)) == 1
    assert {duration for poll in polls for duration in poll.values()} == {0, 10 * api.MINUTE}
