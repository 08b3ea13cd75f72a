"""Benchmarks on Kubernetes: the check of rules, the flags, and each case at a small size on a real control plane."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from leftovers import left_behind
from support.kubernetes.plane import MISSING, find_programs

from swarmlab.cli.main import main
from swarmlab.laboratory.traces.formats.openb import OpenbTask
from swarmlab.studies.bench.kubernetes.manifests import GPU, make_nodes, make_workloads
from swarmlab.studies.bench.kubernetes.openb import draw_order
from swarmlab.studies.bench.kubernetes.rule_check import count_broken_rules
from swarmlab.studies.bench.process_usage import read_cpu_seconds, read_memory_bytes

NOW = "2026-01-01T00:00:00Z"


@pytest.mark.parametrize(
    ("rule", "places", "requests", "broken"),
    [
        ("plain", [0, 0], {"cpu": "4000m", "memory": "16384Mi"}, 0),
        ("plain", [0, 0, 1, 1], {"cpu": "4001m"}, 1),
        ("plain", [0, 0], {"memory": "16385Mi"}, 1),
        ("plain", [0], {GPU: "1"}, 1),
        ("plain", [0] * 111, {}, 1),
        ("anti-affinity", [0, 10], {}, 0),
        ("anti-affinity", [0, 1, 0], {}, 1),
        ("spread", list(range(11)), {}, 0),
        ("spread", [0, 10], {}, 1),
    ],
)
def test_broken_rules_are_counted(rule: str, places: list[int], requests: dict[str, str], broken: int) -> None:
    """Node 0 has 8 CPUs and 32 GiB, and shares its zone with node 10. One more pod is not bound."""
    nodes = make_nodes(20, NOW)
    pods = [found for found in make_workloads(1, len(places) + 1, rule, {}, NOW) if found["kind"] == "Pod"]
    for pod in pods:
        pod["spec"]["containers"][0]["resources"]["requests"] = requests
    node_of = {pod["metadata"]["name"]: nodes[n]["metadata"]["name"] for pod, n in zip(pods, places, strict=False)}
    assert count_broken_rules(nodes, pods, node_of, rule) == broken


def test_an_order_ends_with_the_task_that_requests_the_last_gpu() -> None:
    """The seed alone gives the order. A list that is too short is used again."""
    tasks = [OpenbTask(cpu_milli=number, memory_mib=1, gpus=number % 3) for number in range(9)]
    order = draw_order(tasks, 20, seed=1)
    assert sum(task.gpus for task in order[:-1]) < 20 <= sum(task.gpus for task in order)
    assert sorted(task.cpu_milli for task in order[:9]) == list(range(9))
    assert order == draw_order(tasks, 20, seed=1) != draw_order(tasks, 20, seed=2)


def test_the_usage_of_a_process_includes_its_children() -> None:
    """A strategy from a file runs in a process of its own."""
    work = "import time; room = b'x' * (64 << 20)\nwhile time.process_time() < 0.2: pass\nprint(flush=True); input()"
    words = ["sh", "-c", '"$0" -c "$1"; true', sys.executable, work]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        parent.stdout.readline()
        seconds, (memory, peak) = read_cpu_seconds(parent.pid), read_memory_bytes(parent.pid)
        parent.communicate(b"\n")
    assert seconds > 0.1
    assert 64 << 20 < memory <= peak


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        ("--case openb --pods 5", 2, "--pods needs --case placing or attached"),
        ("--idle-seconds 5", 2, "--idle-seconds needs --case attached"),
        ("--schedulers packing", 2, "wanted: some of kube-scheduler,binding,hints"),
        ("--rules zones", 2, "wanted: some of plain,spread,anti-affinity"),
        ("--pods 10", 2, "--workloads: 50, wanted: at most 10"),
        ("--nodes 100", 2, "--nodes: 100, wanted: at least 715"),
        ("--strategy spred", 4, "did you mean spread?"),
        ("--case openb", 4, "set SWARMLAB_DATA"),
        ("--programs /nowhere", 4, "/nowhere/etcd: no such program"),
        ("", 4, "kube-apiserver is not in PATH"),
    ],
)
def test_bad_flags(words: str, code: int, message: str, tmp_path: Path, monkeypatch, capsys) -> None:
    monkeypatch.setenv("SWARMLAB_DATA", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.delenv("SWARMLAB_KUBERNETES_BIN", raising=False)
    assert main(["bench", "kubernetes", *words.split()]) == code
    assert message in capsys.readouterr().err


def test_a_program_that_ends_is_reported_with_its_log(tmp_path: Path, temporary: Path, capsys) -> None:
    for name in ("etcd", "kube-apiserver", "kube-scheduler"):
        (tmp_path / name).write_text("#!/bin/sh\necho no such flag\n")
        (tmp_path / name).chmod(0o700)
    words = ["--programs", str(tmp_path), "--nodes", "10", "--pods", "1", "--workloads", "1"]
    assert main(["bench", "kubernetes", *words]) == 9
    assert "etcd has ended; last lines of the log of etcd:\n  no such flag" in capsys.readouterr().err
    assert left_behind(temporary) == []


@pytest.fixture
def bench(temporary: Path, monkeypatch, capsys):
    """Run the command on a real control plane. The user's kubeconfig would fail any reader."""
    if (programs := find_programs()) is None:
        pytest.skip(f"Kubernetes tests skipped: {MISSING}")
    monkeypatch.setenv("KUBECONFIG", os.devnull)

    def run(words: str) -> dict:
        code = main(["bench", "kubernetes", "--programs", str(programs), *words.split()])
        output = capsys.readouterr()
        assert code == 0, output.err
        assert left_behind(temporary) == []
        return json.loads(output.out)

    return run


@pytest.mark.long
def test_all_three_place_pods_with_hard_spread(bench) -> None:
    turns = bench("--nodes 30 --pods 60 --workloads 3 --rules spread")["turns"]
    found = [(turn["scheduler"], turn["broken_rules"], turn["followed_hints_percent"]) for turn in turns]
    assert found == [("kube-scheduler", 0, None), ("binding", 0, None), ("hints", 0, 100)]
    assert [list(turn["cpu_seconds"])[2:] for turn in turns] == [
        ["kube-scheduler"],
        ["swarmlab"],
        ["kube-scheduler", "swarmlab"],
    ]
    assert all(0 < turn["seconds_to_first_pod"] <= turn["seconds_to_last_pod"] for turn in turns)


@pytest.mark.long
def test_an_attached_process_is_measured(bench) -> None:
    found = bench("--case attached --nodes 600 --pods 900 --workloads 9 --idle-seconds 1")
    assert found["heartbeats"] == 2
    assert found["seconds_to_first_answer"] > 0
    assert 20 << 20 < found["rss_bytes"] <= found["peak_rss_bytes"]


@pytest.mark.long
def test_a_pod_without_room_stays_pending_under_each_scheduler(tmp_path: Path, bench, monkeypatch) -> None:
    """Two machines have three GPUs each, and three pods request two each."""
    (data := tmp_path / "openb").mkdir()
    machines = "".join(f"m{number},32000,65536,3,T4\n" for number in range(2))
    (data / "openb_node_list_gpu_node.csv").write_text(f"sn,cpu_milli,memory_mib,gpu,model\n{machines}")
    columns = "name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec"
    (data / "openb_pod_list_default.csv").write_text(f"{columns}\np,1000,1024,2,1000,\n")
    monkeypatch.setenv("SWARMLAB_DATA", str(tmp_path))
    turns = bench("--case openb")["turns"]
    found = [(turn["scheduler"], turn["pods"], turn["bound_pods"], turn["filled_gpus_percent"]) for turn in turns]
    assert found == [(name, 3, 2, 66.67) for name in ("kube-scheduler", "packing", "binding")]
