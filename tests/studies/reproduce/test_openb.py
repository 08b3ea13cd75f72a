"""Importer of the openb trace, and the placement experiment with small lists."""

import json
from pathlib import Path

import pytest

from swarmlab.api import InvalidSpec, NotFound, Resources, generic_amount
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.cli.main import main
from swarmlab.laboratory.traces import TraceMachine
from swarmlab.laboratory.traces.formats.openb import OpenbTask, read_machines, read_tasks
from swarmlab.laboratory.traces.sources import open_machines
from swarmlab.studies.reproduce.openb_experiment import POINTS, POLICIES, published_allocation, run, typical_tasks

NODES = "sn,cpu_milli,memory_mib,gpu,model\n"
PODS = "name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec,qos,pod_phase,creation_time,deletion_time,scheduled_time\n"


def machine(name: str, cpu_milli: int, memory_mib: int, gpus: int = 0, model: str = "") -> TraceMachine:
    devices = tuple(generic_amount(f"gpu_{number}", 1000) for number in range(gpus))
    resources = Resources(cpu_milli * 10**6, memory_mib << 20, devices)
    return TraceMachine(name=name, resources=resources, labels={"model": model} if model else {})


def write_lists(folder: Path) -> tuple[Path, Path]:
    """Write 6 machines with 18 GPUs of two models, and 40 tasks of four kinds."""
    machines = [f"m{number},32000,131072,{2 + 2 * (number % 2)},{'AB'[number % 2]}" for number in range(6)]
    kinds = ["4000,8192,1,460,", "8000,16384,1,1000,A|B", "2000,4096,0,0,", "16000,32768,2,1000,B"]
    tasks = [f"p{number},{kinds[number % 4]},LS,Running,0,1,0" for number in range(40)]
    nodes, pods = folder / "nodes.csv", folder / "openb_pod_list_small.csv"
    nodes.write_text(NODES + "\n".join(machines) + "\n")
    pods.write_text(PODS + "\n".join(tasks) + "\n")
    return nodes, pods


# The importer


def test_machines_and_tasks_are_read(tmp_path: Path) -> None:
    nodes, pods = write_lists(tmp_path)
    machines, bad = read_machines(nodes)
    assert (len(machines), bad) == (6, [])
    assert machines[1] == machine("m1", 32000, 131072, 4, "B")
    tasks, bad = read_tasks(pods)
    assert (len(tasks), bad) == (40, [])
    assert tasks[:3] == [
        OpenbTask(cpu_milli=4000, memory_mib=8192, gpus=1, gpu_milli=460),
        OpenbTask(cpu_milli=8000, memory_mib=16384, gpus=1, gpu_milli=1000, models=("A", "B")),
        OpenbTask(cpu_milli=2000, memory_mib=4096),
    ]


def test_skipped_rows_have_file_line_and_reason(tmp_path: Path) -> None:
    nodes, pods = tmp_path / "nodes.csv", tmp_path / "pods.csv"
    nodes.write_text(NODES + "m0,1000,10,1,A\nm0,1000,10,1,A\nm1,x,10,1,A\nm2,1000\n,1,1,0,\nm3,1000,10,0,\n")
    machines, bad = read_machines(nodes)
    assert [machine.name for machine in machines] == ["m0", "m3"]
    assert [str(row) for row in bad] == [
        f"{nodes}:3: sn is 'm0', wanted: a unique name",
        f"{nodes}:4: cpu_milli is 'x', wanted: a whole number from 1 to 1000000000",
        f"{nodes}:5: 2 cells, wanted: 5",
        f"{nodes}:6: sn is '', wanted: a unique name",
    ]
    rows = ["p0,1,1,2,500,", "p1,1,1,1,0,", "p2,-1,1,0,0,", "p3,1,1,1,1001,", "p4,1,1,0,0,"]
    pods.write_text(PODS + "".join(f"{row},LS,Running,0,1,0\n" for row in rows))
    tasks, bad = read_tasks(pods)
    assert tasks == [OpenbTask(cpu_milli=1, memory_mib=1)]
    assert [str(row).partition(":")[2] for row in bad] == [
        "2: gpu_milli is 500 for 2 GPUs, wanted: 1000, only one GPU can be shared",
        "3: gpu_milli is 0 for 1 GPUs, wanted: from 1 to 1000",
        "4: cpu_milli is '-1', wanted: a whole number from 0 to 1000000000",
        "5: gpu_milli is '1001', wanted: a whole number from 0 to 1000",
    ]


def test_invalid_file_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(NotFound, match=r"gone\.csv: no such file"):
        read_tasks(tmp_path / "gone.csv")
    file = tmp_path / "file.csv"
    file.write_text("a,b\n1,2\n")
    with pytest.raises(InvalidSpec, match=r"file\.csv:1: no column sn, wanted: sn, cpu_milli"):
        read_machines(file)
    file.write_text(NODES + "m0,1\n")
    with pytest.raises(InvalidSpec, match=r"no valid row, 1 skipped; the first: .*:2: 2 cells"):
        read_machines(file)
    file.write_bytes(b"\xff\xfe\x00")
    with pytest.raises(InvalidSpec, match="wanted: a file saved as UTF-8"):
        read_machines(file)


def test_a_folder_with_machines_alone_has_no_unread_file(tmp_path: Path) -> None:
    (tmp_path / "openb_node_list_gpu_node.csv").write_text(f"{NODES}m0,1000,10,1,A\n")
    assert open_machines(str(tmp_path)) == ((machine("m0", 1000, 10, 1, "A"),), [])


# The experiment


@pytest.mark.parametrize("policy", POLICIES)
def test_same_seed_gives_the_same_placements_within_the_capacity(policy: str, tmp_path: Path) -> None:
    nodes, pods = write_lists(tmp_path)
    machines, tasks = read_machines(nodes)[0], read_tasks(pods)[0]
    first, second = (run(machines, tasks, policy, 7) for _ in range(2))
    assert first.allocation == second.allocation
    assert (first.tasks, first.placed) == (second.tasks, second.placed)
    assert first.placed < first.tasks
    assert list(first.allocation) == sorted(first.allocation)
    assert 50 < first.at(130) <= 100
    assert len(first.allocation) == len(POINTS)


def test_policies_get_the_same_arrivals(tmp_path: Path) -> None:
    nodes, pods = write_lists(tmp_path)
    machines, tasks = read_machines(nodes)[0], read_tasks(pods)[0]
    assert len({run(machines, tasks, policy, 3).tasks for policy in POLICIES}) == 1


def test_tasks_run_only_on_accepted_models() -> None:
    """All tasks need model B, which only one machine has."""
    machines = [machine(f"m{at}", 9000, 99, 2, "AB"[at == 2]) for at in range(3)]
    tasks = [OpenbTask(cpu_milli=1, memory_mib=1, gpus=1, gpu_milli=1000, models=("B",))]
    assert run(machines, tasks, "best-fit", 1).placed == 2


def test_typical_tasks_cover_95_per_cent() -> None:
    tasks = [OpenbTask(cpu_milli=1500, memory_mib=1, gpus=2, gpu_milli=1000)] * 60
    tasks += [OpenbTask(cpu_milli=500, memory_mib=2)] * 35 + [OpenbTask(cpu_milli=9, memory_mib=2)] * 5
    assert typical_tasks(tasks) == "1.5/2000=60,0.5/0=35"


def test_typical_tasks_exclude_the_models_that_they_do_not_accept() -> None:
    tasks = [OpenbTask(cpu_milli=1500, memory_mib=1, gpus=1, gpu_milli=1000, models=("B", "C"))]
    assert typical_tasks(tasks, ["A", "B"]) == "1.5/1000&node.labels.model != A=1"


def test_list_without_gpus_is_rejected() -> None:
    with pytest.raises(InvalidSpec, match="no task or no machine has GPUs"):
        run([machine("m", 1, 1)], [OpenbTask(cpu_milli=1, memory_mib=1)], "fgd", 1)


def test_published_allocation_is_the_mean_over_seeds(tmp_path: Path) -> None:
    file = tmp_path / "reference.csv"
    rows = ["small,FGD,1,gpu_allocation_pct,90", "small,FGD,2,gpu_allocation_pct,92", "small,FGD,1,frag_amount_pct,1"]
    file.write_text("workload,policy,seed,metric,at_100\n" + "\n".join([*rows, "other,FGD,1,gpu_allocation_pct,1"]))
    assert published_allocation(file, "small", 100) == {"FGD": 91.0}
    assert published_allocation(file, "large", 100) == {}
    with pytest.raises(InvalidSpec, match="missing column or invalid number: 'at_5'"):
        published_allocation(file, "small", 5)


# The command


def test_command_fails_if_a_mean_differs(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes, pods = write_lists(tmp_path)
    machines, tasks = read_machines(nodes)[0], read_tasks(pods)[0]
    own = sum(run(machines, tasks, "best-fit", seed).at(100) for seed in (42, 43)) / 2
    words = ["reproduce", "openb", "--nodes", str(nodes), "--pods", str(pods), "--seeds", "2", "--jobs", "1"]
    monkeypatch.setenv("SWARMLAB_DATA", str(tmp_path / "nowhere"))
    assert main([*words, "--policies", "best-fit", "-o", "json"]) == Exit.OK
    [row] = json.loads(capsys.readouterr().out)
    assert (row["policy"], row["runs"], row.get("published")) == ("best-fit", 2, None)
    assert row["mean"] == pytest.approx(own, abs=0.001)
    reference = tmp_path / "reference.csv"
    head = "workload,policy,seed,metric,at_100\n"
    reference.write_text(f"{head}small,BestFit,1,gpu_allocation_pct,{own + 0.2}\nsmall,FGD,1,gpu_allocation_pct,10\n")
    assert main([*words, "--reference", str(reference), "--policies", "best-fit"]) == Exit.OK
    assert f"{own + 0.2:.2f}" in capsys.readouterr().out
    # Without the flag it is the reference of that list, next to the published lists.
    monkeypatch.setenv("SWARMLAB_DATA", str(tmp_path))
    (tmp_path / "openb").mkdir()
    reference.rename(tmp_path / "openb" / "reference_small.csv")
    assert main([*words, "--policies", "best-fit,fgd"]) == Exit.ERROR
    captured = capsys.readouterr().err
    assert "Failed: fgd: mean" in captured
    assert "best-fit: mean" not in captured


def test_missing_files_and_unknown_policies_are_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SWARMLAB_DATA", str(tmp_path))
    assert main(["reproduce", "openb"]) == Exit.NOT_FOUND
    assert (
        f"{tmp_path}/openb: no such directory; set SWARMLAB_DATA to the directory that contains openb/"
        in capsys.readouterr().err
    )
    assert main(["reproduce", "openb", "--policies", "fgdd"]) == Exit.USAGE
    error = capsys.readouterr().err
    assert "--policies: 'fgdd', wanted: some of random," in error
    assert error.endswith('; did you mean "fgd"?\n')
    assert main(["reproduce", "openb", "--at", "7"]) == Exit.USAGE
    nodes, pods = write_lists(tmp_path)
    pods.write_text(pods.read_text() + "p99,x,1,0,0,,LS,Running,0,1,0\n")
    words = ["--nodes", str(nodes), "--pods", str(pods), "--seeds", "1", "--jobs", "1", "--policies", "random"]
    assert main(["reproduce", "openb", *words, "-o", "name"]) == Exit.OK
    captured = capsys.readouterr()
    assert captured.out == "random\n"
    assert "openb_pod_list_small.csv:42: cpu_milli is 'x'" in captured.err
    assert "1 row left out" in captured.err


@pytest.mark.parametrize(("name", "policy"), [("default", "best-fit"), ("gpuspec33", "fgd")])
def test_run_on_a_published_list_matches_the_published_allocation(name: str, policy: str) -> None:
    """One seed. The standard deviation over ten seeds is about 0.2 points here and in the publication."""
    data = find_data() / "openb"
    if not data.is_dir():
        pytest.skip(f"{data}: the openb lists are missing; set SWARMLAB_DATA to the directory that contains openb/")
    machines, tasks = (
        read_machines(data / "openb_node_list_gpu_node.csv"),
        read_tasks(data / f"openb_pod_list_{name}.csv"),
    )
    assert (len(machines[0]), len(tasks[0]), machines[1], tasks[1]) == (1213, 8152, [], [])
    found = run(machines[0], tasks[0], policy, 42)
    for arrived, most in ((100, 0.7), (50, 0.2)):
        known = published_allocation(data / f"reference_{name}.csv", name, arrived)
        assert found.at(arrived) == pytest.approx(known[POLICIES[policy].published], abs=most)


def test_a_strategy_of_ones_own_runs_beside_the_policies(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    nodes, pods = write_lists(tmp_path)
    file = tmp_path / "mine.py"
    file.write_text(
        "from swarmlab.plugin import Plan, Strategy\n\n\nclass Lazy(Strategy):\n    name = 'lazy'\n\n"
        "    def __init__(self, typical: str = ''):\n        assert typical\n\n"
        "    def place(self, groups, view):\n        return Plan(())\n"
    )
    words = ["--nodes", str(nodes), "--pods", str(pods), "--seeds", "1", "--jobs", "1", "--policies", "random"]
    assert main(["reproduce", "openb", *words, "--strategy", f"{file}:Lazy", "-o", "json"]) == Exit.OK
    random, lazy = json.loads(capsys.readouterr().out)
    assert (random["policy"], lazy["policy"], lazy["mean"]) == ("random", f"{file}:Lazy", 0)
    assert random["mean"] > 0
