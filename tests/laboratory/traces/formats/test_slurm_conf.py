"""Sites of Slurm as administrators write them, and as `scontrol` shows them."""

import json

import pytest

from swarmlab import api
from swarmlab.laboratory.traces.formats.slurm_conf_text import expand_hosts
from swarmlab.laboratory.traces.sources import open_machines
from swarmlab.laboratory.traces.trace import amounts


@pytest.fixture
def read(tmp_path):
    def write_and_read(text):
        (tmp_path / "slurm.conf").write_text(text)
        return open_machines(str(tmp_path / "slurm.conf"))

    return write_and_read


def describe(machines):
    return {one.name: (*amounts(one.resources).values(), one.labels["slurm.partitions"]) for one in machines}


def test_ranges_of_names():
    assert expand_hosts("c[08-10,3],r[1-2]n[1,2]x,a") == [
        "c08",
        "c09",
        "c10",
        "c3",
        "r1n1x",
        "r1n2x",
        "r2n1x",
        "r2n2x",
        "a",
    ]


def test_includes_defaults_sets_and_any_case(read, tmp_path):
    (tmp_path / "lab-nodes.conf").write_text(
        "nodename=default sockets=2 CoresPerSocket=4 \\\n  ThreadsPerCore=2 RealMemory= 2048 # CPUs=1\n"
        "NodeName=c[1-3],login\n"
        "NodeName=g1 CoreSpecCount=1 MemSpecLimit=1024 Gres=gpu:A100:2,gpu:t4,mps:100 Feature=ib,big\n"
        "NodeName=old Procs=3 Features= Weight=5\nNodeName=next State=FUTURE\n"
    )
    machines, notes = read(
        "ClusterName=lab\nAccountingStoragePass=secret\nPriorityWeightAge = 5\nINCLUDE /etc/slurm/%c-nodes.conf\n"
        'NodeSet=fast Feature=ib\nDownNodes=c3 Reason="no fan"\nPartitionName=DEFAULT MaxTime=60\n'
        "PartitionName=main Nodes=c[1-3],old,next,fast\nPartitionName=gpu Nodes=fast MaxTime=5\n"
    )
    usual = 16, 2**31, "main"
    assert describe(machines) == {"c1": usual, "c2": usual, "g1": (14, 2**30, 3, "main,gpu"), "old": (3, 2**31, "main")}
    assert json.loads(machines[0].labels["slurm.site"]) == {
        "unmodelled": ["mps"],
        "settings": {"priorityweightage": "5"},
        "partitions": {"main": {"maxtime": "60"}, "gpu": {"maxtime": "5"}},
    }
    assert [note.rpartition("(")[2] for note in notes] == ["c3, next)", "login)", "mps)", "g1)"]


def test_scontrol_with_several_lines_for_a_node(read):
    machines, notes = read(
        "NodeName=g1 Arch=x86_64 CoresPerSocket=8\n   CPUAlloc=0 CPUEfctv=14 CPUTot=16\n   Gres=gpu:v100:4(S:0,1)\n"
        "   OS=Linux 5.4 #1 SMP\n   RealMemory=1024\n   State=IDLE+DRAIN\n   Partitions=a,b\n   AllocTRES=\n"
        "   Reason=found RealMemory=5 [root@2026-01-01]\n"
    )
    assert describe(machines) == {"g1": (14, 2**30, 4, "a,b")}
    assert "out of service at the export" in notes[1]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("", "no NodeName"),
        ("Include nodes.conf", ":2: includes nodes.conf, which does not exist"),
        ("Include slurm.conf", "includes itself"),
        ("NodeName={{ name }}", "a placeholder of a template"),
        ("NodeName=a CPUs=$N", r"cpus is '\$N', wanted: a whole number"),
        ("NodeName=a CPUs=0", "0 CPUs"),
        ("NodeName=a, b", "lists without blanks"),
        ("NodeName=a,a", "a is defined twice"),
        ("NodeName=a[3-1]", "wanted: names such as"),
        ("NodeName=a[1-3", "wanted: names such as"),
        ("NodeName=a[1-9999]b[1-9999]", "at most 1,000,000 nodes"),
        ("NodeName=a State=DOWN", "no node can run jobs"),
        ("NodeName=a\nPartitionName=p Nodes=b", ":3: Nodes has b"),
        ("NodeName=a Gres=gpu:$N", "wanted: GPUs such as"),
        ("NodeName=a Gres=gpu:4:a100", "wanted: GPUs such as"),
        ("NodeName=a Gres=gpu:a100:four", "wanted: GPUs such as"),
        ("NodeName=a Gres=gpu:no_consume:1", "wanted: GPUs such as"),
        ("NodeName=a CpuSpecList=1]x[2", "wanted: numbers such as"),
        ("AccountingStorageEnforce=qos, limits", "a blank beside a comma"),
        ("SchedulerParameters=defer ,bf_window=5", "a blank beside a comma"),
        ("some words", "no setting"),
    ],
)
def test_a_refusal_names_its_cause(read, line, error):
    with pytest.raises((api.InvalidSpec, api.NotFound), match=error):
        read(f"ClusterName=lab\n{line}\n")


@pytest.mark.parametrize("indent", ["", "    "])
def test_scontrol_that_was_pasted_with_other_indents(read, indent):
    lines = ["CPUAlloc=0 CPUTot=16", "RealMemory=1024 Sockets=2 Boards=2", "Partitions=p"]
    lines = ["# NodeName=old", "NodeName=a CoresPerSocket=8", *lines, "NodeName=b", *lines]
    machines, _ = read("".join(f"{indent}{line}\n" for line in lines))
    assert describe(machines) == {"a": (16, 2**30, "p"), "b": (16, 2**30, "p")}


@pytest.mark.parametrize(
    ("keys", "cpus"),
    [("Boards=2 Sockets=2", 32), ("CpuSpecList=0,2", 4), ("CpuSpecList=0-1", 6), ("CPUs=4 CpuSpecList=0-1", 3)],
)
def test_boards_and_reserved_cores(read, keys, cpus):
    [machine], _ = read(f"NodeName=a CoresPerSocket=4 ThreadsPerCore=2 {keys}")
    assert machine.resources.nano_cpus == cpus * 10**9


@pytest.mark.parametrize(
    ("line", "note"),
    [
        ("PriorityWeightFairshar=0", "(priorityweightfairshar)"),
        ("ShedulerType=sched/builtin", "(shedulertype)"),
        ("bf_window=60", "(bf_window)"),
        ("NodeName=b CPUs=2 RealMemroy=9", "(realmemroy)"),
        ("PartitionName=p Nodes=a PriorityTeir=2", "(priorityteir)"),
        ("NodeName=b", "which get one CPU: 1 (b)"),
        ("FastSchedule=0", "other sizes"),
        ("MaxNodeCount=9", "more nodes"),
    ],
)
def test_a_line_that_may_mislead_gets_a_note(read, line, note):
    _, [only] = read(f"SuspendTimeout=5\nPrEpParameters=x\nSchedulerPort=1\nNodeName=a CPUs=2\n{line}\n")
    assert note in only
