"""The terms in the labels of a service are read once for each change of the service."""

import pytest
from msgspec.structs import replace
from swarmlab_plugins import affinity

from swarmlab.plugin import AFFINITY_LABEL, format_term
from swarmlab.plugin_host.host import Host
from swarmlab.testing import SchedulerHarness, a_node, a_service

LABEL = f"{AFFINITY_LABEL}1"
ZONES, NODES = "service!=self domain=zone weight=10", "service!=self"


@pytest.fixture
def parsed(monkeypatch):
    """Return the list of the labels that the plugin `affinity` parses from now on."""
    texts, parse = [], affinity.affinity_terms
    monkeypatch.setattr(affinity, "affinity_terms", lambda labels: texts.extend(labels.values()) or parse(labels))
    return texts


def create_views(host):
    """Yield views of a cluster that does not change. Only they call the plugins of the host."""
    harness = SchedulerHarness(a_node("n"), a_service("web", labels={LABEL: ZONES}), host=Host.load("spread"))
    while True:
        yield harness.seen(host)


def read_terms(view, count=1, **fields):
    return [format_term(each.term) for each in view.binding_terms(replace(view.group_of("web", count), **fields))]


def test_further_views_and_groups_parse_no_label(parsed):
    views = create_views(Host.load("spread", ["affinity"], strict=True))
    assert [read_terms(next(views), count) for count in (1, 2, 3)] == [[ZONES]] * 3
    assert parsed == [ZONES]


def test_a_group_with_other_labels_or_without_a_service_has_its_own_terms():
    view = next(create_views(Host.load("spread", ["affinity"], strict=True)))
    assert read_terms(view, labels={LABEL: NODES}) == [NODES]
    assert read_terms(view, service="") == [ZONES]
    assert read_terms(view, labels={"tier": "front"}) == []


def test_a_plugin_that_may_read_more_than_labels_is_called_for_the_group(monkeypatch, parsed):
    monkeypatch.delattr(affinity, "needs_labels")
    assert read_terms(next(create_views(Host.load("spread", ["affinity"], strict=True)))) == [ZONES]
    assert parsed == [ZONES] * 2


def test_terms_that_the_index_failed_to_read_are_requested_again(monkeypatch):
    host = Host.load("spread", ["affinity"], strict=False)
    with monkeypatch.context() as patch:
        patch.setattr(affinity, "affinity_terms", lambda _: 1 / 0)
        view = next(create_views(host))
    host.caller.pop_faults()
    assert read_terms(view) == [ZONES]
