"""Services that mount one named volume run on one node, or their deployment warns."""

import json

import pytest

from swarmlab import api
from swarmlab.scheduling.facts.service_data import ServiceData

VOLUME = "--mount src=rows,dst=/data"
SPLIT = "mount the volume rows, and each node has its own copy"


def a_service(*volumes, on="", cpus=0, **deploy):
    deploy |= {"placement": {"constraints": [f"node.hostname{on}"]}} if on else {}
    deploy |= {"resources": {"reservations": {"cpus": str(cpus)}}} if cpus else {}
    mounts = [f"{name[0]}:/{name}" for name in volumes]
    return {"image": "box", "volumes": mounts, "deploy": deploy}


@pytest.fixture
def deploy(tmp_path):
    def run(cluster, *services):
        stack = {"services": dict(zip("abc", services, strict=False)), "volumes": {"v": {}, "w": {}}}
        (tmp_path / "stack.yml").write_text(json.dumps(stack))
        result = cluster.run(f"stack deploy -c {tmp_path}/stack.yml s")
        assert result.code == 0, result.err
        return result, [cluster.running(f"s_{name}") for name in stack["services"]]

    return run


@pytest.mark.parametrize(
    "services",
    [
        [a_service("v"), a_service("v")],
        [a_service("v:ro"), a_service("v")],
        [a_service("v"), a_service("v:ro", on="==w2")],
        [a_service("v"), a_service("w"), a_service("v", "w")],
        [a_service("v", replicas=2), a_service("v:ro", replicas=2)],
        [a_service("v"), a_service("v", on="==w3", mode="global")],
        [a_service("v:ro", mode="replicated-job"), a_service("v")],
    ],
)
def test_a_stack_starts_together_and_stays_so(swarm, deploy, services):
    cluster = swarm()
    result, nodes = deploy(cluster, *services)
    assert (result.err, nodes) == ("", [nodes[0]] * len(services))
    assert len(nodes[0]) == services[0]["deploy"].get("replicas", 1)
    assert deploy(cluster, *({**each, "image": "new"} for each in services))[1] == nodes
    cluster.type("stack rm s")
    assert deploy(cluster, *services)[1] == nodes


@pytest.mark.parametrize(("excluded", "node"), [("w1", "w3"), ("w3", "w1")])
def test_overlapping_constraints_warn_since_they_meet_only_if_one_round_has_both(swarm, deploy, excluded, node):
    result, nodes = deploy(swarm(), a_service("v", on=f"!={excluded}"), a_service("v", on="!=w2"))
    assert ("mount the volume s_v" in result.err, nodes) == (True, [{node: 1}] * 2)


def test_the_most_constrained_service_is_created_first(swarm, deploy):
    result, _ = deploy(swarm(), a_service("v"), a_service(), a_service("v", on="==w2"))
    assert [line[-1] for line in result.lines if "service" in line] == ["c", "a", "b"]


def test_the_first_service_leaves_capacity_for_the_others(swarm, deploy):
    cluster = swarm("--strategy binpack", workers=2)
    cluster.type("service create --name old --reserve-cpu 2 --constraint node.hostname==w1 box")
    assert deploy(cluster, a_service("v", cpus=2), a_service("v", cpus=2))[1] == [{"w2": 1}] * 2


def test_an_update_that_adds_the_volume_joins_the_services(swarm, deploy):
    cluster = swarm()
    first, second = deploy(cluster, a_service(), a_service())[1]
    assert first != second
    first, second = deploy(cluster, a_service("v"), a_service("v"))[1]
    assert first == second != {}


def test_services_that_only_read_are_free(swarm, deploy):
    result, (first, second) = deploy(swarm(), a_service("v:ro"), a_service("v:ro", replicas=2))
    assert (result.err, len({*first, *second})) == ("", 3)


def test_a_service_that_fits_nowhere_holds_up_no_other(swarm, deploy):
    assert [len(each) for each in deploy(swarm(), a_service("v", on="==w9"), a_service("v"))[1]] == [0, 1]


@pytest.mark.parametrize(
    ("flags", "nodes", "warning"),
    [
        ("", ["w1"], ""),
        (",readonly", ["w1"], ""),
        (" --mode global", ["w1", "w2", "w3"], ""),
        (" --replicas 0", [], ""),
        (" --constraint node.hostname==w2", ["w2"], "other (on w2) and db (on w1)"),
        (" --constraint node.hostname==w2 --label swarmlab.rebalance.shared=rows", ["w2"], ""),
        (" --constraint node.hostname!=w1 --mode global", ["w2", "w3"], "other (on w2, w3) and db (on w1)"),
        (" --replicas 3", ["w1", "w2", "w3"], "other (on w1, w2, w3) and db (on w1)"),
    ],
)
def test_a_later_service_joins_the_volume_or_warns(crowded, flags, nodes, warning):
    cluster = crowded(VOLUME)
    text = cluster.run(f"service create --name other {VOLUME}{flags} box").err
    assert ([*cluster.running("other")], text.removeprefix("Warning: ").partition(f" {SPLIT}")[0]) == (nodes, warning)
    assert (SPLIT in cluster.run("service update --force db").err) == ("w2" in nodes and flags != " --mode global")


@pytest.mark.parametrize("flags", ["", ",readonly"])
@pytest.mark.parametrize(
    "lines", [["node rm --force w1"], ["service update --give-up-data 1 db", "service update --give-up-data 1 other"]]
)
def test_both_wait_for_the_volume_and_meet_again_without_it(crowded, flags, lines):
    cluster = crowded(VOLUME)
    cluster.type(f"service create --name other {VOLUME}{flags} box", "node drain w1")
    assert cluster.pending("other") == cluster.pending("db") != []
    for line in lines:
        cluster.run(line)  # A reader follows by itself.
    assert cluster.running("other") == cluster.running("db") != {}


def test_a_reader_with_a_bind_mount_waits_for_the_volume(crowded):
    cluster = crowded(VOLUME)
    cluster.type(
        f"service create --name other {VOLUME},readonly --mount type=bind,src=/logs,dst=/logs box", "node drain w1"
    )
    assert cluster.pending("other") == cluster.pending("db") != []


def test_a_reader_that_is_left_behind_is_named_and_follows_at_its_next_update(crowded):
    cluster = crowded(VOLUME)
    cluster.type(f"service create --name other {VOLUME},readonly box")
    assert SPLIT in cluster.run("service update --data-node 1=w2 db").err
    assert "copies of the volume rows: db on w2; other on w1" in cluster.run("doctor -o json").out
    assert (cluster.running("other"), cluster.run("service update --force other").err) == ({"w1": 1}, "")
    assert (cluster.running("other"), "copies" in cluster.run("doctor").out) == ({"w2": 1}, False)


PORT = {"ports": [{"target": 80, "published": 80, "mode": "host"}]}


@pytest.mark.parametrize(
    "services",
    [
        [a_service("v"), a_service("v", labels={"swarmlab.affinity.x": "service!=s_a"})],
        [a_service("v"), a_service("v", labels={"swarmlab.affinity.x": "service==s_c"}), a_service()],
        [a_service("v", labels={"swarmlab.gang": "g"})] * 2,
        [a_service("v") | PORT] * 2,
        [a_service("v", cpus=3)] * 2,
        [a_service("v", resources={"reservations": {"memory": "3G"}})] * 2,
    ],
)
def test_services_that_cannot_follow_each_other_run_with_a_warning(swarm, deploy, services):
    result, nodes = deploy(swarm("--plugin gang"), *services)
    assert ("mount the volume s_v" in result.err, all(nodes)) == (True, True)


def test_a_higher_priority_goes_first(swarm, deploy):
    urgent = a_service(cpus=4, labels={"swarmlab.priority": "9"})
    assert deploy(swarm(workers=1), a_service("v", cpus=1), a_service("v", cpus=1), urgent)[1] == [{}, {}, {"w1": 1}]


def test_a_renamed_service_prefers_its_own_volume_to_a_shared_one(crowded):
    cluster, logs = crowded(VOLUME), "--mount src=logs,dst=/logs"
    cluster.type(f"service create --name other {logs} box", "service rm db")
    assert "mount the volume logs" in cluster.run(f"service create --name renamed {VOLUME} {logs} box").err
    assert cluster.running("renamed") == {"w1": 1}


@pytest.mark.parametrize(
    ("line", "text"),
    [("node drain w1", "stops, and waits"), ("node update --label-add a=b w1", "leaves its volume rows")],
)
def test_node_commands_name_a_reader(crowded, line, text):
    cluster = crowded(VOLUME)
    cluster.type(f"service create --name other {VOLUME},readonly --constraint node.labels.a!=b box")
    assert f"other.1 {text}" in cluster.run(line).err


@pytest.mark.parametrize(
    ("before", "flags", "node"),
    [
        (["service rm db", "NEW"], "", "w2"),
        (["NEW", "service rm db"], "", "w1"),
        (["NEW", "service rm db", "LATER"], "", "w2"),
        (["NEW", "service rm db"], ",readonly", "w2"),
        (["service update --replicas 0 --reserve-cpu 3 db"], " --reserve-cpu 3", "w1"),
        (["service update --label-add swarmlab.affinity.x=service!=none db"], ",readonly", "w1"),
    ],
)
def test_a_new_service_finds_the_current_copy(crowded, before, flags, node):
    cluster, new = crowded(VOLUME), f"service create --name new {VOLUME} --constraint node.hostname==w2 box"
    lines = {"NEW": new, "LATER": new.replace("new", "later")}
    cluster.type(*(lines.get(line, line) for line in before), f"service create --name other {VOLUME}{flags} box")
    assert cluster.running("other") == {node: 1}


@pytest.mark.parametrize("name", ["db", "renamed"])
def test_each_replica_inherits_its_own_copy_although_another_service_uses_one(crowded, name):
    cluster = crowded(VOLUME)
    cluster.type("service scale db=2")
    before = cluster.running("db")
    [second] = set(before) - {"w1"}
    cluster.type("service rm db", f"service create --name side {VOLUME} --constraint node.hostname=={second} box")
    cluster.type(f"service create --name {name} --replicas 2 {VOLUME} box")
    assert cluster.running(name) == before


@pytest.mark.parametrize(("name", "node"), [("db", "w1"), ("other", "w2")])
def test_an_old_copy_that_is_in_use_again_attracts_only_its_own_service(crowded, name, node):
    cluster = crowded(VOLUME)
    users = (
        f"service create --name on-{host} {VOLUME} --constraint node.hostname=={host} box" for host in ("w2", "w1")
    )
    cluster.type("service rm db", *users, f"service create --name {name} {VOLUME} box")
    assert cluster.running(name) == {node: 1}


def test_two_heirs_with_one_host_port_both_run(crowded):
    cluster, port = crowded(VOLUME), "--publish mode=host,published=80,target=80"
    cluster.type("service rm db", *(f"service create --name {name} {VOLUME} {port} box" for name in "ab"))
    assert (cluster.running("a"), len(cluster.running("b"))) == ({"w1": 1}, 1)


def test_a_replica_that_the_round_has_placed_takes_its_copy(crowded):
    cluster = crowded(VOLUME)
    cluster.type(f"service create --name other --replicas 2 --reserve-cpu 9 {VOLUME} box")
    second = max(cluster.view.tasks_of(cluster.service("other").id), key=lambda task: task.slot)
    node = cluster.view.by_name(api.Node, "w1").id
    data = ServiceData.of_task(cluster.view, second, {second.id: node})
    assert (data.find_home(1), data.find_home(2).node) == (None, node)


def test_a_cluster_that_follows_docker_binds_no_replica(crowded, monkeypatch):
    cluster = crowded(VOLUME)
    service = cluster.service("db")
    monkeypatch.setattr("swarmlab.scheduling.facts.data_nodes.follows_docker", lambda view: True)
    assert ServiceData(cluster.view, service, service.spec).sources == {}


JOB = f"service create --name backup --mode replicated-job {VOLUME}"


@pytest.mark.parametrize("access", ["", ",readonly"])
@pytest.mark.parametrize("before", ["service ls", "service scale db=0", "service rm db"])
def test_a_job_starts_where_its_volume_is(crowded, access, before):
    cluster = crowded(VOLUME)
    cluster.type(before)
    assert cluster.run(f"{JOB}{access} --replicas 2 tar").err == ""
    assert cluster.running("backup") == {"w1": 2}


@pytest.mark.parametrize("flags", ["--queue fcfs", "--strategy optimal", "--plugin gang"])
def test_a_job_follows_its_volume_under_any_policy(swarm, flags):
    cluster, label = swarm(flags), "--label swarmlab.gang=g" if "gang" in flags else ""
    cluster.type(f"service create --name db {VOLUME} box", f"{JOB} {label} --replicas 2 tar")
    assert cluster.running("backup") == dict.fromkeys(cluster.running("db"), 2)


def test_the_tasks_of_a_job_take_the_available_copies_in_turn(swarm):
    cluster = swarm(workers=4)
    cluster.type(f"service create --name db --replicas 3 {VOLUME} box")
    paused, *others = cluster.running("db")
    cluster.type(f"node update --availability pause {paused}", f"{JOB} --replicas 4 tar")
    assert cluster.running("backup") == dict.fromkeys(others, 2)


def test_a_job_waits_for_its_volume_and_not_for_its_own_scratch_space(crowded):
    cluster = crowded(VOLUME)
    cluster.type(
        "service create --name own --mode replicated-job --mount src=tmp,dst=/t --constraint node.hostname==w1 box"
    )
    cluster.model("own", "once", run="1s")
    cluster.type("service update --image once own", "service update --image box --constraint-rm node.hostname==w1 own")
    assert cluster.running("own") == {"w1": 1}
    cluster.type("node drain w1", f"{JOB} tar")
    assert len(cluster.tasks("own")) == 1
    assert cluster.pending("backup") == ["it waits for its volume rows on w1, which is drained"]
    assert "--give-up-data" not in cluster.type("explain backup")
    cluster.type("service update --label-add swarmlab.return-to-data=false backup")
    assert len(cluster.tasks("backup")) == 1


def test_a_job_that_is_constrained_away_gets_a_warning_and_attracts_nobody(crowded):
    cluster = crowded(VOLUME)
    assert SPLIT in cluster.run(f"{JOB} --constraint node.hostname==w2 tar").err
    cluster.type(f"service create --name next --mode replicated-job --replicas 2 {VOLUME} tar")
    assert (cluster.running("backup"), cluster.running("next")) == ({"w2": 1}, {"w1": 2})


@pytest.mark.parametrize("mode", ["replicated-job", "global-job"])
@pytest.mark.parametrize("policy", [{"condition": "none"}, {"max_attempts": 1, "delay": "1s"}])
def test_deploying_again_retries_only_a_failed_job(swarm, deploy, mode, policy):
    cluster, job = swarm(), a_service(mode=mode, restart_policy=policy)
    cluster.model("s_a", "box:latest", run="1s", exit_code=1)
    deploy(cluster, job)
    cluster.model("s_a", "box:latest", run="15s")
    lines = [deploy(cluster, job)[0].lines[-1] for _ in range(3)]
    assert lines == ["Restarted failed job s_a", "Unchanged service s_a", "Unchanged service s_a"]
    assert cluster.tasks("s_a", api.TaskState.COMPLETE)


@pytest.mark.parametrize(("mode", "word"), [("global-job", "Unchanged"), ("replicated-job", "Restarted")])
def test_a_drain_fails_only_a_replicated_job(swarm, deploy, mode, word):
    cluster, job = swarm(), a_service(mode=mode, restart_policy={"condition": "none"})
    _, [nodes] = deploy(cluster, job)
    cluster.type(f"node drain {min(nodes)}")
    assert deploy(cluster, job)[0].lines[-1].startswith(word)


def test_a_queued_job_names_the_volume_that_it_waits_for(swarm):
    cluster = swarm("--queue fcfs")
    cluster.type(f"service create --name db {VOLUME} box")
    cluster.type(f"node drain {min(cluster.running('db'))}", f"{JOB} tar")
    assert "the node with its volume rows does not accept it" in cluster.pending("backup")[0]


@pytest.mark.parametrize(("flags", "running"), [("", 0), ("--queue fcfs", 1)])
def test_a_job_that_cannot_fit_beside_the_writer_waits_only_for_an_absent_node(swarm, flags, running):
    cluster = swarm(flags)
    cluster.type(f"service create --name db --reserve-cpu 3 {VOLUME} box")
    if not running:
        cluster.type(f"node drain {min(cluster.running('db'))}")
    cluster.type(f"{JOB} --reserve-cpu 3 tar")
    assert len(cluster.tasks("backup")) == running


def create_job(name, flags=VOLUME):
    return f"service create --name {name} --mode replicated-job {flags} tar"


@pytest.mark.parametrize("flags", ["", "--queue fcfs"])
@pytest.mark.parametrize("first", ["node ls", f"service create --name agent --mode global {VOLUME} box"])
@pytest.mark.slow
def test_jobs_with_a_common_cache_run_in_parallel(swarm, flags, first):
    cluster = swarm(flags)
    cluster.type(first, *(create_job(name, f"{VOLUME} --reserve-cpu 2") for name in "abcdef"))
    assert [len(cluster.tasks(name)) for name in "abcdef"] == [1] * 6


@pytest.mark.parametrize("has_reader", [False, True])
def test_a_job_waits_for_the_output_of_another_only_if_a_service_uses_it(swarm, has_reader):
    cluster = swarm()
    cluster.model("first", "tar", run="1s")
    cluster.type(create_job("first", f"{VOLUME} --constraint node.hostname==w2"))
    cluster.type("service create --name big --reserve-cpu 3 --constraint node.hostname==w2 box")
    if has_reader:
        cluster.type(f"service create --name web {VOLUME},readonly box")
    cluster.type(create_job("small"), create_job("large", f"{VOLUME} --reserve-cpu 2"))
    assert (cluster.running("small"), len(cluster.pending("large"))) == ({"w2": 1}, has_reader)


@pytest.mark.parametrize("before", ["node ls", "service rm db"])
@pytest.mark.parametrize("node", ["w1", pytest.param("w2", marks=pytest.mark.long)])
def test_the_volume_of_a_service_outranks_those_of_other_jobs(crowded, before, node):
    cluster, caches = crowded(VOLUME), "--mount src=a,dst=/a --mount src=b,dst=/b"
    cluster.type(create_job("other", f"{caches} --reserve-cpu 3 --constraint node.hostname=={node}"), before)
    cluster.type(create_job("backup", f"{caches} {VOLUME} --reserve-cpu 2"))
    assert cluster.running("backup") == ({} if node == "w1" else {"w1": 1})


@pytest.mark.parametrize(("run", "exit_code", "follows"), [("1s", 0, True), ("1s", 1, True), ("1h", 0, False)])
def test_finished_jobs_do_not_count_toward_the_limit_of_mounts(crowded, monkeypatch, run, exit_code, follows):
    monkeypatch.setattr("swarmlab.scheduling.facts.shared_volumes.MAX_MOUNTS", 2)
    cluster = crowded(VOLUME)
    cluster.model("earlier", "tar", run=run, exit_code=exit_code)
    cluster.type(create_job("earlier", f"{VOLUME} --restart-condition none"), create_job("backup"))
    assert (cluster.running("backup") == {"w1": 1}) == follows


@pytest.mark.parametrize("label", ["", "--affinity service!=other"])
def test_a_failing_job_leaves_a_cache_but_not_the_volume_of_a_service(crowded, label):
    cluster, cache = crowded(f"{VOLUME} {label}"), "--mount src=a,dst=/a"
    cluster.type(create_job("first", f"{cache} --constraint node.hostname==w1"))
    for name, mount in (("build", cache), ("backup", VOLUME)):
        cluster.model(name, "tar", run="1s", exit_code=1)
        cluster.type(create_job(name, mount))
        cluster.pass_time("30s")
        cluster.model(name, "tar")
        cluster.pass_time("10s")
        assert [node == "w1" for node in cluster.running(name)] == [name == "backup"]


def test_a_failing_job_leaves_its_own_volume(swarm):
    cluster = swarm()
    cluster.model("build", "tar", run="1s", exit_code=1)
    cluster.type(create_job("build"))
    [first] = {task.node_id for task in cluster.view.tasks()}
    cluster.pass_time("30s")
    assert {task.node_id for task in cluster.view.tasks()} > {first}
