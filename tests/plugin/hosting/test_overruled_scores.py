"""Notes about preferences that a placement has not followed."""

from itertools import count

import numpy as np
import pytest
from msgspec.structs import replace

from swarmlab.plugin import Host, Placement, Plan, Strategy, Term, hookimpl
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


def list_notes(find_terms, *steps, nodes=2):
    """Create the tasks of the services one after the other. `find_terms` gets the name of a service."""
    services = [a_service(name) for name, _ in steps]
    host = Host(FirstNode(), {"mine": Terms(find_terms)}, strict=True)
    harness = SchedulerHarness([a_node(f"n{number}") for number in range(nodes)], services, host=host)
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
