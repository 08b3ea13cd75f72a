"""The rules that keep a move from doing harm, and the careful start, in a cluster of swarmlab."""

import json

import pytest

from swarmlab import api

MOVED, STAYED = {"w1": 2, "w2": 2}, {"w1": 4}
NFS = "type=volume,src=www,dst=/www,volume-opt=type=nfs,volume-opt=device=:/www"
NODE = "{{.Node.ID}}"


def crowded(swarm, service="", *settings, replicas=4):
    """Return a cluster with the service web on its only worker."""
    cluster = swarm("--strategy rebalance", workers=1)
    cluster.type(
        *(f"rebalance set {setting}" for setting in settings),
        f"service create --name web --replicas {replicas} {service} nginx",
    )
    cluster.pass_time("10s")
    return cluster


def join(cluster, duration="2m"):
    cluster.in_server(lambda: cluster.add_worker("w2"))
    cluster.pass_time(duration)
    return cluster


def watch(cluster, seconds):
    """Let w2 join. Yield the tasks of web that run, also those that are stopping, four times a second."""
    cluster.in_server(lambda: cluster.add_worker("w2"))
    for _ in range(4 * seconds):
        cluster.pass_time("250ms")
        yield [
            task
            for task in cluster.view.tasks_of(cluster.service("web").id)
            if task.status.state == api.TaskState.RUNNING
        ]


@pytest.mark.parametrize(
    ("service", "reason"),
    [
        ("--mount type=bind,src=/etc/localtime,dst=/etc/localtime", ""),
        ("--mount type=bind,src=/etc/ssl/certs/ca.pem,dst=/ca.pem,ro", ""),
        ("--mount type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock", ""),
        ("--mount type=tmpfs,dst=/tmp", ""),
        (f"--mount {NFS}", ""),
        ("--mount type=bind,src=/mnt/nas/web,dst=/data --label swarmlab.rebalance.shared=/mnt/nas", ""),
        ("--mount type=bind,src=/mnt/nas2,dst=/data --label swarmlab.rebalance.shared=/mnt/nas", "/data (/mnt/nas2)"),
        (
            "--mount type=bind,src=/mnt/nas/../db,dst=/db --label swarmlab.rebalance.shared=/mnt/nas",
            "local bind at /db",
        ),
        ("--mount type=bind,src=/etc/ssl/certs,dst=/certs", "local bind at /certs"),
        ("--mount type=bind,src=/srv/media,dst=/media,ro", "local bind at /media"),
        ("--mount dst=/cache", "local volume at /cache"),
        ("--mount src=db,dst=/db,volume-opt=type=none,volume-opt=o=bind,volume-opt=device=/srv/db", "/db (/srv/db)"),
        (f"--mount type=bind,src=/nas/{NODE},dst=/d --label swarmlab.rebalance.shared=/nas", f"named after {NODE}"),
        ("--mount type=bind,src=/nas/{{.Task.ID}},dst=/d --label swarmlab.rebalance.shared=/nas", "{{.Task.ID}} at /d"),
        ("--mount type=bind,src=/nas/{{.Task.Slot}},dst=/d --label swarmlab.rebalance.shared=/nas", ""),
        (f"--mount {NFS}/{NODE}", f"volume named after {NODE} at /www"),
        (f"--mount {NFS.replace('src=www', f'src=www-{NODE}')}", ""),
        ("--network host", "its address belongs to its node: it is on the host network;"),
        ("--network host --label swarmlab.rebalance.allow=node-address", ""),
        ("--publish mode=host,target=80", ""),
        ("--restart-condition none", "its restart condition is none"),
        ("--restart-delay 24h", "its restart delay is 15m or more"),
        ("--label swarm.cronjob.enable=true", "it has the label swarm.cronjob.enable"),
        ("--restart-condition on-failure", "it may be a job"),
        ("--restart-condition on-failure --publish 8080:80", ""),
        ("--restart-condition on-failure --health-cmd true", ""),
        ("--restart-condition on-failure --label traefik.http.routers.web.rule=x", ""),
        ("--restart-condition on-failure --label traefik.enable=true", ""),
        ("--restart-condition on-failure --label traefik.enable=false", "it may be a job"),
        ("--restart-condition none --label swarmlab.rebalance.allow=jobs", ""),
        (f"--mount {NFS},volume-opt=o=addr=10.0.0.127", ""),
        (f"--mount {NFS},volume-opt=o=addr=127.0.0.1", "local volume at /www"),
        ("--mount src=www,dst=/www,volume-opt=type=cifs,volume-opt=device=//localhost/www", "local volume at /www"),
    ],
)
def test_data_and_jobs_stay_and_the_plan_names_the_way_out(swarm, service, reason):
    cluster = join(crowded(swarm, service))
    assert cluster.running("web") == (STAYED if reason else MOVED)
    if reason:
        plan = cluster.type("rebalance plan")
        assert reason in plan
        assert "swarmlab.rebalance.allow=" in plan


@pytest.mark.parametrize(
    ("service", "reason"),
    [
        ("--label swarmlab.rebalance.order=stopfirst", "order=stopfirst, wanted: start-first or stop-first"),
        ("--label swarmlab.rebalance.allow=jobs,volume", "allow=jobs,volume, wanted: one-replica, volumes, jobs, unk"),
        ("--label swarmlab.rebalance.max-unavailable=10%", "max-unavailable=10%, wanted: a whole number"),
        ("--label swarmlab.rebalance.oder=stop-first", "there is no label swarmlab.rebalance.oder"),
        ("--label swarmlab.rebalence=never", "there is no label swarmlab.rebalence"),
        ("--container-label swarmlab.rebalance=never", "(deploy.labels in a stack file)"),
        ("--label swarmlab.rebalance.weight=2", ""),
    ],
)
def test_a_service_with_a_mistake_in_a_label_stays(swarm, service, reason):
    cluster = join(crowded(swarm, service))
    assert cluster.running("web") == (STAYED if reason else MOVED)
    assert reason in cluster.type("rebalance plan")


def test_the_plan_names_two_writers_and_storage_that_nobody_mounts(swarm):
    cluster = join(crowded(swarm, f"--mount {NFS} --update-order start-first", "mode=plan"))
    plan = cluster.type("rebalance plan --shared www --shared media")
    assert "can both write to their mounts for a moment, since the service starts first: web" in plan
    assert "begin with its name): media\n" in plan


def test_a_setting_or_a_flag_names_shared_storage(swarm):
    mount = "--mount type=bind,src=/mnt/nas/web,dst=/data"
    cluster = join(crowded(swarm, mount))
    assert "2 moves" in cluster.type("rebalance plan --shared /mnt/nas")
    assert cluster.running("web") == STAYED
    cluster.type("rebalance set shared=/mnt/nas")
    cluster.pass_time("1m")
    assert cluster.running("web") == MOVED


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("rebalance plan --allow volumes", "only the label swarmlab.rebalance.allow of a service allows that"),
        ("rebalance apply --allow all", "'all', wanted: one-replica, unknown-image or unpinned-image"),
        ("rebalance set allow=jobs", "'jobs', wanted: one-replica, unknown-image or unpinned-image"),
        ("rebalance plan --shared /", "'/', wanted: the absolute path of a directory below /"),
        ("rebalance set shared=./data", "'./data', wanted: the absolute path"),
    ],
)
def test_no_flag_frees_all_data(swarm, words, error):
    result = swarm(workers=1).run(words)
    assert result.code != 0
    assert error in result.err


@pytest.mark.parametrize(
    ("service", "most"),
    [
        ("", 1),
        ("--stop-grace-period 3m", 1),
        ("--update-order start-first", 2),
        ("--label swarmlab.rebalance.order=start-first", 2),
    ],
)
def test_a_writable_mount_has_one_writer_for_each_replica(swarm, service, most):
    """The new task needs more than a minute for its image, and the old one as long as it may to stop."""
    cluster = crowded(swarm, f"--mount {NFS} {service}", replicas=0)
    cluster.model("web", "nginx", prepare="70s", stop="100s")
    cluster.type("service scale web=2")
    cluster.pass_time("2m")
    assert max(sum(task.slot == slot for task in tasks) for tasks in watch(cluster, 200) for slot in (1, 2)) == most
    assert cluster.running("web") == {"w1": 1, "w2": 1}


def test_a_replica_stops_only_after_the_target_has_created_the_new_task(swarm):
    cluster = crowded(swarm, f"--mount {NFS}")
    cluster.model("web", "nginx", prepare="1h")
    assert {len(tasks) for tasks in watch(cluster, 30)} == {4}


def test_the_delay_of_a_service_lies_between_its_moves(swarm):
    cluster = crowded(swarm, "--update-delay 30s --update-order start-first")
    counts = [cluster.running("web").get("w2", 0) for _ in watch(cluster, 60)]
    assert (counts.count(1) / 4 >= 30, counts[-1]) == (True, 2)


def test_a_task_that_dies_within_the_monitor_fails_its_move(swarm):
    """Its replica returns, the other move is left, and within an hour only the operator can repeat them."""
    cluster = crowded(swarm, "--update-monitor 60s --update-order start-first --restart-delay 5m")
    cluster.model("web", "nginx", exit_code=1, run="12s")
    counts = []
    for tasks in watch(cluster, 20):
        counts.append(len(tasks))
        if "w2" in cluster.running("web"):
            cluster.model("web", "nginx")
    assert (min(counts), cluster.running("web")) == (3, STAYED)
    cluster.pass_time("50m")
    assert cluster.running("web") == STAYED
    assert "within the monitor of 1m" in cluster.type("rebalance status")
    assert "a move of web to w2 failed" in cluster.run("doctor").out
    cluster.type("rebalance resume")
    cluster.pass_time("5m")
    assert (cluster.running("web"), "a move of" in cluster.run("doctor").out) == (MOVED, False)


@pytest.mark.parametrize(("run", "running"), [("4m", STAYED), ("11m", MOVED)])
def test_a_task_that_dies_before_the_cool_down_ends_fails_its_move(swarm, run, running):
    cluster = crowded(swarm, "--update-order start-first", "mode=plan")
    cluster.model("web", "nginx", exit_code=1, run=run)
    join(cluster, "10s").type("rebalance apply")
    cluster.pass_time("1m")
    cluster.model("web", "nginx")
    assert cluster.running("web") == MOVED
    cluster.pass_time("15m")
    assert cluster.running("web") == running
    status = " ".join(cluster.type("rebalance status").split())
    assert ("0 of 2 moves made, 2 failed" in status, "not repeated: web to w2" in status) == (running == STAYED,) * 2


@pytest.mark.parametrize("run", ["2s", "1m"], ids=["monitor", "cool-down"])
@pytest.mark.parametrize("job", ["--restart-condition on-failure --publish 80:80", "--restart-delay 1h"])
def test_a_moved_job_that_succeeds_has_not_failed_and_does_not_run_again(swarm, job, run):
    cluster = crowded(swarm, f"{job} --label swarmlab.rebalance.allow=jobs", "mode=plan", replicas=2)
    cluster.model("web", "nginx", exit_code=0, run=run)
    join(cluster, "10s").type("rebalance apply")
    cluster.pass_time("5m")
    states = [task.status.state for task in cluster.view.tasks_of(cluster.service("web").id)]
    assert (states.count(api.TaskState.COMPLETE), cluster.running("web")) == (1, {"w1": 1})
    assert "not repeated" not in cluster.type("rebalance status")


def test_a_replica_whose_restarts_are_used_up_returns_once_its_source_takes_tasks(swarm):
    cluster = crowded(swarm, "--restart-max-attempts 1", "mode=plan", replicas=2)
    cluster.model("web", "nginx", exit_code=1, run="30s")
    join(cluster, "10s").type("rebalance apply", "node update --availability pause w1")
    cluster.pass_time("3m")
    assert cluster.running("web") == {"w1": 1}
    assert "'swarmlab service update --force web'" in " ".join(cluster.run("doctor").out.split())
    cluster.model("web", "nginx")
    cluster.type("node update --availability active w1")
    cluster.pass_time("10s")
    assert cluster.running("web") == {"w1": 2}


def test_failed_plans_halt_the_rebalancer(swarm):
    cluster = crowded(swarm)
    cluster.model("web", "nginx", prepare="1h")
    for name in ("w2", "w3", "w4", "w5"):
        cluster.in_server(lambda name=name: cluster.add_worker(name))
        cluster.pass_time("15m")
    assert "halted: moves failed in 3 plans in a row" in " ".join(cluster.type("rebalance status").split())
    assert cluster.running("web") == STAYED


def test_a_new_spec_allows_a_failed_move_again(swarm):
    cluster = crowded(swarm)
    cluster.model("web", "nginx", prepare="1h")
    join(cluster, "15m")
    assert "web to w2" in cluster.type("rebalance status")
    cluster.type("service update --image nginx:2 web")
    assert "web to w2" not in cluster.type("rebalance status")


def single_replicas(swarm, *settings):
    cluster = crowded(swarm, "--update-order start-first", *settings, replicas=1)
    cluster.type(*(f"service create --name {name} nginx" for name in "abc"))
    return join(cluster)


def on_second_worker(cluster):
    return sum(cluster.running(name) == {"w2": 1} for name in ("web", "a", "b", "c"))


def test_single_replicas_move_with_a_flag_in_the_order_of_their_updates(swarm, tmp_path):
    cluster = single_replicas(swarm)
    plain = cluster.type("rebalance plan")
    assert "strategy rebalance: 0 moves, imbalance 0.64" in plain
    assert "  a, b, c, web: the service has one replica; --allow one-replica" in plain
    assert "with --allow one-replica, 2 moves would lower the imbalance to 0\n" in plain
    assert "away for a moment, since the only replica stops first: a" in cluster.type(
        "rebalance plan --allow one-replica --service a"
    )
    orders = {
        name: json.loads(cluster.type(f"rebalance plan --allow one-replica --service {name} -o json"))["moves"][0][
            "order"
        ]
        for name in ("web", "a")
    }
    assert (orders, on_second_worker(cluster)) == ({"web": "start-first", "a": "stop-first"}, 0)
    (tmp_path / "plan.json").write_text(cluster.type("rebalance plan --allow one-replica -o json"))
    cluster.type(f"rebalance apply {tmp_path / 'plan.json'}")
    cluster.pass_time("1m")
    assert on_second_worker(cluster) == 2


def test_a_single_replica_with_a_port_of_its_node_stays(swarm):
    cluster = swarm("--strategy rebalance", workers=1)
    cluster.type("rebalance set allow=one-replica")
    cluster.type(*(f"service create --name p{n} --publish mode=host,published={n},target=53 nginx" for n in (53, 54)))
    assert "it has the port 53 of the host" in join(cluster).type("rebalance plan")
    assert cluster.running("p53") == cluster.running("p54") == {"w1": 1}


def test_single_replicas_are_down_one_at_a_time(swarm):
    names = [f"member{number}" for number in range(7)]
    cluster = swarm("--strategy rebalance", workers=1)
    cluster.type("rebalance set allow=one-replica", *(f"service create --name {name} nginx" for name in names))
    cluster.pass_time("10s")
    for name in names:
        cluster.model(name, "nginx", start="7s")
    cluster.in_server(lambda: cluster.add_worker("w2"))
    down = set()
    for _ in range(120):
        cluster.pass_time("500ms")
        down.add(sum(not cluster.running(name) for name in names))
    assert (down, sum("w2" in cluster.running(name) for name in names)) == ({0, 1}, 3)


def test_single_replicas_move_by_themselves_with_a_setting(swarm):
    assert on_second_worker(single_replicas(swarm, "allow=one-replica")) == 2


@pytest.mark.parametrize(("label", "running"), [("swarmlab.rebalance=auto", MOVED), ("none=1", STAYED)])
def test_only_labelled_services_move(swarm, label, running):
    cluster = join(crowded(swarm, f"--label {label}", "only-labelled=true"))
    assert cluster.running("web") == running
    assert ("2 moves" in cluster.type("rebalance plan")) == (running == STAYED)


def test_a_trial_only_logs(swarm):
    cluster = join(crowded(swarm, "", "mode=trial"))
    logged = [line for line in cluster.cluster.log if line.event == "rebalance-trial"]
    assert (cluster.running("web"), len(logged)) == (STAYED, 2)
    cluster.type("rebalance set mode=auto")
    cluster.pass_time("1m")
    assert cluster.running("web") == MOVED


def test_moves_wait_after_a_node_has_come(swarm):
    """Other triggers do not shorten the wait. A request does."""
    cluster = join(crowded(swarm, "", "return-wait=5m", "drift=10s"), "1m")
    cluster.type("service create --name other --constraint node.hostname==w1 nginx", "node update --label-add a=b w1")
    cluster.pass_time("3m")
    assert (cluster.running("web"), "2 moves" in cluster.type("rebalance plan")) == (STAYED, True)
    cluster.pass_time("2m")
    assert cluster.running("web") == MOVED


def test_a_label_keeps_moves_away_from_a_node(swarm):
    cluster = join(crowded(swarm, "", "mode=plan"))
    cluster.type("node update --label-add swarmlab.rebalance=never w2", "rebalance set mode=auto", "rebalance apply")
    cluster.pass_time("1m")
    assert cluster.running("web") == STAYED
    cluster.type("node update --label-rm swarmlab.rebalance w2")
    cluster.pass_time("1m")
    assert cluster.running("web") == MOVED
