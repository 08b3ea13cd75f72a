"""A node label has the same effect under each of its names.

| where it is written | what reads it |
|---|---|
| a shape, the transform `machines`, a stored trace | hard, soft and default spreading; selectors and node affinity |
| a table's column `labels`, or a column of its own | the constraints and preferences of a stack |
| an export | `failures:by=`, `speed.domain`, `speed.label`, the labels of power and roles |
| a scenario's `nodes`, `join` and `label` | plugins, by the name as written |
"""

import json
from collections import Counter
from itertools import product

import msgspec
import pytest
import yaml
from support.command_line import run_command

from swarmlab.api import InvalidSpec
from swarmlab.api.label_keys import to_label_key, with_label_keys
from swarmlab.formats.kubernetes.objects import KubernetesNode
from swarmlab.formats.kubernetes.workloads import to_node
from swarmlab.laboratory.python_run import run_workload
from swarmlab.laboratory.traces.nodes.machines import parse_machines, to_node_labels
from swarmlab.laboratory.traces.sources import open_trace, with_cluster
from swarmlab.sim.scenarios.scenario_runner import run_scenario

ZONE, CAPACITY = "topology.kubernetes.io/zone", "karpenter.sh/capacity-type"
ZONE_NAMES = (ZONE, "zone", "node.labels.zone", f"node.labels.{ZONE}")
CAPACITY_NAMES = (CAPACITY, "karpenter.sh.capacity-type", "node.labels.karpenter.sh.capacity-type")
#: Six tasks, if the first node is a zone of its own.
EVEN_ZONES = {"node-1": 3, "node-2": 1, "node-3": 1, "node-4": 1}
FAILURES = "failures:mtbf=1h,mttr=5m,span=1d"
JOB = "job,arrival,lifetime,requested,count,cpus\n1,0,100,900,2,8\n"


@pytest.fixture
def write(tmp_path):
    def write_file(name, content):
        path = tmp_path / name
        dump = json.dumps if path.suffix == ".json" else yaml.safe_dump
        path.write_text(content if isinstance(content, str) else dump(content))
        return str(path)

    return write_file


def deployment(replicas, **fields):
    container = {"name": "main", "image": "app", "resources": {"requests": {"cpu": "250m", "memory": "128Mi"}}}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container], **fields}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}


def spread_over(key, when):
    selector = {"matchLabels": {"app": "web"}}
    term = {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": when, "labelSelector": selector}
    return {"topologySpreadConstraints": [term]}


def node(name, labels):
    metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, **labels}}
    status = {"allocatable": {"cpu": "8", "memory": "16Gi", "pods": "110"}}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}


def export(key, values):
    nodes = [node(f"node-{number}", {key: value}) for number, value in enumerate(values, 1)]
    return {"apiVersion": "v1", "kind": "List", "items": nodes}


def stack(replicas, **placement):
    return {"services": {"web": {"image": "app", "deploy": {"replicas": replicas, "placement": placement}}}}


def place(workload, cluster):
    """Return the number of tasks on each node that has some."""
    result = run_command(["sim", "place", workload, "--cluster", cluster, "-q", "-o", "json"])
    assert result.code == 0, result.err
    return {row["node"]: sum(row["tasks"].values()) for row in json.loads(result.out)}


def list_outages(text, **arguments):
    return [(event.at, event.machine, event.event) for event in open_trace(text, **arguments).events]


@pytest.mark.parametrize("name", ZONE_NAMES)
@pytest.mark.parametrize("when", ["DoNotSchedule", "ScheduleAnyway", "by default"])
def test_pods_spread_over_the_zones_of_a_shape(name, when, write):
    fields = {} if when == "by default" else spread_over(ZONE, when)
    cluster = f"1x4cpu/16GiB@{name}=a+3x4cpu/16GiB@{name}=b"
    assert place(write("web.json", deployment(6, **fields)), cluster) == EVEN_ZONES


@pytest.mark.parametrize("name", ["kubernetes.io/arch", "kubernetes.io.arch", "node.labels.kubernetes.io.arch"])
@pytest.mark.parametrize(("wanted", "counts"), [("arm64", {"node-1": 2}), ("amd64", {"node-2": 2})])
def test_an_architecture_replaces_the_usual_one(name, wanted, counts, write):
    workload = write("web.json", deployment(2, nodeSelector={"kubernetes.io/arch": wanted}))
    assert place(workload, f"1x4cpu/16GiB@{name}=arm64+1x4cpu/16GiB") == counts


@pytest.mark.parametrize("name", CAPACITY_NAMES)
@pytest.mark.parametrize("source", ["shape", "labels", "column", "stored"])
def test_pods_avoid_and_prefer_spot_nodes(name, source, write):
    size = {"cpus": 4, "memory": 2**34}
    machines = [{"name": "node-1", "labels": {name: "spot"}, **size}, {"name": "node-2", **size}]
    stored = {"format": "swarmlab-trace", "version": 1, "name": "spot", "machines": machines}
    cluster = {
        "shape": f"1x4cpu/16GiB@{name}=spot+1x4cpu/16GiB",
        "labels": write("labels.csv", f"name,cpus,memory,labels\nnode-1,4,16GiB,{name}=spot\nnode-2,4,16GiB,\n"),
        "column": write("column.csv", f"name,cpus,memory,{name}\nnode-1,4,16GiB,spot\nnode-2,4,16GiB,\n"),
        "stored": write("stored.json", stored),
    }[source]
    others = {"matchExpressions": [{"key": CAPACITY, "operator": "NotIn", "values": ["spot"]}]}
    spot = {"matchExpressions": [{"key": CAPACITY, "operator": "In", "values": ["spot"]}]}
    avoids = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [others]}}
    prefers = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": spot}]}
    assert place(write("avoids.json", deployment(2, affinity={"nodeAffinity": avoids})), cluster) == {"node-2": 2}
    assert place(write("prefers.json", deployment(2, affinity={"nodeAffinity": prefers})), cluster) == {"node-1": 2}


@pytest.mark.parametrize(
    ("name", "key"), [*product(ZONE_NAMES, ["zone", ZONE]), ("example.com/tier", "example.com/tier")]
)
def test_a_stack_spreads_over_a_label(name, key, write):
    workload = write("stack.yml", stack(6, preferences=[{"spread": f"node.labels.{key}"}]))
    assert place(workload, f"1x4cpu/16GiB@{name}=a+3x4cpu/16GiB@{name}=b") == EVEN_ZONES


@pytest.mark.parametrize("name", CAPACITY_NAMES)
def test_a_constraint_matches_a_label(name, write):
    workload = write("stack.yml", stack(2, constraints=["node.labels.karpenter.sh.capacity-type==spot"]))
    assert place(workload, f"1x4cpu/16GiB+1x4cpu/16GiB@{name}=spot") == {"node-2": 2}


@pytest.mark.parametrize("name", ZONE_NAMES)
def test_plain_pods_spread_over_the_zones_of_a_column(name, write):
    rows = (f"node-{number},8,16GiB,{zone}" for number, zone in enumerate("abbb", 1))
    table = write("nodes.csv", "\n".join([f"name,cpus,memory,{name}", *rows]))
    assert place(write("web.yaml", deployment(6)), table) == EVEN_ZONES


def test_the_note_on_further_columns_has_their_titles(write):
    table = write("nodes.csv", f"name,cpus,memory,role,{CAPACITY}\nnode-1,8,16GiB,worker,spot")
    [note] = with_cluster(open_trace(write("web.yaml", deployment(1))), table, 0)[1]
    assert f"further columns: {CAPACITY}. Each counts only if" in note


def test_the_column_labels_takes_precedence_under_any_name(write):
    workload = write("stack.yml", stack(2, constraints=["node.labels.zone==a"]))
    cluster = write("nodes.csv", f"name,cpus,memory,labels,zone\nnode-1,4,8GiB,{ZONE}=a,b\nnode-2,4,8GiB,{ZONE}=b,a\n")
    assert place(workload, cluster) == {"node-1": 2}


def test_pods_spread_over_the_plain_label_zone_of_real_nodes(write):
    workload = write("web.json", deployment(6, **spread_over("zone", "ScheduleAnyway")))
    assert place(workload, write("nodes.json", export("zone", "abbb"))) == EVEN_ZONES


@pytest.mark.parametrize(("labels", "zone"), [({"zone": "b"}, "b"), ({ZONE: "a", "zone": "b"}, "a")])
def test_a_plain_zone_keeps_its_key_with_an_underscore(labels, zone):
    found = to_node(msgspec.convert(node("n1", labels), KubernetesNode)).spec.annotations.labels
    assert (found["zone"], found["zone_"]) == (zone, "b")


@pytest.mark.parametrize("by", ZONE_NAMES)
def test_zones_fail_together(by, write):
    wanted = list_outages(f"poisson:tasks=1 | machines:4x8cpu/16GiB@rack=r1..r2 | {FAILURES},by=rack")
    assert set(Counter(at for at, _, _ in wanted).values()) == {2}
    clusters = [f"4x8cpu/16GiB@{name}=z1..z2" for name in ZONE_NAMES]
    for shape in clusters:
        assert list_outages(f"poisson:tasks=1 | machines:{shape} | {FAILURES},by={by}") == wanted
    wanted = list_outages(f"poisson:tasks=1 | {FAILURES},by=rack", cluster="4x8cpu/16GiB@rack=r1..r2")
    rows = "".join(f"n{number},8,16GiB,{zone}\n" for number, zone in enumerate("abab"))
    clusters += [write("nodes.json", export(ZONE, "abab")), write("nodes.csv", f"name,cpus,memory,{ZONE}\n{rows}")]
    for cluster in clusters:
        assert list_outages(f"poisson:tasks=1 | {FAILURES},by={by}", cluster=cluster) == wanted


@pytest.mark.parametrize(
    ("labels", "wanted"),
    [
        ("@disk=ssd,zone=a", "a label that some machine has: zone, disk"),
        ("", "a label of the machines"),
    ],
)
def test_failures_refuse_a_label_that_no_machine_has(labels, wanted):
    with pytest.raises(InvalidSpec, match=f"failures: by is 'zoen', wanted: {wanted}"):
        open_trace(f"poisson:tasks=1 | machines:2x1cpu/1GiB{labels} | {FAILURES},by=zoen")


@pytest.mark.parametrize("by", ["", ",by=rack", ",by=kubernetes.io/hostname", ",by=node.hostname"])
def test_machines_without_a_shared_value_fail_independently(by):
    outages = list_outages(f"poisson:tasks=1 | machines:1x1cpu/1GiB@rack=a+3x1cpu/1GiB | {FAILURES}{by}")
    assert {machine for _, machine, _ in outages} == {0, 1, 2, 3}
    assert len({at for at, _, _ in outages}) == len(outages)


@pytest.mark.parametrize("domain", ZONE_NAMES)
def test_a_job_is_slower_across_zones(domain, write):
    settings = {"plugins": ["speed"], "parameters": {"speed.domain": domain}}
    shapes = [f"2x8cpu/16GiB@{name}=z1..z2" for name in ZONE_NAMES]
    for cluster in (*shapes, write("nodes.json", export(ZONE, "ab"))):
        result = run_workload(write("job.csv", JOB), cluster, **settings)
        assert result.jobs[0].end_seconds == 200
        assert not [note for note in result.notes if "no effect" in note]


@pytest.mark.parametrize(("name", "option"), [("a.io/speed", "a.io.speed"), ("node.labels.a.io.speed", "a.io/speed")])
def test_a_job_has_the_speed_of_its_nodes(name, option, write):
    settings = {"plugins": ["speed"], "parameters": {"speed.label": option}}
    assert run_workload(write("job.csv", JOB), f"2x8cpu/16GiB@{name}=2", **settings).jobs[0].end_seconds == 50


def test_power_labels_take_the_prefix(write):
    def measure(prefix):
        cluster = f"2x8cpu/16GiB@{prefix}idle_watts=100,{prefix}price=2,{prefix}boot_time=1m"
        return run_workload(write("job.csv", JOB), cluster).metrics["node_cost"]

    assert measure("node.labels.") == measure("") > 0


def test_a_role_takes_the_prefix(write):
    workload = write("stack.yml", stack(2, constraints=["node.role==manager"]))
    assert place(workload, "1x4cpu/16GiB+1x4cpu/16GiB@node.labels.node.role=manager") == {"node-2": 2}


def test_a_node_keeps_the_name_as_written_and_a_trace_only_that():
    [machine] = parse_machines("1x1cpu/1GiB@example.com/tier=x")
    assert machine.labels == {"example.com/tier": "x"}
    assert to_node_labels(machine).items() >= {"example.com/tier": "x", "example.com.tier": "x"}.items()


@pytest.mark.parametrize("names", [(ZONE, "zone"), (ZONE, "node.labels.zone"), ("a/b", "a.b")])
def test_one_of_two_names_takes_precedence_in_any_order(names):
    labels = dict(zip(names, ("yields", "wins"), strict=True))
    for written in (labels, dict(reversed(labels.items()))):
        assert with_label_keys(written)[to_label_key(names[0])] == "wins"


def test_different_values_of_one_label_have_a_note():
    trace = open_trace("poisson:tasks=1")
    assert with_cluster(trace, f"2x1cpu/1GiB@{ZONE}=a,zone=a", 0)[1] == []
    assert with_cluster(trace, f"2x1cpu/1GiB@{ZONE}=a,zone=b", 0)[1] == [
        f"Machine node-1 has two values for one label: zone=b takes precedence over {ZONE}=a; give the label once"
    ]


def test_the_remedy_has_the_name_of_the_manifest(write):
    workload = write("web.json", deployment(2, nodeSelector={CAPACITY: "spot"}))
    result = run_command(["sim", "run", "--workload", workload, "--cluster", "2x4cpu/16GiB"])
    assert f"10x4cpu/16GiB@{CAPACITY}=spot" in " ".join((result.out + result.err).split())


@pytest.mark.parametrize(("first", "later"), [(ZONE, "zone"), ("zone", ZONE), ("node.labels.zone", ZONE)])
def test_scenarios_set_and_remove_a_label_by_any_name(first, later, write):
    def expect(at, **counts):
        return {"at": at, "expect": {"on": {"web": counts}}}

    scenario = {
        "until": "5m",
        "nodes": [{"name": "a", "labels": {first: "z"}}, {"name": "b", "labels": {first: "other"}}],
        "services": {"web": {"mode": "global", "constraints": ["node.labels.zone==z"]}},
        "events": [
            expect("50s", a=1, b=0),
            {"at": "1m", "join": {"name": "c", "labels": {first: "z"}}},
            expect("110s", a=1, b=0, c=1),
            {"at": "2m", "label": {"b": {later: "z"}}},
            expect("170s", a=1, b=1, c=1),
            {"at": "3m", "label": {"a": {later: None}}},
            {"at": "200s", "label": {"a": {"disk": "ssd"}}},
            expect("4m", a=0, b=1, c=1),
        ],
    }
    result = run_scenario(write("labels.yml", scenario))
    assert not result.failures
