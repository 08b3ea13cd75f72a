"""An invalid constraint is an error if a plugin passes it. One that is stored in a service stops nothing."""

import time
from contextlib import closing

import pytest
from msgspec.structs import replace

from swarmlab import api
from swarmlab.plugin import Term, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.scheduling.facts.constraint import meets_constraints, unmet_constraints
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_task, tasks_of

INVALID, VALID = "node.labels.zone = eu", "node.labels.zone == eu"
NODES = [a_node(zone, labels={"zone": zone}, generic="gpu=4") for zone in ("eu", "us")]
PLUGIN = """
from msgspec.structs import replace
from swarmlab.plugin import Refusals, Term, hookimpl

TEXT = {text!r}
TERM = Term(node=TEXT, avoid=False)
FALLBACK = Term(node="node.labels.zone == eu", avoid=False, otherwise=(TERM,))

@hookimpl
def swarmlab_{hook}(group, view):
    return {result}
"""
USES = {
    "holds": ("filter", "Refusals(~view.holds(TERM), 'outside')"),
    "fallback of holds": ("filter", "Refusals(~view.holds(FALLBACK), 'outside')"),
    "term": ("affinity", "[TERM]"),
    "fallback": ("affinity", "[FALLBACK]"),
}


def place(tmp_path, use, text, **options):
    hook, result = USES[use]
    (tmp_path / "zone.py").write_text(PLUGIN.format(text=text, hook=hook, result=result))
    host, web = Host.load("spread", [f"{tmp_path}/zone.py"], **options), a_service("web", 2)
    return SchedulerHarness(NODES, web, tasks_of(web, 2), host=host)


@pytest.mark.parametrize("use", USES)
def test_a_plugin_with_an_invalid_constraint_allows_no_node(tmp_path, use):
    assert place(tmp_path, use, VALID, strict=True).on() == {"eu": 2, "us": 0}
    assert len(place(tmp_path, use, INVALID).pending()) == 2
    with pytest.raises(api.PluginError, match=f"'{INVALID}', character 22: expected == or !="):
        place(tmp_path, use, INVALID, strict=True)


@pytest.mark.slow
def test_the_error_reaches_the_plugin_process(tmp_path):
    with closing(PluginProcess(time.monotonic_ns)) as process, pytest.raises(api.PluginError, match="character 22"):
        place(tmp_path, "holds", INVALID, strict=True, watch=process)


def test_a_changed_group_with_an_invalid_constraint_is_an_error():
    view = SchedulerHarness(NODES, a_service("web")).seen()
    with pytest.raises(api.InvalidSpec, match="character 22"):
        view.capacity(replace(view.group_of("web"), constraints=(INVALID,)))


@pytest.mark.parametrize("strategy", ["spread", "fgd", "kube", "rebalance"])
def test_a_stored_invalid_constraint_stops_nothing(strategy):
    """As in SwarmKit, the valid constraints of such a service have no effect either."""
    old, web = a_service("old", 3, constraints=[INVALID, VALID], cpus=2, generic="gpu=1"), a_service("web", 1)
    running = a_task("first", old, node="eu", slot=3, state=api.TaskState.RUNNING)
    host = Host.load(strategy, strict=True)
    harness = SchedulerHarness(NODES, old, web, running, tasks_of(old, 2), tasks_of(web, 1), host=host)
    view = harness.seen()
    assert (harness.pending(), view.node_conditions(view.group_of("old"))) == ({}, ())
    assert view.holds(Term(avoid=False)).all()
    assert (meets_constraints(old.spec.task, NODES[1]), unmet_constraints([INVALID, VALID], NODES[1])) == (True, [])
    assert not any(INVALID in str(violation) for violation in view.violations())
    if strategy == "rebalance":
        host.rebalance(view, Trigger("manual"))
