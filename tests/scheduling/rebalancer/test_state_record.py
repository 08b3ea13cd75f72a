"""Which objects the record of a plugin's state treats as iterators and as resources."""

from types import SimpleNamespace

from swarmlab import api
from swarmlab.plugin import hookimpl
from swarmlab.plugin_host.calls.failing_rules import RuleBackOff
from swarmlab.plugin_host.state_record import StateRecord


def test_only_the_method_next_is_replaced():
    owner = SimpleNamespace(count=[1, 2].__len__, describe=iter(()).__repr__)
    StateRecord(owner).restore()
    assert (owner.count(), "tuple_iterator" in owner.describe()) == (2, True)


def test_a_new_object_of_swarmlab_is_no_resource():
    owner = SimpleNamespace(held=None)
    record = StateRecord(owner)
    owner.held = RuleBackOff(api.SECOND)
    record.restore()
    assert owner.held is None


def test_the_attributes_of_a_decorated_hook_are_restored_but_not_those_of_a_library(monkeypatch):
    @hookimpl
    def swarmlab_rebalance(cluster): ...

    record = StateRecord(SimpleNamespace(hook=swarmlab_rebalance, library=api.seconds))
    swarmlab_rebalance.calls = 1
    monkeypatch.setattr(api.seconds, "calls", 1, raising=False)
    record.restore()
    assert (hasattr(swarmlab_rebalance, "calls"), api.seconds.calls) == (False, 1)
