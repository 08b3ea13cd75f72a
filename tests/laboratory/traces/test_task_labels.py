"""Task labels: reading, storing, `select` and `classify`. And `scale` for reservations alone."""

import json
import re
from pathlib import Path

import numpy as np
import pytest

from swarmlab import api
from swarmlab.laboratory.traces.formats.csv_format import write_csv
from swarmlab.laboratory.traces.formats.json_format import write_json
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.laboratory.traces.steps.overcommit import scale_reservations
from swarmlab.laboratory.traces.task_labels import labels_of, list_label_keys, to_label_fields
from swarmlab.laboratory.traces.trace import Trace, is_service, with_columns

DLRM = (
    "instance_sn,role,app_name,cpu_request,gpu_request,rdma_request,memory_request,max_instance_per_node,"
    "creation_time,scheduled_time,deletion_time"
)
#: {format: (a file whose later task comes first, the labels of its tasks by arrival)}
SOURCES = {
    "openb": (
        "name,cpu_milli,memory_mib,num_gpu,gpu_milli,qos,creation_time\n"
        "a,1000,64,0,0,LS,9\nbad,x,64,0,0,Burstable,1\nb,1000,64,0,0,BE,2\nc,1000,64,0,0,,3",
        [{"qos": "BE"}, {}, {"qos": "LS"}],
    ),
    "google2011": (
        "9,,1,0,,0,u,3,9,0.1,0.1,0,0\n2,,2,0,,0,u,0,1,0.1,0.1,0,0\n12,,2,0,,8,u,0,2,0.1,0.1,0,0",
        [{"scheduling_class": "0", "priority": "1"}, {"scheduling_class": "3", "priority": "9"}],
    ),
    "google2019": (
        "time,type,collection_id,instance_index,priority,resource_request.cpus\n9,0,1,0,200.0,0.1\n2,0,2,0,0,0.1",
        [{"priority": "0"}, {"priority": "200"}],
    ),
    "vmtable": (
        "a,s,d,300,900,9,3,8,Interactive,1,2\nb,s,d,0,900,9,3,8,Unknown,1,2",
        [{"category": "Unknown"}, {"category": "Interactive"}],
    ),
    "alibaba2018": (
        "M1,1,j_1,1,Terminated,9,20,100,0.4\nM1,2,j_2,12,Terminated,2,20,100,0.4",
        [{"task_type": "12"}, {"task_type": "12"}, {"task_type": "1"}],
    ),
    "alibaba2025": (f"{DLRM}\ni,HN,a,1,0,0,1,-1,9,,\nj,CN,a,1,0,0,1,-1,2,,", [{"role": "CN"}, {"role": "HN"}]),
    "pai": ("a,worker,1,Terminated,9,20,100,1,,\nb,ps,1,Terminated,2,20,100,1,,", [{"role": "ps"}, {"role": "worker"}]),
    "functions": (
        "HashApp,HashFunction,Trigger,1,2,3,4,5,6,7,8,9,10\na,f,http,0,2,0,0,0,0,0,0,0,0\na,g,timer,1,0,0,0,0,0,0,0,0,0",
        [{"trigger": "timer"}, {"trigger": "http"}, {"trigger": "http"}],
    ),
    "swf": (
        "1 9 0 5 1 -1 -1 -1 9 -1 1 1 1 1 1 2 -1 -1\n2 2 0 5 1 -1 -1 -1 9 -1 1 1 1 1 1 -1 -1 -1",
        [{}, {"partition": "2"}],
    ),
    "slurm": ("JobID|QOS|Submit|Elapsed|AllocCPUS\n1|high|9|60|1\n2|low|2|60|1", [{"qos": "low"}, {"qos": "high"}]),
    "csv": (
        "arrival,lifetime,cpus,QoS,job_type,task_labels\n9,5,1,LS,HP,team=a|qos=gold\n2,5,1,BE,,",
        [{"qos": "BE"}, {"qos": "gold", "class": "HP", "team": "a"}],
    ),
}
CLASSES = "arrival,lifetime,cpus,qos\n0,5,1,LS\n1,5,1,BE\n2,5,2,Burstable\n3,5,1,\n4,5,1,LS"


def read(folder: Path, text: str, rest: str = "", form: str = "csv") -> Trace:
    (folder / "input").write_text(text + "\n")
    return open_trace(f"{form}:{folder / 'input'}{rest}")


def list_labels(trace: Trace) -> list[dict[str, str]]:
    return [dict(labels_of(trace, task)) for task in range(len(trace))]


def list_qos(trace: Trace) -> list[str | None]:
    return [labels.get("qos") for labels in list_labels(trace)]


@pytest.mark.parametrize("form", SOURCES)
def test_labels_survive_reading_and_storing(tmp_path, form):
    text, wanted = SOURCES[form]
    trace = read(tmp_path, text, form=form)
    write_json(trace, tmp_path / "trace.json")
    write_csv(trace, tmp_path / "tables")
    for found in (trace, open_trace(str(tmp_path / "trace.json")), open_trace(str(tmp_path / "tables"))):
        assert list_labels(found) == wanted
        assert any(map(is_service, found.kinds)) == (form == "alibaba2025")
        assert len(found.kinds) == (2 if form == "alibaba2025" else 1)


def test_a_stored_trace_with_labels_is_private_and_has_a_version_that_earlier_releases_refuse(tmp_path):
    for name, rest in (("labeled", ""), ("plain", " | classify:qos=")):
        write_json(read(tmp_path, CLASSES, rest), tmp_path / name)
    assert [json.loads((tmp_path / name).read_text())["version"] for name in ("labeled", "plain")] == [6, 1]
    assert (tmp_path / "labeled").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("label_sets", "codes", "error"),
    [
        ([{"a": "b"}], None, "no task has one"),
        ([{"a": "b"}], [1], "label_set 1, wanted: below 1"),
        ([{"swarmlab.job": "b"}], [0], "the key 'swarmlab.job'"),
    ],
)
def test_invalid_labels_in_json_are_refused(tmp_path, label_sets, codes, error):
    tasks = {"at": [0], "kind": [0], "lifetime": [1], "batch": [0], "label_set": codes}
    document = {"format": "swarmlab-trace", "version": 6, "name": "x", "kinds": [{"name": "a"}], "tasks": tasks}
    with pytest.raises(api.InvalidSpec, match=error):
        read(tmp_path, json.dumps(document | {"label_sets": label_sets}), form="json")


def test_a_table_neither_reads_a_reserved_key_nor_writes_a_separator(tmp_path):
    with pytest.raises(
        api.InvalidSpec, match=r"without the prefix 'swarmlab\.'.*invalid=skip to go on without task_labels"
    ):
        read(tmp_path, "arrival,cpus,task_labels\n0,1,a=b\n1,1,swarmlab.priority=3")
    trace = read(tmp_path, "arrival,lifetime,cpus,tier\n0,5,1,a|b\n1,5,1,c", "?class=tier")
    with pytest.raises(api.InvalidSpec, match=r"'class' = 'a\|b', wanted: a name that ends in .json"):
        write_csv(trace, tmp_path / "tables")


@pytest.mark.parametrize(
    ("rest", "wanted"),
    [
        ("| select:qos=LS", ["LS", "LS"]),
        ("| select:qos=BE,Burstable", ["BE", "Burstable"]),
        ("| classify:qos=other", ["LS", "BE", "Burstable", "other", "LS"]),
        ("| classify:qos=", [None] * 5),
        ("| slice:1s-3s | inflate:2", ["BE", "BE", "Burstable", "Burstable"]),
        ("| first:2 + services:1,replicas=1 | classify:qos=new", ["LS", "new", "BE"]),
        ("| jobs:qos=1 | services", ["LS", "BE", "Burstable", "qos-1", "LS"]),
        ("| jobs | select:swarmlab.job=2", ["BE"]),
    ],
)
def test_transforms_keep_each_label_with_its_task(tmp_path, rest, wanted):
    assert list_qos(read(tmp_path, CLASSES, f" {rest}")) == wanted


@pytest.mark.parametrize(
    ("step", "error"),
    [
        ("select:qso=LS", "no task has the label 'qso', wanted: one of qos; did you mean 'qos'?"),
        ("select:qos=LS,ls", "no task has qos=ls, wanted: one of BE, Burstable, LS"),
        ("classify:qos= | select:qos=LS", "wanted: a workload with labels"),
        ("inflate:5 | jobs | select:swarmlab.job=x", "19, 20 and 5 more"),
        ("select:qos", "wanted: one KEY=VALUE"),
        ("select:qos=LS,team=a", "wanted: one KEY=VALUE"),
        ("classify:qos", "wanted: one KEY=VALUE"),
        ("classify:a=b,c=d", "wanted: one KEY=VALUE"),
        ("classify:swarmlab.gang=true", "does not begin with 'swarmlab.'"),
        ("classify:team=", "no task label 'team' can be removed, wanted: one of qos, or a value"),
        ("classify:qos= | classify:qos=", "can be removed, wanted: a value"),
    ],
)
def test_errors_list_what_exists(tmp_path, step, error):
    with pytest.raises(api.InvalidSpec, match=re.escape(error)):
        read(tmp_path, CLASSES, f" | {step}")


@pytest.mark.parametrize(("other", "wanted"), [("c", "one of c"), ("c,d", "a label with other values")])
def test_a_value_with_a_comma_is_not_offered(tmp_path, other, wanted):
    with pytest.raises(api.InvalidSpec, match=f"wanted: {wanted}; a comma separates values, so rename 'a,b'"):
        read(tmp_path, f'arrival,cpus,class\n0,1,"a,b"\n1,1,"{other}"', " | select:class=a,b")


@pytest.mark.parametrize("header", ["class", "job_type", "task_labels"])
@pytest.mark.parametrize(
    "text",
    [
        "arrival,lifetime,{}\n0,10,k=a\n1,10,k=b",
        "arrival,lifetime,memory,{}\n0,10,1GiB,k=a\n1,10,1GiB,k=b",
        "job,arrival,lifetime,{}\n1,0,10,k=a\n2,1,10,k=b",
        "pid,burst,{}\n1,10,k=a\n2,20,k=b",
    ],
)
def test_a_label_column_gives_the_tasks_that_an_unknown_column_gives(tmp_path, header, text):
    labeled, plain = read(tmp_path, text.format(header)), read(tmp_path, text.format("color"))
    assert all(list_labels(labeled))
    assert (labeled.kinds, labeled.jobs) == (plain.kinds, plain.jobs)
    assert labeled.lifetime.tolist() == plain.lifetime.tolist()


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("arrival,lifetime,qos\n0,10,a\n1,10,b", "no task requests anything"),
        ("cpus,memory,class\n1,1GiB,1\n2,1GiB,2", "no column has run times"),
    ],
)
def test_a_label_column_does_not_hide_a_missing_column(tmp_path, text, error):
    with pytest.raises(api.InvalidSpec, match=error):
        read(tmp_path, text)


def test_free_text_in_task_labels_is_ignored_with_a_note(tmp_path):
    trace = read(tmp_path, "arrival,lifetime,cpus,task_labels\n0,10,1,gold\n1,10,1,cat")
    assert list_labels(trace) == [{}, {}]
    assert "task_labels is not used: it has 'gold'" in str(trace.about["notes"])
    assert list_labels(read(tmp_path, "arrival,cpus,task_labels\n0,1,a=b\n1,1,NULL")) == [{"a": "b"}, {}]


def test_replicas_have_the_labels_of_their_service(tmp_path):
    text = "arrival,cpus,service,qos,labels\n0,1,web,LS,\n1,1,web,BE,\n2,1,,BE,\n3,1,db,BE,qos=own"
    trace = read(tmp_path, text)
    assert list_qos(trace) == ["LS", "LS", "BE", None]
    assert trace.about["notes"][-1].endswith("instead of their own: 1")
    assert [len(read(tmp_path, text, f" | select:qos={value}")) for value in ("LS", "BE", "own")] == [2, 1, 1]


def test_the_keys_include_a_qos_that_only_some_jobs_have(tmp_path):
    assert list_label_keys(read(tmp_path, "job,arrival,lifetime,cpus,qos\na,0,5,1,high\nb,1,5,1,")) == ["qos"]


def test_a_table_writes_no_key_with_an_equals_sign(tmp_path):
    trace = with_columns(read(tmp_path, "arrival,cpus\n0,1"), label_sets=[{"a=b": "c"}])
    with pytest.raises(api.InvalidSpec, match=r"'a=b' = 'c', wanted: a name that ends in .json"):
        write_csv(trace, tmp_path / "tables")


def test_a_trace_without_tasks_has_the_empty_set_of_labels_and_can_be_scaled(tmp_path):
    empty = with_columns(read(tmp_path, CLASSES), tasks=np.zeros(0, np.intp))
    assert empty.label_sets == to_label_fields([], slice(None))["label_sets"] == ({},)
    assert len(scale_reservations(empty, 0.5, None)) == 0


def list_usage(trace: Trace, second: int) -> list[tuple[float, float]]:
    """Return the CPUs and GiB that each task uses at this time, by the rules of `UsageCurves`."""
    found = []
    for kind, curve in zip(trace.kind, trace.curve, strict=True):
        used = [trace.kinds[kind].resources.nano_cpus, trace.kinds[kind].resources.memory_bytes]
        for row in range(len(trace.usage.at)) if trace.usage else ():
            if trace.usage.curve[row] == curve and trace.usage.at[row] <= second * api.SECOND:
                used = [old if new < 0 else new for old, new in zip(used, trace.usage.amounts[:, row], strict=True)]
        found.append((used[0] / 1e9, used[1] / 2**30))
    return found


@pytest.mark.parametrize(
    "source",
    [
        "services:3,cpu=choice:2:4",
        "services:3,cpu=2 | usage:span=20m",
        "services:2,cpu=2 | usage:span=20m,memory=0.5 + services:2,cpu=4,name=other",
    ],
)
@pytest.mark.parametrize(("step", "cpus", "memory"), [("cpus=0.5", 0.5, 1), ("memory=0.25", 1, 0.25)])
def test_overcommit_changes_reservations_and_no_usage(source, step, cpus, memory):
    old, new = open_trace(source), open_trace(f"{source} | scale:{step}")
    wanted = [
        api.Resources(kind.resources.nano_cpus * cpus, kind.resources.memory_bytes * memory) for kind in old.kinds
    ]
    assert [kind.resources for kind in new.kinds] == wanted
    assert new.span == old.span
    for second in (0, 700):
        assert list_usage(new, second) == list_usage(old, second)
