"""Each row of the table of states in the rebalancer's docstring."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace
from rebalancer_harness import RebalancerHarness, all_on_one_node, move, node

from swarmlab import api
from swarmlab.plugin import Moves, Trigger
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.moves import MoveEnded, PlanOutdated, TaskDisturbed
from swarmlab.scheduling.rebalancer import rebalancer
from swarmlab.scheduling.rebalancer.planner import plan_moves
from swarmlab.scheduling.rebalancer.settings import with_settings

_LINES = [line for line in (rebalancer.__doc__ or "").splitlines() if line.startswith("| ")][1:]
ROWS = [[line.split("|")[column].strip() for column in (1, 2, 4)] for line in _LINES]
MOVE = move("web1", "n3")


def _store(harness: RebalancerHarness, **changes: object) -> None:
    harness.rebalancer.term.executor.state_writer.enqueue(lambda state: replace(state, **changes))
    harness.commit(api.Changes.atomic(api.Update(harness.view.service(api.ServiceId("web")))))


def _plan(harness: RebalancerHarness, **settings: str) -> None:
    _store(harness, settings=with_settings(harness.rebalancer.term.state.settings, settings))
    harness.strategy.answers.append(Moves(moves=(MOVE,)))
    harness.wait(1)


def _request(harness: RebalancerHarness) -> None:
    harness.strategy.answers.append(Moves(moves=(MOVE,)))
    context = harness.rebalancer.term.vetting_context(Trigger("manual"), api.Instant(harness.now))
    harness.step(rebalancer.PlanRequested(plan_moves(context, Host(harness.strategy), harness.strategy)))


EVENTS: dict[str, Callable[[RebalancerHarness], None]] = {
    "a trigger": lambda harness: harness.put(node(f"new{harness.view.version}")),
    "the mover reports an outdated plan": lambda harness: harness.step(PlanOutdated()),
    "a requested plan": _request,
    "the plan has moves": _plan,
    "the plan has no moves": lambda harness: harness.wait(1),
    "the plan has moves, in a trial": lambda harness: _plan(harness, mode="trial"),
    "the hours allow no plan": lambda harness: _plan(harness, hours="12:00-13:00"),
    "a pause": lambda harness: _store(harness, paused="maintenance"),
    "the plan ends with a moved task": lambda harness: harness.finish(MOVE),
    "the plan ends with a lasting failure": lambda harness: harness.step(MoveEnded(MOVE.task, "no image", "target")),
    "the plan ends with a passing failure": lambda harness: harness.step(MoveEnded(MOVE.task, "it is updated")),
    "a disturbed task": lambda harness: harness.step(TaskDisturbed("db has stopped")),
    "a new leader": RebalancerHarness.become_leader,
    "a resumption": lambda harness: _store(harness, paused=""),
}
#: {state: the events that lead there}
PATHS = {"idle": (), "due": ("a trigger",), "moving": ("a trigger", "the plan has moves"), "blocked": ("a pause",)}


def _state_of(harness: RebalancerHarness) -> str:
    if harness.rebalancer.term.state.blocking_reason:
        return "blocked"
    if harness.rebalancer.term.executor.is_busy:
        return "moving"
    return "due" if harness.rebalancer.automatic.has_pending_plan else "idle"


@pytest.mark.parametrize(("state", "event", "next_state"), ROWS)
def test_row(state: str, event: str, next_state: str) -> None:
    harness = RebalancerHarness()
    harness.put(*all_on_one_node(), node("n3"))
    harness.become_leader()
    harness.wait(60)
    for earlier in PATHS[state]:
        EVENTS[earlier](harness)
    assert _state_of(harness) == state
    EVENTS[event](harness)
    assert _state_of(harness) == next_state


def test_each_event_has_a_row() -> None:
    assert {event for _, event, _ in ROWS} == EVENTS.keys()
