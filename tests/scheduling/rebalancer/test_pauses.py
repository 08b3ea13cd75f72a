"""The pauses of several holders, as one stored text."""

from itertools import product

import pytest

from swarmlab import api
from swarmlab.framework.store import EMPTY, apply
from swarmlab.scheduling.rebalancer.pauses import MAX_HOLDERS, Pauses
from swarmlab.scheduling.rebalancer.state import RebalancerState, load_state, release_pause, state_changes


def test_no_reason_adds_or_hides_a_holder():
    for reason, first, second in product(("", " ", "[holder c]", "[holder", "[holder ", "c]", "x\ny"), repeat=3):
        found = Pauses.parse(Pauses(reason, {"a": first, "ci/7": second}).text)
        assert (bool(found.reason), list(found.held)) == (bool(reason), ["a", "ci/7"])


@pytest.mark.parametrize("name", ["", "a b", "a]", "a\n", "\x1b", "a" * 129])
def test_a_name_that_cannot_be_stored_is_refused(name):
    with pytest.raises(api.InvalidSpec, match="wanted: 1 to 128 characters"):
        Pauses("", {}).with_holder(name, "")


def test_the_holders_are_limited():
    full = Pauses("", dict.fromkeys(map(str, range(MAX_HOLDERS)), ""))
    assert full.with_holder("0", "") == full
    with pytest.raises(api.Precondition, match="holders: 101, wanted: at most 100"):
        full.with_holder("a", "")


def test_a_holder_ends_no_halt():
    state = RebalancerState(paused="[holder a]", halted="moves failed", failed_plans=3)
    view = apply(EMPTY, state_changes(EMPTY, lambda _: state).groups, api.Instant(1), 1).snapshot
    view = apply(view, release_pause(view, "a")[0].groups, api.Instant(2), 2).snapshot
    assert load_state(view) == RebalancerState(halted="moves failed", failed_plans=3)
