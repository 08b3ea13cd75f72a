"""A table of nodes gives them their roles, and the labels that the workload names."""

import json
from pathlib import Path

import pytest
from support.command_line import run_command

from swarmlab import api
from swarmlab.laboratory.traces.sources import open_cluster, open_trace, with_cluster

NODES = "hostname,Role,cpus,memory,Zone,disk,ip\nw1,worker,8,16GB,a,ssd,1\nhead,Manager,2,4GB,b,,2\n"


@pytest.fixture(autouse=True)
def _in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read_labels(placement, nodes=NODES, *, is_joined=False):
    Path("nodes.csv").write_text(nodes)
    Path("app.yml").write_text(f"services: {{web: {{image: web, deploy: {{placement: {placement}}}}}}}")
    workload, cluster = ("app.yml + nodes.csv", "") if is_joined else ("app.yml", "nodes.csv")
    return [dict(machine.labels) for machine in with_cluster(open_trace(workload), cluster, 0)[0].machines]


def test_a_column_of_roles_counts_and_the_others_do_not():
    assert read_labels("{}") == [{"node.role": "worker"}, {"node.role": "manager"}]


def test_a_table_without_a_manager_gets_an_error_about_its_column():
    read_labels("{constraints: [node.role == manager]}", NODES.replace("Manager", "worker"))
    words = ["ab", "--workload=app.yml", "--cluster=nodes.csv", "--candidate=binpack", "--seeds=2", "--jobs=1"]
    assert "FILE?ignore=role drops the column" in " ".join(run_command(words).err.split())


def test_other_roles_are_only_labels():
    nodes = NODES.replace("Manager", "db")
    assert read_labels("{constraints: [node.labels.role == db]}", nodes) == [{"role": "worker"}, {"role": "db"}]


@pytest.mark.parametrize("is_joined", [False, True])
@pytest.mark.parametrize(
    ("placement", "key", "values"),
    [
        ("{constraints: [node.labels.disk==ssd]}", "disk", ["ssd", None]),
        ("{constraints: [engine.labels.disk != hdd]}", "engine.labels.disk", ["ssd", None]),
        ("{preferences: [{spread: node.labels.zone}]}", "zone", ["a", "b"]),
    ],
)
def test_a_column_that_the_workload_names_is_a_label(placement, key, values, is_joined):
    labels = read_labels(placement, is_joined=is_joined)
    assert [own.get(key) for own in labels] == values
    assert labels[0].keys() == {"node.role", key}


def test_the_column_of_labels_takes_precedence():
    nodes = "name,cpus,memory,role,zone,labels\nw1,1,1GB,worker,a,zone=b|node.role=manager\n"
    assert read_labels("{constraints: [node.labels.zone == a]}", nodes) == [{"zone": "b", "node.role": "manager"}]


def test_the_rules_of_a_pod_name_columns():
    spec = {"nodeSelector": {"disk": "ssd", "topology.kubernetes.io/zone": "a"}, "containers": [{"name": "web"}]}
    Path("pod.json").write_text(
        json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec})
    )
    Path("nodes.csv").write_text(NODES)
    trace, _ = with_cluster(open_trace("pod.json"), "nodes.csv", 0)
    assert trace.machines[0].labels == {"node.role": "worker", "disk": "ssd", "zone": "a"}


@pytest.mark.parametrize(
    ("text", "export"),
    [
        (
            "ID   HOSTNAME  STATUS  AVAILABILITY  MANAGER STATUS\nx1 *  m1  Ready  Active  Leader\n",
            "docker node inspect",
        ),
        ("NAME  STATUS  ROLES  AGE  VERSION\nw1  Ready  <none>  3d  v1.33.1\n", "kubectl get nodes -o json"),
    ],
)
def test_a_listing_without_sizes_names_the_export(text, export):
    Path("nodes.txt").write_text(text)
    with pytest.raises(api.InvalidSpec, match=f"wanted: the output of '{export}"):
        open_cluster("nodes.txt")


@pytest.mark.parametrize(("column", "is_doubted"), [("execution_duration", True), ("cost", False)])
def test_endless_tasks_beside_an_unread_run_time_are_doubted(column, is_doubted):
    Path("tasks.csv").write_text(f"arrival,cpus,memory,{column}\n0,1,1GB,5\n1,1,1GB,7\n")
    assert ("no task ends" in "".join(open_trace("tasks.csv").about.get("doubts", ()))) == is_doubted
