"""Errors for members that a strategy misspells."""

import pytest

from swarmlab.plugin import PluginError, Strategy
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service, tasks_of


@pytest.mark.parametrize(
    ("read", "message"),
    [
        (lambda view: view.nodes.cpu_fre, "nodes has no column 'cpu_fre'; did you mean cpu_free"),
        (lambda view: view.verson, "the view has no attribute 'verson'; did you mean version"),
    ],
)
def test_the_nearest_name_is_offered(read, message) -> None:
    class Misspelling(Strategy):
        name = "misspelling"

        def score(self, group, nodes, view):
            return read(view)

    web = a_service("web", 1)
    with pytest.raises(PluginError, match=message):
        SchedulerHarness([a_node("n1")], [web], tasks_of(web, 1), host=Host(Misspelling(), strict=True))


@pytest.mark.parametrize(
    ("read", "message"),
    [
        (lambda group: group.reservaton, "Group has no attribute 'reservaton'; did you mean reservation"),
        (lambda group: group.reservation.nano_cpu, "Reservation has no attribute 'nano_cpu'; did you mean nano_cpus"),
        (lambda group: group.labels.gett, "object has no attribute 'gett' "),
    ],
)
def test_the_nearest_member_of_any_given_object_is_offered(read, message) -> None:
    class MisspellingOfGroups(Strategy):
        name = "misspelling"

        def score(self, group, nodes, view):
            return read(group)

    web = a_service("web", 1)
    with pytest.raises(PluginError, match=message):
        SchedulerHarness([a_node("n1")], [web], tasks_of(web, 1), host=Host(MisspellingOfGroups(), strict=True))
