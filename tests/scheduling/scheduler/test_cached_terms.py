"""The terms that a view keeps for a group are not those of another group with the same id."""

from msgspec.structs import replace

from swarmlab.plugin import Group
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, a_spec
from tests.plugin.hook_builders import a_host

FAR = a_service("far", labels={"swarmlab.affinity.far": "service!=db"})
BARE = Group(id="bare", count=1, spec=a_spec())


def test_a_group_with_other_labels_gets_its_own_terms():
    services = a_service("db"), a_service("web", labels={"swarmlab.affinity.far": "service!=db"})
    view = SchedulerHarness([a_node("a")], *services, host=Host.load("spread", ["affinity"], strict=True)).seen()
    group = view.group_of("web")
    assert [each.term.avoid for each in view.binding_terms(group)] == [True]
    near = replace(group, labels={"swarmlab.affinity.near": "service==db"})
    assert [each.term.avoid for each in view.binding_terms(near)] == [False]


def test_a_group_without_labels_and_service_gets_the_terms_of_a_custom_hook():
    shipped = SchedulerHarness([a_node("a")], FAR, host=Host.load("spread", ["affinity"], strict=True)).seen()
    terms = shipped.terms("far")
    view = SchedulerHarness([a_node("a")], a_service("db"), host=a_host(affinity=lambda: terms)).seen()
    assert [each.term.avoid for each in view.binding_terms(BARE)] == [True]


def test_the_shipped_hook_keeps_nothing_for_such_a_group():
    view = SchedulerHarness([a_node("a")], FAR, host=Host.load("spread", ["affinity"], strict=True)).seen()
    assert view.binding_terms(BARE) == ()
    assert BARE.id not in view._root.binding_terms
