"""The nodes that an input names become machines, with the tasks and the other containers that ran there."""

import itertools
import json
import shlex
from pathlib import Path

import pytest
from laboratory.measured_clusters import T0, replicas, to_node, to_pod, write_answer, write_inventory, write_log

from swarmlab import api
from swarmlab.laboratory.traces.cluster_fit import fit_to_machines
from swarmlab.laboratory.traces.formats.json_format import read_json, write_json
from swarmlab.laboratory.traces.nodes.node_names import match_names
from swarmlab.laboratory.traces.nodes.start_nodes import count_on_nodes
from swarmlab.laboratory.traces.sources import is_recorded, open_trace, with_cluster
from swarmlab.laboratory.traces.trace import SkippedRows

THREE = "3x2cpu/4GiB"


@pytest.fixture(autouse=True)
def stack(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("shop.yml").write_text("services: {web: {scale: 3}}")


def bind(workload, cluster=THREE):
    """Return the trace on the machines, and its notes and its doubts as one text each."""
    trace = fit_to_machines(with_cluster(open_trace(workload), cluster, 0)[0], report := SkippedRows())
    texts = ([*trace.about.get(key, ()), *report.about().get(key, ())] for key in ("notes", "doubts"))
    return trace, *map(" ".join, texts)


def place(workload, cluster=THREE, service="shop_web"):
    return count_on_nodes(bind(workload, cluster)[0]).get(service, {})


def list_others(trace):
    means = trace.usage.find_means(trace.usage.curve.max() + 1)[0]
    return {trace.start.names[node]: round(means[curve] / 1e9, 3) for node, curve in trace.start.others}


def write_logs(*names, others=None):
    for name, slots in zip(names, ((1, 2), (3,), ()), strict=True):
        write_log(name, replicas("shop_web", slots) | (others or {}))
    return "shop.yml + " + " + ".join(names)


def write_machines(**cpus):
    Path("nodes.csv").write_text("name,cpus,memory\n" + "".join(f"{name},{own},4GiB\n" for name, own in cpus.items()))
    return "nodes.csv"


@pytest.mark.parametrize(
    ("name", "machine"),
    [
        ("stats-Web01.txt", "web1.example.com"),
        ("web10:8080", "web10"),
        ("10.0.0.5:8080", "ip-10-0-0-5.ec2.internal"),
        ("db-primary/stats.txt", "db-primary"),
        ("web.txt", None),
        ("10.0.0.50:8080", None),
    ],
)
def test_a_name_mentions_its_machine(name, machine):
    machines = ["web1.example.com", "web10", "ip-10-0-0-5.ec2.internal", "db", "db-primary"]
    assert [*machines, None][match_names([name], machines)[0]] == machine


@pytest.mark.long
def test_the_order_of_the_files_changes_nothing():
    write_logs("node3.txt", "node1.txt", "node2.txt", others={"agent": 0.1})
    found = set()
    for files in itertools.permutations(["node1.txt", "node2.txt", "node3.txt"]):
        trace, notes, doubts = bind(text := "shop.yml + " + " + ".join(files))
        assert (count_on_nodes(trace), doubts) == ({"shop_web": {"node-3": 2, "node-1": 1}}, "")
        found.add((notes, trace.usage.curve.tobytes(), trace.usage.amounts.tobytes(), is_recorded(text)))
    assert len(found) == 1


@pytest.mark.parametrize("text", [f"{T0}\n{T0 + 60}\n", f"{T0}\nNAME   CPU %   MEM USAGE / LIMIT\n"])
def test_the_log_of_an_empty_node_may_come_first(text):
    write_logs("b", "c", "a")
    Path("a").write_text(text)
    assert is_recorded("shop.yml + a + b + c")
    assert place("shop.yml + a + b + c") == {"node-2": 2, "node-3": 1}


def test_folders_name_the_nodes_of_files_with_one_name():
    workload = write_logs("beta/stats.txt", "gamma/stats.txt", "alpha/stats.txt")
    assert place(workload, write_machines(alpha=2, beta=4, gamma=8)) == {"beta": 2, "gamma": 1}


def test_unequal_machines_with_other_names_are_not_guessed():
    workload, cluster = write_logs("a", "b", "c"), write_machines(big=8, small=2, tiny=1)
    assert "No machine has the name of a, b, c, wanted: one of big, small, tiny" in bind(workload, cluster)[2]
    assert place("shop.yml + a?machine=small + b?machine=big + c", cluster) == {"small": 2, "big": 1}


def test_the_log_of_a_node_that_takes_no_tasks_needs_no_machine():
    workload = write_logs("w2", "w1", "manager", others={"agent": 0.01})
    trace, notes, doubts = bind(workload, write_machines(w1=2, w2=2, w3=2))
    assert (count_on_nodes(trace)["shop_web"], list_others(trace)) == ({"w2": 2, "w1": 1}, {"w1": 0.01, "w2": 0.01})
    assert ("on unknown nodes are left out" in notes, doubts) == (True, "")


def test_nodes_get_the_machines_that_their_tasks_need():
    Path("shop.yml").write_text(
        "services:\n  web: {deploy: {placement: {constraints: [node.labels.disk == ssd]}}}\n"
        "  admin: {deploy: {placement: {constraints: [node.role == manager]}}}"
    )
    write_log("a", replicas("shop_web", [1]))
    write_log("b", replicas("shop_admin", [1]))
    trace, notes, _ = bind("shop.yml + a + b", "1x2cpu/4GiB+1x2cpu/4GiB@disk=ssd")
    assert count_on_nodes(trace) == {"shop_web": {"node-2": 1}, "shop_admin": {"node-1": 1}}
    trace, notes, _ = bind("shop.yml + a + b", "2x2cpu/4GiB@disk=ssd")
    assert "node-2 is the manager" in notes


@pytest.mark.parametrize(
    "files",
    [
        {"stats.txt": ([1, 2, 3], range(3))},
        {"monday.txt": ([1, 2, 3], range(3)), "tuesday.txt": ([1, 2, 3], range(1440, 1443))},
        {"web-a.txt": ([1, 2], range(3)), "web-b.txt": ([3], range(3))},
    ],
)
def test_not_each_log_is_a_node(files):
    for name, (slots, minutes) in files.items():
        write_log(name, replicas("shop_web", slots), minutes)
    assert place("shop.yml + " + " + ".join(files)) == {}


def test_the_logs_of_several_days_are_one_node():
    write_log("a-2026-03-02.log", replicas("shop_web", [1]))
    write_log("a-2026-03-03.log", {"shop_web.2.new": 1}, range(1440, 1443))
    write_log("b-monday.log", replicas("shop_web", [2, 3]))
    write_log("b-tuesday.log", {"shop_web.3.new": 1}, range(1440, 1443))
    trace, _, doubts = bind("shop.yml + " + " + ".join(map(str, Path().glob("*.log"))))
    assert (len(open_trace("a-2026-03-02.log + a-2026-03-03.log").start.names), doubts) == (1, "")
    assert (count_on_nodes(trace)["shop_web"], trace.span) == ({"node-1": 2, "node-2": 1}, 6 * api.MINUTE)


def test_a_task_that_changed_its_node_has_the_last_one():
    write_log("node1", lambda at: replicas("shop_web", [1, 2]) | ({"shop_web.3.new": 1} if at > 3 else {}), range(9))
    write_log("node2", lambda at: replicas("shop_web", [3] * (at < 4)), range(9))
    trace, notes, doubts = bind("shop.yml + node1 + node2")
    assert (count_on_nodes(trace)["shop_web"], doubts) == ({"node-1": 3}, "")
    assert "changed their node have the last one: 1 of shop_web" in notes


def test_more_containers_than_replicas_are_no_start():
    write_log("node1", replicas("shop_web", [1, 2, 3]))
    write_log("node2", replicas("shop_web", [4, 5, 6]))
    assert "More containers of shop_web run than" in bind("shop.yml + node1 + node2")[2]
    assert bind("shop.yml + node1 + node2 | redeploy")[2] == ""


@pytest.mark.parametrize("label", ["instance", "node", "kubernetes_io_hostname"])
def test_a_label_names_the_node(label):
    nodes = {
        "shop_web.1.a": "10.0.0.9:80",
        "shop_web.2.a": "10.0.0.10:80",
        "shop_web.3.a": "10.0.0.9:80",
        "x": "10.0.0.9:80",
    }
    write_answer("cpu", *(({"instance": "proxy", label: on, "name": name}, {0: 1, 1: 1}) for name, on in nodes.items()))
    trace, _, _ = bind("shop.yml + cpu")
    assert (count_on_nodes(trace)["shop_web"], list_others(trace)) == ({"node-1": 2, "node-2": 1}, {"node-1": 1})
    assert place("shop.yml + cpu?machine=10.0.0.9:b,10.0.0.10:a", write_machines(a=2, b=4)) == {"b": 2, "a": 1}
    with pytest.raises(api.InvalidSpec, match=r"machine=c:b, wanted: NODE:NAME,\.\.\. with nodes such as 10\."):
        open_trace("shop.yml + cpu?machine=c:b")


def test_a_column_names_the_node():
    Path("use.csv").write_text("time,host,name,cpus\n0,node3,shop_web.1.a,1\n0,node1,shop_web.2.a,1\n")
    assert place("shop.yml + use.csv") == {"node-3": 1, "node-1": 1}


def test_namesakes_on_each_node_are_a_load_of_each_and_use_nothing_once_they_stop():
    write_log("node1", replicas("shop_web", [1, 2, 3]) | {"agent": 0.2}, range(10))
    write_log("node2", lambda at: {"agent": 0.4} | ({"backup": 1} if at < 5 else {}), range(10), seconds=0)
    trace, _, doubts = bind("shop.yml + node1 + node2")
    assert (len(trace), list_others(trace), doubts) == (3, {"node-1": 0.2, "node-2": 0.9}, "")


@pytest.mark.parametrize(
    ("cpus", "cluster", "is_doubt"), [(1, THREE, True), (0.1, THREE, False), (1, "1x4cpu/4GiB", False)]
)
def test_a_large_load_on_unknown_nodes_is_a_doubt_with_a_remedy(cpus, cluster, is_doubt):
    write_log("stats.txt", replicas("shop_web", [1, 2, 3]) | replicas("video_encoder", [1], cpus))
    doubts = bind("shop.yml + stats.txt", cluster)[2]
    assert ("36 % of the measured CPU" in doubts, "'stats.txt?skip=name:video*'" in doubts) == (is_doubt, is_doubt)
    assert bind("shop.yml + stats.txt?skip=name:video*", cluster)[2] == ""


def test_the_usage_of_a_pod_is_on_its_node():
    pods = {"web-5d8f7c9b6-zzzzz": ("a", 1), "web-5d8f7c9b6-bbbbb": ("b", 2), "web-5d8f7c9b6-ccccc": ("c", 3)}
    write_inventory("all.json", *map(to_node, "abc"), *(to_pod(name, node) for name, (node, _) in pods.items()))
    series = [({"pod": name, "instance": f"10.0.0.{cpus}"}, {0: cpus, 1: cpus}) for name, (_, cpus) in pods.items()]
    write_answer("cpu", *series, ({"pod": "other", "instance": "10.0.0.2"}, {0: 0.5, 1: 0.5}))
    trace, _, _ = bind("all.json + cpu", "")
    used = trace.usage.find_means(4)[0][trace.curve] / 1e9
    assert {trace.start.names[node]: own for node, own in zip(trace.node, used, strict=True)} == {
        "a": 1,
        "b": 2,
        "c": 3,
    }
    assert list_others(trace) == {"b": 0.5}


def test_an_inventory_must_have_the_nodes_of_its_pods():
    write_inventory("all.json", to_node("a"), to_pod("one", "a"), to_pod("two", "b"))
    assert "1 of 2 tasks run on nodes that all.json lacks: b; add these nodes" in bind("all.json", "")[2]


def test_the_tasks_of_a_docker_inventory_have_their_nodes():
    nodes = [
        {
            "ID": f"id-{name}",
            "Spec": {"Role": "worker", "Availability": "active"},
            "Description": {"Hostname": name},
            "Status": {"State": "ready"},
        }
        for name in "ab"
    ]
    spec = {"ContainerSpec": {"Image": "web"}}
    service = {"ID": "s", "Spec": {"Name": "web", "TaskTemplate": spec, "Mode": {"Replicated": {"Replicas": 3}}}}
    tasks = [
        {"ID": f"t{n}", "ServiceID": "s", "Slot": slot, "NodeID": f"id-{node}", "Spec": spec, "DesiredState": state}
        for n, (slot, node, state) in enumerate([(1, "a", "shutdown"), (1, "b", "running"), (2, "b", "running")])
    ]
    Path("all.json").write_text(json.dumps([*nodes, service, *tasks]))
    assert place("all.json", "", "web") == {"b": 2}


@pytest.mark.parametrize(
    ("step", "placed"),
    [("redeploy", 0), ("jitter:1m", 0), ("inflate:2", 3), ("slice:1m-2m,running=keep", 3), ("scale:size=2", 3)],
)
def test_steps_keep_the_other_containers(step, placed):
    trace, _, _ = bind(write_logs("node1", "node2", "node3", others={"agent": 0.1}) + f" | {step}")
    assert (sum(trace.node >= 0), len(list_others(trace))) == (placed, 3)


def test_a_further_source_keeps_the_start_and_a_file_stores_it():
    workload = write_logs("node1", "node2", "node3", others={"agent": 0.1})
    write_json(open_trace(workload), Path("saved.json"))
    Path("more.yml").write_text("services: {db: {}}")
    trace, _, _ = bind("more.yml | usage:span=3m + saved.json")
    assert count_on_nodes(trace) == {"shop_web": {"node-1": 2, "node-2": 1}}
    assert (set(list_others(trace).values()), trace.start.has_newcomers) == ({0.1}, True)


@pytest.mark.parametrize(
    ("change", "words"),
    [
        (lambda saved: saved["tasks"].update(node=[0, 0, 3]), "a node is 3"),
        (lambda saved: saved["start"].update(others=[[0, 99]]), "the curve 99"),
        (lambda saved: saved.pop("start"), "only one of `start`"),
    ],
)
def test_an_invalid_stored_start_is_refused(change, words):
    write_json(open_trace(write_logs("a", "b", "c")), path := Path("saved.json"))
    change(saved := json.loads(path.read_text()))
    path.write_text(json.dumps(saved))
    with pytest.raises(api.InvalidSpec, match=words):
        read_json(path)


def write_docker_nodes(**addresses):
    """Write what `docker node inspect` prints. The id of the node a is `ida`."""
    nodes = [
        {
            "ID": f"id{name}",
            "Spec": {"Role": "worker", "Availability": "active"},
            "Description": {"Hostname": name, "Resources": {"NanoCPUs": 2 * 10**9, "MemoryBytes": 4 << 30}},
            "Status": {"State": "ready", "Addr": address},
        }
        for name, address in addresses.items()
    ]
    Path("nodes.json").write_text(json.dumps(nodes))


@pytest.mark.parametrize(
    ("label", "nodes"),
    [
        ("container_label_com_docker_swarm_node_id", ("idc", "idc", "idb")),
        ("instance", ("10.0.0.1:8080", "10.0.0.1:8080", "10.0.0.2:8080")),
    ],
)
def test_the_id_or_the_address_of_a_docker_node_names_its_machine(label, nodes):
    write_docker_nodes(a="10.0.0.3", b="10.0.0.2", c="10.0.0.1")
    series = [({"name": f"shop_web.{n}.x", label: node}, {0: 1, 1: 1}) for n, node in enumerate(nodes, 1)]
    write_answer("cpu", *series)
    assert place("shop.yml + cpu", "nodes.json") == {"c": 2, "b": 1}


def test_an_address_that_nodes_share_names_no_machine():
    write_docker_nodes(a="10.0.0.1", b="10.0.0.1", c="10.0.0.2")
    series = [({"name": f"shop_web.{n}.x", "instance": f"10.0.0.{n}:8080"}, {0: 1, 1: 1}) for n in (1, 2)]
    write_answer("cpu", *series)
    assert "No machine has the name of 10.0.0.1:8080" in bind("shop.yml + cpu", "nodes.json")[2]


@pytest.mark.parametrize(("old", "new"), [("aaa", "zzz"), ("zzz", "aaa")])
def test_a_task_has_its_new_node_while_the_rate_of_its_old_container_goes_on(old, new):
    write_answer(
        "cpu",
        ({"name": f"shop_web.1.{old}", "instance": "node-1"}, dict.fromkeys(range(30), 1)),
        ({"name": f"shop_web.1.{new}", "instance": "node-2"}, {28: 1, 29: 1}),
    )
    assert place("shop.yml + cpu") == {"node-2": 1}


def test_the_advice_to_skip_other_containers_is_quoted_for_a_shell():
    write_log("it's.txt", replicas("shop_web", (1, 2)) | {"video": 1.5})
    assert shlex.split(open_trace("shop.yml + it's.txt").start.without_others) == ["it's.txt?skip=name:video*"]


def test_the_id_of_a_node_takes_precedence_over_an_overlay_address():
    write_docker_nodes(a="10.0.0.1", b="10.0.0.2", c="10.0.0.3")
    label, nodes = "container_label_com_docker_swarm_node_id", [("idc", 1), ("idc", 7), ("idb", 9)]
    series = [
        ({"name": f"shop_web.{slot}.x", label: node, "instance": f"10.0.0.{host}:8080"}, {0: 1, 1: 1})
        for slot, (node, host) in enumerate(nodes, 1)
    ]
    write_answer("cpu", *series)
    write_json(open_trace("shop.yml + cpu"), Path("saved.json"))
    assert place("shop.yml + cpu", "nodes.json") == place("saved.json", "nodes.json") == {"c": 2, "b": 1}
    assert place("shop.yml + cpu?machine=10.0.0.9:a", "nodes.json") == {"c": 2, "a": 1}


def test_one_sample_of_each_node_needs_no_time():
    for node, slots in ("node1", [3]), ("node2", []), ("node3", [1, 2]):
        rows = "".join(f"shop_web.{slot}.x   50.00%   80MiB / 4GiB\n" for slot in slots)
        Path(node).write_text(f"NAME   CPU %   MEM USAGE / LIMIT\n{rows}")
    trace, _, doubts = bind("shop.yml + node1 + node2 + node3")
    assert (count_on_nodes(trace), doubts) == ({"shop_web": {"node-1": 1, "node-3": 2}}, "")
    Path("node1").write_text(Path("node1").read_text() * 2)
    with pytest.raises(api.InvalidSpec, match="the samples have no times"):
        open_trace("shop.yml + node1")
