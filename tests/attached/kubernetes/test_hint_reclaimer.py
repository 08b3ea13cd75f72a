"""Hints that are not followed are taken back, and the nominations of kube-scheduler stay."""

import json

import msgspec
import pytest
from attached.kubernetes.placer_harness import ACTING, PlacerHarness
from support.kubernetes.builders import node, pod

from swarmlab import api
from swarmlab.attached.kubernetes.hint_reclaimer import has_hint
from swarmlab.attached.kubernetes.messages import ActingChanged
from swarmlab.formats.kubernetes.objects import Pod

PREEMPTED = {"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}


def hint_of(cluster, name="db"):
    return cluster.pods[name]["status"].get("nominatedNodeName")


def refused(*others, **fields):
    cluster = PlacerHarness(node("n1"), *others, pod("db", 3, gated=True, **fields))
    cluster.refused.add("db")
    return cluster


def test_a_refused_hint_is_taken_back_at_once_and_frees_its_room():
    cluster = refused()
    cluster.settle()
    assert hint_of(cluster) is None
    assert [(each["pod"], each["node"]) for each in cluster.records_of("hint-removed")] == [("default/db", "n1")]
    cluster.create(pod("next", 4, schedulerName="swarmlab"))
    cluster.settle()
    assert cluster.pods["next"]["spec"]["nodeName"] == "n1"


def test_a_pod_that_may_preempt_keeps_its_hint_for_a_moment():
    cluster = refused(pod("low", nodeName="n1", priority=-1))
    cluster.settle(2)
    assert hint_of(cluster) == "n1"
    cluster.settle(2)
    assert hint_of(cluster) is None


def test_a_preemption_on_the_hinted_node_keeps_the_nomination():
    cluster = refused(pod("low", nodeName="n1"), priority=9)
    cluster.settle(1)
    cluster.pods["low"]["status"]["conditions"] = [PREEMPTED]
    cluster.touch(cluster.pods["low"])
    cluster.settle(400)
    assert (hint_of(cluster), cluster.status.open_hints) == ("n1", ())
    cluster.delete("low")
    cluster.settle(12)
    assert hint_of(cluster) == "n1"
    cluster.settle(5)
    assert hint_of(cluster) is None


def test_a_nomination_for_another_node_stays_also_if_the_watch_lags():
    cluster = refused(node("n2", 1), priority=9)
    cluster.settle(2)
    cluster.pods["db"]["status"]["nominatedNodeName"] = "n2"
    cluster.touch(cluster.pods["db"])
    cluster.time.run_until(api.after(cluster.time.clock(), api.seconds(2)))
    cluster.settle(400)
    assert (hint_of(cluster), cluster.answered[-1][0]) == ("n2", "unhint")


@pytest.mark.parametrize(
    ("fields", "seconds"),
    [({}, 300), ({"schedulerName": "absent"}, 15), ({"resourceClaims": [{"name": "missing"}]}, 15)],
)
def test_an_untried_hint_stays_only_while_its_pod_may_be_in_a_queue_that_moves(fields, seconds):
    cluster = PlacerHarness(node("n1"), pod("db", 3, gated=True, **fields))
    for number in range(seconds // 5):
        cluster.create(pod(f"p{number}", "1m", gated=True))
        cluster.settle(schedules=False)
        assert hint_of(cluster) == "n1"
        cluster.bind(f"p{number}", "n1")
        cluster.settle(5, schedules=False)
    assert hint_of(cluster) is None
    assert not cluster.task("db").node_id


def test_the_hint_of_an_earlier_instance_is_named_and_taken_back_by_one_that_acts():
    cluster = PlacerHarness(node("n1"), acting=ActingChanged(is_acting=False))
    cluster.create(pod("db") | {"status": {"nominatedNodeName": "n1"}})
    cluster.hints[cluster.pods["db"]["metadata"]["uid"]] = "n1"
    cluster.refused.add("db")
    cluster.settle(60)
    assert (cluster.answered, cluster.status.open_hints) == ([], ("default/db",))
    cluster.core.set_acting(ACTING)
    cluster.failing["unhint"] = 403
    cluster.settle(20)
    assert (len(cluster.answered), cluster.status.write_error) == (4, "unhint failed with 403")
    cluster.failing.clear()
    cluster.settle(5)
    assert (hint_of(cluster), cluster.status.open_hints, cluster.status.write_error) == (None, (), "")


@pytest.mark.parametrize(("manager", "wanted"), [("swarmlab", True), ("kube-scheduler", False)])
def test_the_field_manager_tells_a_hint_from_a_nomination(manager, wanted):
    found = pod("db") | {"status": {"nominatedNodeName": "n1"}}
    found["metadata"]["managedFields"] = [
        {"manager": "swarmlab", "fieldsV1": {"f:status": {"f:conditions": {}}}},
        {"manager": manager, "fieldsV1": {"f:status": {"f:nominatedNodeName": {}}}},
    ]
    assert has_hint(msgspec.convert(found, Pod), json.dumps(found).encode()) is wanted
