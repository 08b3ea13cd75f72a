"""A machine that leaves and joins again gets its replicas back, and `node rm` asks before it abandons them."""

import io
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.service import local_data
from swarmlab.own_cluster.daemon.node_history import NodeHistory
from swarmlab.own_cluster.daemon.state_directory import StateDirectory
from swarmlab.own_cluster.executors.node_facts import NodeFacts
from swarmlab.scheduling.facts.replica_data import ReplicaData
from swarmlab.scheduling.facts.service_data import ServiceData

VOLUME = "--mount src=rows,dst=/data"


def stop(cluster):
    cluster.in_server(lambda: cluster.cluster.kill_worker("w1"))
    cluster.pass_time("30s")


def rejoin(cluster, old=None):
    old = old or cluster.view.by_name(api.Node, "w1").id
    cluster.in_server(lambda: cluster.add_worker("again", earlier_ids=(old,)))
    cluster.pass_time("10s")


@pytest.mark.parametrize("steps", [(stop, rejoin), (rejoin, stop)])
@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("service ls", "service update --force db"),
        ("service scale db=0", "service scale db=1"),
        ("service rm db", f"service create --name db {VOLUME} db"),
    ],
)
def test_the_replica_returns_to_its_machine(crowded, steps, before, after):
    cluster = crowded(VOLUME)
    cluster.type(before)
    for step in steps:
        step(cluster)
    cluster.pass_time("6m")
    cluster.type("node update --label-add old=yes w1", after)
    assert cluster.running("db") == {"again": 1}
    assert not cluster.run("node rm w1").err
    assert "earlier data" not in cluster.run("doctor").out


def test_a_clone_inherits_nothing(crowded):
    cluster = crowded(VOLUME)
    rejoin(cluster)
    cluster.pass_time("6m")
    assert cluster.running("db") == {"w1": 1}
    stop(cluster)
    assert cluster.pending("db") == ["it waits for its volume rows on w1, which is down"]


def test_doctor_finds_the_data_of_a_machine_that_was_removed_first(crowded):
    cluster = crowded(VOLUME)
    old = cluster.view.by_name(api.Node, "w1").id
    cluster.type("node rm --force w1")
    before = cluster.tasks("db")
    rejoin(cluster, old)
    assert cluster.tasks("db") == before
    assert "--data-node 1=again db" in " ".join(cluster.run("doctor").out.split())


@pytest.mark.parametrize(
    ("mount", "flag", "terminals", "answer", "code"),
    [
        (VOLUME, "", (True, True), "", 1),
        (VOLUME, "", (True, True), "Y\n", 0),
        (VOLUME, "--yes", (True, True), "", 0),
        (VOLUME, "", (True, False), "", 0),
        (VOLUME, "", (False, True), "", 0),
        ("--mount type=bind,src=/srv,dst=/data", "", (True, True), "", 0),
    ],
)
def test_node_rm_asks_on_a_terminal(crowded, monkeypatch, mount, flag, terminals, answer, code):
    cluster, streams = crowded(mount), SimpleNamespace(stdin=io.StringIO(answer), stderr=io.StringIO())
    streams.stdin.isatty, streams.stderr.isatty = lambda: terminals[0], lambda: terminals[1]
    monkeypatch.setattr(local_data, "sys", streams)
    result = cluster.run(f"node rm --force {flag} w2 w1")
    assert (result.code, len(cluster.view.nodes())) == (code, 3 if code else 1)
    assert "of db.1 is on w1" in result.err


def test_a_machine_is_its_state_directory_with_its_engine(tmp_path, caplog):
    def join(node, cluster="c", engine="e"):
        history = NodeHistory(tmp_path / "file", NodeFacts(node_id=node, cluster=cluster, hostname="same"), "docker")
        ids = history.add(api.EngineDescription(plugins=(api.PluginDescription("Network", api.LOCAL_DRIVER + engine),)))
        history.save()
        return "".join(ids)

    assert [join("a"), join("a"), join("b"), join("c", "other"), join("d", engine="new"), join("e")] == [
        *("", "", "a", "", "", "ba")
    ]
    (tmp_path / "file").write_text("{")
    assert (join("f"), join("g"), "node_history_unreadable" in caplog.text) == ("", "f", True)


def test_a_node_that_leaves_keeps_the_volumes_of_processes(tmp_path):
    names = ["worker/process/volumes/rows/file", "memberships.json", "worker/process/tasks/t", "worker/tasks.db"]
    for name in names:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    with StateDirectory(tmp_path) as directory:
        directory.delete_all()
    assert [name for name in names if (tmp_path / name).exists()] == names[:2]


def test_tasks_from_before_a_rejoin_do_not_restore_the_old_id(crowded):
    cluster = crowded(VOLUME)
    [task] = cluster.view.tasks_of(cluster.service("db").id)
    stop(cluster)
    rejoin(cluster)
    record = ReplicaData("db", 1, {"rows": (task.node_id,)}).with_rejoined(cluster.view, [task])
    assert record.with_tasks([task]).nodes == {"rows": (cluster.view.by_name(api.Node, "again").id,)}


def test_a_task_without_a_node_is_not_misplaced(crowded):
    cluster = crowded(VOLUME)
    [task] = cluster.view.tasks_of(cluster.service("db").id)
    data = ServiceData.of_task(cluster.view, task)
    assert [data.is_misplaced(replace(task, node_id=node)) for node in ("", "other")] == [False, True]
