"""The shipped plugins in typical use; `affinity` is tested with the scheduler."""

import json
from pathlib import Path

import pytest
from swarmlab_plugins.decisions import DECISIONS

from swarmlab.api import Node, NodeState, PluginError, TaskState
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of


def test_prefer_takes_the_second_best_while_the_best_is_away_and_the_best_again_later() -> None:
    """moby/moby#41399: prefer one data centre, use the other as a fallback."""
    web = a_service("web", labels={"swarmlab.prefer": "node.labels.dc == 1, node.labels.dc == 2"})
    nodes = [a_node(f"n{number}", labels={"dc": str(number)}) for number in range(3)]
    harness = SchedulerHarness(nodes, web, host=Host.load("spread", ["prefer"], strict=True))
    harness.create(a_task("first", web))
    assert harness.task("first").node_id == "n1"
    harness.change(Node, "n1", status=a_node("n1", state=NodeState.DOWN).status)
    harness.report("first", TaskState.ORPHANED)
    harness.create(a_task("second", web))
    assert harness.task("second").node_id == "n2"
    harness.change(Node, "n1", status=nodes[1].status)
    harness.report("second", TaskState.FAILED)
    harness.create(a_task("third", web))
    assert harness.task("third").node_id == "n1"


def test_prefer_returns_no_scores_without_the_label() -> None:
    web = a_service("web", labels={"swarmlab.prefer": "nonsense"})
    harness = SchedulerHarness(a_node("n0"), web, host=Host.load("spread", ["prefer"], strict=True))
    view = harness.seen()
    assert view.score_parts(view.group_of("web")) == ()


def test_the_weight_of_prefer_is_an_option() -> None:
    """Compared with binpack's own score, which is at most 1."""
    labels = {"swarmlab.prefer": "node.labels.disk == SSD"}
    for weight, there in (("0.1", "full"), ("2", "ssd")):
        web = a_service("web", cpus=1, labels=labels)
        host = Host.load("binpack", ["prefer"], {"prefer.weight": weight}, strict=True)
        harness = SchedulerHarness([a_node("full"), a_node("ssd", labels={"disk": "ssd"})], web, host=host)
        harness.create(a_task("old", cpus=2, node="full", state=TaskState.RUNNING))
        harness.create(a_task("t", web))
        assert harness.task("t").node_id == there


def test_decisions_are_lines_of_json(tmp_path: Path) -> None:
    file = tmp_path / "log.jsonl"
    file.write_text("kept\n")
    web = a_service("web", 2, cpus=3)
    host = Host.load("spread", ["decisions"], {"decisions.path": str(file)}, strict=True)
    harness = SchedulerHarness(a_node("n0"), web, host=host)
    harness.create(*tasks_of(web, 2))
    DECISIONS.flush()
    first, *lines = file.read_text().splitlines()
    assert first == "kept"
    placed, pending = map(json.loads, lines)
    assert placed["placed"] == [["web.01", "n0"]]
    assert (pending["pending"], pending["shortages"][0]["filter"]) == (["web.02"], "resources")
    assert (placed["strategy"], placed["service_name"], placed["version"]) == ("spread", "web", 3)


def test_flapping_nodes_keep_what_they_have() -> None:
    web = a_service("web", 2)
    harness = SchedulerHarness([a_node("n0"), a_node("n1")], web, host=Host.load("spread", ["flapping"], strict=True))
    harness.create(a_task("old", web, node="n0", state=TaskState.RUNNING))
    for _ in range(3):
        harness.change(Node, "n0", status=a_node("n0", state=NodeState.DOWN).status)
        harness.change(Node, "n0", status=a_node("n0").status)
    harness.create(*tasks_of(web, 2))
    assert harness.on() == {"n0": 1, "n1": 2}


# gang


def test_gang_by_the_label_of_a_service_or_a_name_that_several_share() -> None:
    host = Host.load("spread", ["gang"], strict=True)
    alone = a_service("alone", 3, cpus=2, labels={"swarmlab.gang": "true"})
    first, second = (a_service(name, 2, cpus=2, labels={"swarmlab.gang": "pair"}) for name in ("first", "second"))
    free = a_service("free", 1, cpus=1, labels={"swarmlab.gang": "no"})
    harness = SchedulerHarness([a_node("n0")], [alone, first, second, free], host=host, lead=False)
    harness.create(
        *(
            task
            for service, count in ((alone, 3), (first, 2), (second, 2), (free, 1))
            for task in tasks_of(service, count)
        )
    )
    harness.lead()
    assert harness.on("free") == harness.on() == {"n0": 1}
    reasons = {task.split(".")[0]: text for task, text in harness.pending().items()}
    assert "gang alone: capacity for 2 of 3 tasks" in reasons["alone"]
    assert reasons["first"] == reasons["second"]
    assert "gang pair: capacity for 2 of 4 tasks" in reasons["first"]
    harness.create(a_node("n1", cpus=8))
    assert sum(harness.on("first", "second").values()) in (0, 4)
    assert sum(harness.on("alone").values()) in (0, 3)
    harness.create(a_node("n2", cpus=8))
    assert harness.pending() == {}


# zone


def test_zone_keeps_ceil_n_over_domains_in_each_however_many_come_at_once() -> None:
    """Even with `binpack`, which would otherwise use only one zone."""
    web = a_service("web", 7, labels={"swarmlab.zone": "true"})
    nodes = [a_node(f"n{number}", labels={"zone": zone}) for number, zone in enumerate("aabbc")]
    harness = SchedulerHarness(nodes, web, host=Host.load("binpack", ["zone"], strict=True))
    harness.create(*tasks_of(web, 7))
    on = harness.on()
    assert [on["n0"] + on["n1"], on["n2"] + on["n3"], on["n4"]] == [3, 3, 1] or max(
        on["n0"] + on["n1"], on["n2"] + on["n3"], on["n4"]
    ) == 3
    assert sum(on.values()) == 7


def test_zone_waits_where_a_domain_would_become_too_heavy() -> None:
    web = a_service("web", 4, cpus=1, labels={"swarmlab.zone": "node.labels.rack"})
    nodes = [a_node("n0", labels={"rack": "a"}), a_node("n1", cpus=1, labels={"rack": "b"})]
    harness = SchedulerHarness(nodes, web, host=Host.load("spread", ["zone"], strict=True))
    harness.create(*tasks_of(web, 4))
    assert harness.on() == {"n0": 2, "n1": 1}
    assert set(harness.pending().values()) == {
        "no suitable node (insufficient resources on 1 node; "
        "at most 2 of 4 tasks in each of 2 node.labels.rack on 1 node)"
    }


def test_zone_counts_only_domains_that_take_tasks() -> None:
    """The rack that is down is no domain: its share goes to the other one."""
    web = a_service("web", 4, labels={"swarmlab.zone": "node.labels.rack"})
    nodes = [a_node("n0", labels={"rack": "a"}), a_node("n1", labels={"rack": "b"}, state=NodeState.DOWN)]
    harness = SchedulerHarness(nodes, web, host=Host.load("spread", ["zone"], strict=True))
    harness.create(*tasks_of(web, 4))
    assert harness.on() == {"n0": 4, "n1": 0}


# quota


def test_quota_of_a_team_over_its_services_with_need_and_have() -> None:
    host = Host.load("spread", ["quota"], {"quota.limits": "blue cpus=5 tasks=9, * tasks=1"}, strict=True)
    web = a_service("web", 3, cpus=1, labels={"team": "blue"})
    big = a_service("big", 2, cpus=2, labels={"team": "blue"})
    other, free = a_service("other", 2, labels={"team": "red"}), a_service("free", 4)
    harness = SchedulerHarness(
        [a_node(f"n{number}", cpus=16) for number in range(3)], [web, big, other, free], host=host
    )
    for service, count in ((web, 3), (big, 2), (other, 2), (free, 4)):
        harness.create(*tasks_of(service, count))
    assert (sum(harness.on("web").values()), sum(harness.on("big").values())) == (3, 1)
    assert harness.pending() == {
        "big.02": "no suitable node (quota of team blue in cpus on 3 nodes)",
        "other.02": "no suitable node (quota of team red in tasks on 3 nodes)",
    }
    assert sum(harness.on("free").values()) == 4
    view = harness.seen()
    [refusal] = view.refusals(view.group_of("big"))
    assert (refusal.need is None or int(refusal.need[0])) == 2 * 10**9
    assert (refusal.have is None or int(refusal.have[0])) == 0
    assert refusal.unit == "nano-CPUs"
    harness.report("web.01", TaskState.FAILED)
    harness.report("web.02", TaskState.FAILED)
    assert list(harness.pending()) == ["other.02"]


def test_quota_in_memory_and_a_limit_that_cannot_be_read() -> None:
    host = Host.load("spread", ["quota"], {"quota.limits": "blue memory=1.5g"}, strict=True)
    web = a_service("web", 4, memory=512 * 2**20, labels={"team": "blue"})
    harness = SchedulerHarness([a_node("n0")], web, host=host)
    harness.create(*tasks_of(web, 4))
    assert harness.on() == {"n0": 3}
    wrong = Host.load("spread", ["quota"], {"quota.limits": "blue cpu=3"}, strict=True)
    with pytest.raises(PluginError, match=r"quota.limits: 'cpu=3' for blue, wanted tasks=N, cpus=N or memory"):
        harness.seen(wrong).capacity(harness.seen(wrong).group_of("web"))


# cost


def test_cost_takes_the_cheapest_and_a_node_without_a_price_last() -> None:
    web = a_service("web")
    nodes = [a_node("n0"), a_node("n1", labels={"price": "3"}), a_node("n2", labels={"price": "1"})]
    nodes.append(a_node("n3", labels={"price": "cheap"}))
    harness = SchedulerHarness(
        nodes, web, host=Host.load("least-allocated", ["cost"], {"cost.weight": "5"}, strict=True)
    )
    view = harness.seen()
    [part] = [part for part in view.score_parts(view.group_of("web")) if part.plugin == "cost"]
    assert (part.values.tolist(), part.weight) == ([0.0, 0.0, 1.0, 0.0], 5.0)
    harness.create(a_task("t", web))
    assert harness.task("t").node_id == "n2"


def test_cost_returns_no_scores_without_prices_and_equal_scores_for_equal_prices() -> None:
    web = a_service("web")
    host = Host.load("spread", ["cost"], strict=True)
    harness = SchedulerHarness([a_node("n0"), a_node("n1", labels={"price": "nan"})], web, host=host)
    assert harness.seen().score_parts(harness.seen().group_of("web")) == ()
    even = SchedulerHarness([a_node(f"n{number}", labels={"price": "2"}) for number in range(2)], web, host=host)
    [part] = even.seen().score_parts(even.seen().group_of("web"))
    assert part.values.tolist() == [1.0, 1.0]


# decisions


def test_decisions_reports_a_failed_write_with_the_next_decision(tmp_path: Path) -> None:
    host = Host.load("spread", ["decisions"], {"decisions.path": str(tmp_path / "no" / "log")})
    web = a_service("web", 2)
    harness = SchedulerHarness(a_node("n0"), web, host=host)
    harness.create(a_task("first", web))
    assert harness.task("first").node_id == "n0"
    with pytest.raises(FileNotFoundError):
        DECISIONS.flush()
    harness.create(a_task("second", web))
    with pytest.raises(FileNotFoundError):
        DECISIONS.flush()
    assert harness.task("second").node_id == "n0"


def test_decisions_drops_lines_for_a_slow_disk_and_reports_it(tmp_path: Path) -> None:
    host = Host.load("spread", ["decisions"], {"decisions.path": str(tmp_path / "log"), "decisions.behind": "0"})
    web = a_service("web")
    harness = SchedulerHarness(a_node("n0"), web, host=host)
    harness.create(a_task("t", web))
    assert harness.task("t").node_id == "n0"
    [fault] = [record for record in harness.records if record.name == "plugin-failed"]
    assert "0 lines wait for the disk; the decision is not written" in fault.fields["error"]
