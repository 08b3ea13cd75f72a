"""One test for each row of the table in `plan_timing`. The settle time is 1, so the limit is 10."""

import pytest

from swarmlab.framework.component import CancelTimer, SetTimer
from swarmlab.framework.component.runner import RETRY_TIMER
from swarmlab.plugin import Trigger
from swarmlab.scheduling.rebalancer.plan_timing import PlanTiming, RebalancerTimer


@pytest.fixture
def timing():
    """Idle, after a plan at 100."""
    idle = PlanTiming(1)
    idle.begin_plan(None, 100)
    return idle


def trigger(timing, now):
    [timer] = timing.settle(now, has_triggers=True)
    return timer


def test_a_trigger_starts_the_timer(timing):
    assert not [*timing.settle(101, has_triggers=False)]
    assert trigger(timing, 101) == SetTimer("settle", 102)


def test_further_triggers_restart_it_up_to_the_limit(timing):
    assert [trigger(timing, now) for now in (200, 205, 210)] == [SetTimer("settle", at) for at in (201, 206, 210)]


def test_triggers_that_are_gone_cancel_it(timing):
    trigger(timing, 200)
    assert [*timing.on_triggers_gone()] == [CancelTimer("settle")]
    assert trigger(timing, 300) == SetTimer("settle", 301)


@pytest.mark.parametrize(("now", "at"), [(102, 110), (200, 201)])
def test_a_replan_keeps_its_distance_from_the_last_plan(timing, now, at):
    assert [*timing.replan(now)] == [SetTimer("settle", at)]


def test_a_replan_is_neither_delayed_nor_cancelled(timing):
    list(timing.replan(102))
    assert ([*timing.replan(109), *timing.on_triggers_gone()], timing.needs_replan) == ([], True)


def test_a_replan_needs_no_trigger(timing):
    timing.needs_replan = True
    assert [*timing.settle(103, has_triggers=False)] == [SetTimer("settle", 104)]


@pytest.mark.parametrize(("now", "at"), [(110, 400), (500, 500)])
def test_drift_sets_its_timer_once(timing, now, at):
    assert [*timing.on_drift(now, 300), *timing.on_drift(now + 1, 300)] == [SetTimer("drift", at)]


def test_a_plan_clears_all_causes(timing):
    idle = dict(vars(timing))
    timing.defer(Trigger("join"), 103)
    timing.postpone(150, 100)
    trigger(timing, 101)
    list(timing.on_drift(101, 300))
    assert timing.begin_plan(Trigger("labels"), 102) == Trigger("labels")
    assert vars(timing) == idle | {"planned_at": 102, "postponed_until": 150}


def test_a_deferred_plan_keeps_its_trigger(timing):
    assert timing.defer(Trigger("join"), 103) == SetTimer("settle", 103)
    assert timing.needs_replan
    assert [timing.begin_plan(None, now).kind for now in (103, 104)] == ["join", "drift"]


@pytest.mark.parametrize(("movable_at", "at"), [(102, 110), (150, 150)])
def test_a_postponed_move_gets_a_timer(timing, movable_at, at):
    assert (timing.postpone(movable_at, 100), timing.is_postponed) == (SetTimer("later", at), True)


def test_the_timer_of_the_proposals_is_known():
    assert RebalancerTimer(RETRY_TIMER) is RebalancerTimer.RETRY
