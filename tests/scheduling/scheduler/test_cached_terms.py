"""The terms that a view keeps for a group are not those of another group with the same id."""

from msgspec.structs import replace

from swarmlab.plugin import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service


def test_a_group_with_other_labels_gets_its_own_terms():
    services = a_service("db"), a_service("web", labels={"swarmlab.affinity.far": "service!=db"})
    view = SchedulerHarness([a_node("a")], *services, host=Host.load("spread", ["affinity"], strict=True)).seen()
    group = view.group_of("web")
    assert [each.term.avoid for each in view.binding_terms(group)] == [True]
    near = replace(group, labels={"swarmlab.affinity.near": "service==db"})
    assert [each.term.avoid for each in view.binding_terms(near)] == [False]
