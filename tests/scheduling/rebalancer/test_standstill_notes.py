"""Which nodes get a note about too few tasks, and which reason it gives."""

from types import SimpleNamespace

import pytest
from long_cluster import LongCluster, silent_agents  # noqa: F401

from swarmlab.plugin import Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.rebalancer import planner as planner_module
from swarmlab.scheduling.rebalancer.guards.proposer_rules import create_view
from swarmlab.scheduling.rebalancer.guards.rules import SlotRules
from swarmlab.scheduling.rebalancer.short_nodes import ShortNodes
from swarmlab.scheduling.rebalancer.standstill import StandstillNotes
from swarmlab.scheduling.rebalancer.vetted_plan import PlanScope


def write_notes(replicas, later, short):
    """Deploy services with these replicas on one node, and `later` tasks on a second. The planner keeps them all."""
    host = Host.load("spread")
    cluster = LongCluster(host)
    cluster.join(cpus=8, memory="8GiB")
    for number, count in enumerate(replicas):
        cluster.deploy(f"s{number}", replicas=count)
    cluster.wait(1)
    cluster.join(cpus=8, memory="8GiB")
    cluster.wait(1)
    for number in range(later):
        cluster.deploy(f"later{number}")
    cluster.wait(10)
    context = cluster.manager._rebalancer.term.context(cluster.events.now)
    view = create_view(context, host, SlotRules(context))
    kept = [SimpleNamespace(service=service, reason="it is kept") for service in view.services]
    planner = SimpleNamespace(name="mine", aim="spread", source=None)
    notes = StandstillNotes(view, context, [planner], SimpleNamespace(refused=(), kept=kept))
    return [str(note) for note in notes.write(short, reads_usage=False)]


@pytest.mark.parametrize(
    ("replicas", "states"), [(3, []), (5, ["w2 stays underloaded with 1 task instead of about 3"])]
)
def test_a_node_with_tasks_is_short_if_it_lacks_two(replicas, states):
    notes = write_notes([replicas], later=1, short=ShortNodes())
    assert [note.partition(":")[0] for note in notes] == states


@pytest.mark.parametrize(("replicas", "reason"), [(1, "mine finds no gain in the move"), (2, "it is kept")])
def test_a_trial_without_a_move_replaces_only_the_reason_of_single_replicas(replicas, reason):
    [note] = write_notes([replicas] * 2, later=0, short=ShortNodes(unhelped=(0, 1)))
    assert reason in note


def test_a_plan_without_the_notes_about_nodes_has_the_same_moves_and_makes_no_trial(monkeypatch):
    host, cluster = Host.load("rebalance"), LongCluster(Host.load("spread"))
    cluster.join(cpus=8, memory="8GiB")
    for number in range(9):
        cluster.deploy(f"single{number}")
    cluster.deploy("web", replicas=2)
    cluster.wait(600)
    cluster.join(cpus=8, memory="8GiB")
    cluster.wait(1)
    context = cluster.manager._rebalancer.term.vetting_context(Trigger("manual"), cluster.events.now)
    full = planner_module.plan_moves(context, host, host.registry.find_proposers())
    monkeypatch.delattr(planner_module, "explain_short_nodes")
    brief = planner_module.plan_moves(context, host, host.registry.find_proposers(), explains_nodes=False)
    [note] = set(full.notes) - set(brief.notes)
    assert note.startswith("w2 stays underloaded with 1 task")
    assert brief._replace(notes=full.notes) == full
    assert len(brief.moves) == 1
    scope = PlanScope(nodes=(brief.moves[0].to,))
    scoped = planner_module.plan_moves(context, host, host.registry.find_proposers(), scope)
    assert (scoped.moves, scoped.notes) == (brief.moves, brief.notes), "a plan for some nodes has no such notes"
