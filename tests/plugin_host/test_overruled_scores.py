"""Notes about preferences that a placement has not followed, or that cannot act as their authors mean."""

from itertools import count

import numpy as np
import pytest
from msgspec.structs import replace

from swarmlab.plugin import Placement, Plan, Scores, Strategy, Term, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of


class FirstNode(Strategy):
    """Ignores all scores, and asks a branch about another group with the same id."""

    name = "first-node"
    places_singly = True

    def place(self, groups, view):
        [group] = groups
        view.scores(group)
        placement = Placement(group.id, np.array([view.capacity(group).nonzero()[0][0]]), np.array([group.count]))
        view.after(placement).capacity(replace(group, count=1))
        return Plan((placement,))


class Terms:
    def __init__(self, find):
        self.swarmlab_affinity = hookimpl(lambda group: find(group.service_name))


def list_notes(find_terms, *steps, nodes=2, racks=()):
    """Create the tasks of the services one after the other. `find_terms` gets the name of a service."""
    services = [a_service(name) for name, _ in steps]
    host = Host(FirstNode(), {"mine": Terms(find_terms)}, strict=True)
    labels = [{"rack": rack} if rack else {} for rack in racks] or [{}] * nodes
    harness = SchedulerHarness([a_node(f"n{at}", labels=own) for at, own in enumerate(labels)], services, host=host)
    for service, (_, replicas) in zip(services, steps, strict=True):
        harness.create(*tasks_of(service, replicas))
    assert not harness.pending()
    return [text for plugin, text in host.list_notes() if plugin == "mine"]


def test_a_note_names_the_term_that_was_scored_although_the_plugin_answers_differently_each_time():
    weights = count(1)
    notes = list_notes(lambda _: [Term(node="node.id==n1", avoid=False, hard=False, weight=next(weights))], ("web", 4))
    [note] = notes
    assert note.startswith("first-node has overruled its term node.id==n1 weight=")
    assert note.endswith("for web; with decides=True, the strategy only breaks ties")


@pytest.mark.parametrize(("avoid", "has_note"), [(True, True), (False, False)])
def test_the_term_of_another_service_counts_only_if_that_cannot_follow(avoid, has_note):
    # `db` is on n0 if it avoids `web`, and on n1 if it wants to be near. `web` goes to n0.
    terms = [Term(service="web", avoid=avoid, hard=False), Term(node=f"node.id==n{int(not avoid)}", avoid=False)]
    notes = list_notes(lambda name: terms if name == "db" else None, ("db", 1), ("web", 1))
    assert any("has overruled its term service" in note and "for web" in note for note in notes) == has_note


@pytest.mark.parametrize(("avoid", "has_note"), [(True, True), (False, False)])
def test_a_deciding_term_that_keeps_tasks_apart_is_noted_if_no_other_node_exists(avoid, has_note):
    term = Term(service="db" if avoid else "cache", avoid=avoid, hard=False, decides=True)
    notes = list_notes(lambda name: [term] if name == "web" else None, ("db", 1), ("cache", 0), ("web", 1), nodes=1)
    assert any(note.endswith("could not be kept: no other node took web") for note in notes) == has_note


def test_a_term_without_a_weight_gets_no_note():
    assert list_notes(lambda _: [Term(node="node.id==n1", avoid=False, hard=False, weight=0)], ("web", 1)) == []


@pytest.mark.parametrize(("racks", "has_note"), [(("a", ""), True), (("a", "b"), False), (("", ""), False)])
def test_nodes_without_the_label_of_a_domain_are_noted_if_others_have_it(racks, has_note):
    term = Term(service="self", avoid=True, domain="rack")
    notes = list_notes(lambda _: [term], ("web", 1), racks=racks)
    assert any(note.startswith("the nodes without the label rack, such as host-n1,") for note in notes) == has_note


class LastNode(Strategy):
    name = "last-node"

    def score(self, group, nodes, view):
        return Scores(np.linspace(0, 1, len(nodes)))


class OwnPlace(FirstNode, LastNode):
    name = "own-place"
    places_singly = True


class FirstNodeScore:
    @hookimpl
    def swarmlab_score(self, nodes):
        return Scores(np.linspace(1, 0, len(nodes)), weight=9)


def place_one(strategy, nodes=2):
    """Return the host after it has placed one task, beside a plugin that prefers the first node."""
    host, web = Host(strategy, {"first": FirstNodeScore()}, strict=True), a_service("web")
    harness = SchedulerHarness([a_node(f"n{at}") for at in range(nodes)], [web], host=host)
    harness.create(*tasks_of(web, 1))
    assert harness.on("web")["n0"] == 1
    return host


@pytest.mark.parametrize(("strategy", "notes"), [(LastNode, 0), (OwnPlace, 1)])
def test_a_strategy_overrules_its_score_only_with_a_place_of_its_own(strategy, notes):
    found = [text for _, text in place_one(strategy()).list_notes() if "overruled" in text]
    assert [text.partition(";")[0] for text in found] == ["its `place` has overruled its score for web"] * notes


class MovingToo(LastNode):
    name = "moving-too"

    def rebalance(self, view, trigger):
        return None


@pytest.mark.parametrize(
    ("strategy", "nodes", "is_idle"), [(LastNode, 1, True), (LastNode, 2, False), (MovingToo, 1, False)]
)
def test_a_strategy_is_idle_if_it_has_only_a_score_that_has_preferred_no_node(strategy, nodes, is_idle):
    host = place_one(strategy(), nodes)
    assert (strategy.name in host.plugin_notes.find_idle(host.hooks, host.strategy)) == is_idle


def test_an_estimate_adds_no_note():
    host, web = Host(OwnPlace(), {"first": FirstNodeScore()}, strict=True), a_service("web")
    host.is_estimate = True
    SchedulerHarness([a_node("n0"), a_node("n1")], [web], host=host).create(*tasks_of(web, 1))
    assert not [text for _, text in host.list_notes() if "overruled" in text]


def test_a_built_in_strategy_gets_no_note_about_its_own_score():
    host, web = Host(Host.load("kube").strategy, {"first": FirstNodeScore()}, strict=True), a_service("web", cpus=1)
    harness = SchedulerHarness([a_node("n0", cpus=2), a_node("n1", cpus=64)], [web], host=host)
    harness.create(*tasks_of(web, 1))
    assert (harness.on("web")["n0"], host.list_notes()) == (1, [])
