"""Which objects the record of a plugin's state treats as iterators and as resources."""

from types import SimpleNamespace

from swarmlab import api
from swarmlab.plugin.hosting.calls.failing_rules import RuleBackOff
from swarmlab.plugin.hosting.state_record import StateRecord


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
