"""Hard rules in the metrics: violations count against an arm, and the excluded nodes of a global service do not."""

import json

import pytest
import yaml

from swarmlab.cli.main import main
from swarmlab.laboratory import run_scenario

HOOK = "from swarmlab.plugin import hookimpl\n@hookimpl\ndef swarmlab_"


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)

    def run(command, workload, hook=""):
        (tmp_path / "site.yml").write_text(yaml.safe_dump(workload))
        (tmp_path / "mine.py").write_text(HOOK + hook)
        main([*command.split(), "--workload", "site.yml", "-o", "json"])
        out, err = capsys.readouterr()
        assert out, err
        return json.loads(out)

    return run


def a_site(term, events, nodes=3, **fields):
    services = {"db": {"cpus": 1, **fields}, "web": {"replicas": 2, "labels": {"swarmlab.affinity.a": term}, **fields}}
    machines = [{"name": "w", "count": nodes, "cpus": 16}]
    return {"description": "a site", "nodes": machines, "services": services, "events": events, "until": "20m"}


def test_the_metric_is_the_mean_number_of_violating_tasks(run):
    result = run("sim run", a_site("service==db", [{"at": "15m", "scale": {"db": 0}}]))
    assert result["metrics"]["hard_violations"] == pytest.approx(2 * 5 / 20, abs=0.01)
    assert any("violate a hard rule, most often service==db of web" in note for note in result["notes"])
    assert run_scenario("site.yml").notes == ("At the end, web violates service==db with 2 of its tasks",)


def test_a_workload_without_hard_rules_lacks_the_metric(run):
    assert "hard_violations" not in run("sim run", a_site("service==db weight=2", []))["metrics"]


def test_a_custom_metric_keeps_the_name(run):
    hook = "measure(): return {'hard_violations': 7}"
    assert run("sim run --plugin ./mine.py", a_site("service==db", []), hook)["metrics"]["hard_violations"] == 7
    report = run("ab --candidate-plugin ./mine.py --seeds 1 --jobs 1", a_site("service==db", []), hook)
    assert [one["metrics"]["hard_violations"] for one in report["runs"]] == [7, 7]


def test_a_split_is_worse_although_it_evens_the_load(run):
    site = a_site("service==db", [{"at": "1m", "update": {"db": {"cpus": 1, "image": "app:2"}}}], cpus=1)
    hook = "filter(task, node): return task.service != 'db' or not node.count('web')"
    [result] = run("ab --candidate-plugin ./mine.py --seeds 3 --jobs 1", site, hook)["comparisons"]
    [effect] = (one for one in result["effects"] if one["metric"] == "hard_violations")
    assert (result["verdict"], effect["candidate"]) == ("worse", pytest.approx(2 * 19 / 20, abs=0.02))
    assert result["reason"].startswith("worse: hard_violations; better: imbalance")


@pytest.mark.slow
def test_fewer_violations_are_shown_and_are_no_gain_even_as_the_objective(run, capsys):
    site = a_site("service==db", [{"at": "1m", "update": {"db": {"cpus": 1, "image": "app:2"}}}], cpus=1)
    hook = "filter(task, node): return task.service != 'db' or not node.count('web')"
    command = "ab --baseline-plugin ./mine.py --metric hard_violations --seeds 3 --jobs 1"
    [result] = run(command, site, hook)["comparisons"]
    assert (result["verdict"], result.get("why_same")) == ("same", None)
    assert main([*command.split(), "--workload", "site.yml"]) == 0
    text = " ".join(capsys.readouterr().out.split())
    assert "is not worse than" in text
    assert "violation count is 0 instead of 1.9" in text
    assert "Fewer violations are no gain" in text
    assert "better" not in text
    assert text.endswith("verdict: same (fewer hard_violations are no gain)")


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_group_that_moves_may_be_apart_for_ten_minutes(run, is_interrupted):
    events = [{"at": "2m", "join": {"name": "new", "cpus": 16}}]
    if is_interrupted:
        events.append({"at": "3m", "rebalance-pause": "test"})
    site = a_site("service==db", events, nodes=1, cpus=2, update={"delay": "2m"})
    site["services"]["fixed"] = {"cpus": 8}
    site["services"]["other"] = {"replicas": 2, "cpus": 0.1}
    site["events"].append({"at": "19m", "update": {"other": {"replicas": 2, "cpus": 99}}})
    site["services"]["other"]["labels"] = {"swarmlab.rebalance": "never"}
    site["services"]["db"]["labels"] = {"swarmlab.rebalance.allow": "one-replica"}
    metrics = run("sim run --strategy rebalance", site)["metrics"]
    assert metrics["moves"] == (2 if is_interrupted else 3)
    assert metrics["hard_violations"] == (pytest.approx(7.5 / 20, abs=0.03) if is_interrupted else 0)


@pytest.mark.parametrize(("answer", "share"), [("node.name != cluster.nodes[0].name", 0), ("False", 1)])
def test_excluded_nodes_of_a_stack_are_no_unfinished_work(run, answer, share):
    stack = {"services": {"logs": {"image": "app", "deploy": {"mode": "global"}}}}
    hook = f"filter(node, cluster): return {answer}"
    metrics = run("sim run --cluster 3x4cpu/8GiB --plugin ./mine.py --horizon 10m", stack, hook)["metrics"]
    assert [metrics[name] for name in ("unfinished", "unplaced")] == [share] * 2


def test_the_time_on_an_excluded_node_is_no_pending_time(run):
    site = a_site(
        "node.labels.a==b", [{"at": at, "label": {node: {"a": "b"}}} for at, node in (("2s", "w1"), ("9m", "w2"))]
    )
    site["services"]["web"] = {"mode": "global", "labels": site["services"]["web"]["labels"]}
    site["events"].append({"at": "15m", "expect": {"at-rest": True}})
    metrics = run("sim run", site)["metrics"]
    assert (metrics["placed"], metrics["unfinished"], metrics["unmet"]) == (3, 0, 0)
    assert metrics["pending_seconds_p99"] == 1.05


def test_a_partner_that_is_removed_after_its_move_excuses_nothing(run):
    events = [{"at": "2m", "join": {"name": "new", "cpus": 16}}, {"at": "3m", "remove": "db"}]
    site = a_site("service==db", events, nodes=1, cpus=2, update={"delay": "2m"})
    site["services"]["fixed"] = {"cpus": 8}
    site["services"]["db"]["labels"] = {"swarmlab.rebalance.allow": "one-replica"}
    assert run("sim run --strategy rebalance", site)["metrics"]["hard_violations"] > 17 / 20


def test_one_hard_term_among_soft_ones_gives_the_metric(run):
    site = a_site("service==db", [])
    site["services"]["db"]["labels"] = {"swarmlab.affinity.a": "service!=self weight=1"}
    assert run("sim run", site)["metrics"]["hard_violations"] == 0


def test_a_task_counts_as_pending_once_its_small_node_is_no_longer_excluded(run):
    deploy = {"mode": "global", "resources": {"reservations": {"cpus": "3"}}}
    stack = {"services": {"logs": {"image": "app", "deploy": deploy}}}
    hook = "filter(task, node): return node.cpus == 4 or task.age_seconds > 60"
    cluster = "1x4cpu/8GiB+1x8cpu/8GiB+1x2cpu/8GiB"
    metrics = run(f"sim run --cluster {cluster} --plugin ./mine.py --horizon 10m", stack, hook)["metrics"]
    assert (metrics["placed"], metrics["unplaced"]) == (2, pytest.approx(1 / 3))


def test_a_node_that_is_accepted_later_does_not_hide_a_replica_without_room(run):
    logs = {"mode": "global", "resources": {"reservations": {"memory": "2G"}}}
    stack = {"services": {"logs": {"image": "app", "deploy": logs}}}
    hook = "filter(task, node): return node.cpus != 8 or task.age_seconds > 60"
    hook += "\n@hookimpl\ndef swarmlab_limit(nodes):\n    import numpy, swarmlab.plugin as p"
    hook += "\n    return p.Limit(numpy.arange(3), 1 * (nodes.cpu_total > 2e9), 'quota')"
    cluster = "1x4cpu/8GiB+1x8cpu/8GiB+1x2cpu/8GiB"
    metrics = run(f"sim run --cluster {cluster} --plugin ./mine.py --horizon 10m", stack, hook)["metrics"]
    assert (metrics["placed"], metrics["unfinished"]) == (2, 1)
