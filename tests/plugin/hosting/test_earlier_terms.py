"""A typo in a label of a running service stops no other service, also under a leader that has never had its terms."""

import time
from contextlib import closing

import pytest
from msgspec.structs import replace
from plugin.hosting.test_failed_rules import NODES, SHOP, start
from plugin.hosting.test_plugin_faults import CallRunner, Plain, plugin

from swarmlab import api
from swarmlab.plugin import Host, apart
from swarmlab.plugin.hosting.processes.plugin_process import PluginProcess
from swarmlab.testing import SchedulerHarness, a_service, a_task, tasks_of

RIVALS = {"gold": "shop", "silver": "mail"}
SOURCE = f"""
from swarmlab.plugin import apart, hookimpl

@hookimpl
def swarmlab_affinity(service):
    return apart(service, {RIVALS}[service.labels.get("tier", "silver")])
"""


def run_pay(placed, previous, present):
    """Return a service with a history of the label `tier`, and its task on n0."""
    first, before, service = (a_service("pay", 1, labels={"tier": tier}) for tier in (placed, previous, present))
    task = a_task("pay.1", first, node="n0", state=api.TaskState.RUNNING)
    return replace(service, previous_spec=before.spec if previous else None), task


@pytest.mark.parametrize(
    ("placed", "previous", "nodes"),
    [
        ("gold", "", {"n1", "n2"}),
        ("silver", "gold", {"n1", "n2"}),
        ("gold", "silver", {"n0", "n1", "n2"}),
        ("gold", "typo", {"n1", "n2"}),
        ("gold", "tpyo", {"n1", "n2"}),
        ("tpyo", "tpyo", set()),
        ("typo", "silver", set()),
    ],
)
def test_a_new_leader_takes_the_terms_from_the_last_labels_that_work(placed, previous, nodes):
    def find_terms(group):
        return apart(group.service_name, RIVALS[group.labels.get("tier", "silver")])

    pay, task = run_pay(placed, previous, "typo")
    harness = start({"rule": plugin("swarmlab_affinity", find_terms)}, SHOP, pay, task)
    harness.create(*tasks_of(SHOP, 3), a_task("pay.2", pay))
    harness.pass_time(api.MINUTE)
    assert {node for node, count in harness.on("shop").items() if count} == nodes
    assert "pay.2" in harness.pending()
    assert len(harness.host.caller.breakers) == 1


@pytest.mark.parametrize(
    ("older", "newer", "nodes"),
    [("silver", "gold", {"n1", "n2"}), ("gold", "silver", {"n0", "n1", "n2"}), ("typo", "silver", set())],
)
def test_the_newest_task_has_the_earlier_labels_unless_another_has_the_present_ones(older, newer, nodes):
    def find_terms(group):
        return apart(group.service_name, RIVALS[group.labels.get("tier", "silver")])

    (pay, old), (_, new) = (run_pay(tier, "", "typo") for tier in (older, newer))
    harness = start({"rule": plugin("swarmlab_affinity", find_terms)}, SHOP, pay, replace(old, id="pay.2"), lead=False)
    harness.pass_time(api.MINUTE)
    harness.create(new)
    harness.lead()
    harness.create(*tasks_of(SHOP, 6))
    assert {node for node, count in harness.on("shop").items() if count} == nodes


def test_a_timeout_is_no_sign_of_wrong_labels():
    def find_terms(group):
        if group.labels.get("tier") == "gold":
            runner.hang()

    runner = CallRunner()
    host = Host(Plain(), {"rule": plugin("swarmlab_affinity", find_terms)}, watch=runner)
    harness = SchedulerHarness(NODES, SHOP, *run_pay("silver", "silver", "gold"), host=host, hurried=True)
    harness.create(*tasks_of(SHOP, 2))
    assert ["pay runs" in reason for reason in harness.pending().values()] == [True, True]


@pytest.mark.slow
def test_the_object_api_gets_the_earlier_labels_in_a_plugin_process(tmp_path):
    (tmp_path / "tiers.py").write_text(SOURCE)
    with closing(PluginProcess(time.monotonic_ns)) as process:
        host = Host.load("spread", [str(tmp_path / "tiers.py")], watch=process)
        harness = SchedulerHarness(NODES, SHOP, *run_pay("silver", "gold", "typo"), host=host, hurried=True)
        harness.create(*tasks_of(SHOP, 4))
    assert harness.on("shop") == {"n0": 0, "n1": 2, "n2": 2}
