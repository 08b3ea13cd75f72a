"""No move does harm in random small swarms; and without any one of the rules, some move does."""

import pytest
from attached.swarm.small_swarms import HarmError, SmallSwarm

from swarmlab.attached.swarm import login_probe, mover, replica_returns, spec_edits
from swarmlab.attached.swarm.mirror import SwarmMirror
from swarmlab.attached.swarm.move_attempt import MoveAttempt
from swarmlab.attached.swarm.node_marks import NodeMarks
from swarmlab.plugin import MoveRules
from swarmlab.scheduling.rebalancer import late_failures, plan_executor
from swarmlab.scheduling.rebalancer.guards import bystanders, docker_promises, rules
from swarmlab.scheduling.rebalancer.plan_execution import PlanExecution
from swarmlab.scheduling.rebalancer.state import RebalancerState


@pytest.mark.search(25)
def test_no_move_does_harm(seed: int) -> None:
    SmallSwarm(seed).run()


def _nothing(*_, **__) -> None:
    return None


def _mark_until_the_end(self, moving, reading, now, follow=mover.SwarmMover._follow):
    """`SwarmMover._follow`, but the source stays marked and paused as long as the move lasts."""
    self._marks.release = _nothing
    yield from follow(self, moving, reading, now)
    del self._marks.release


def _without_volumes(self, images, now, set_images=SwarmMirror.set_images):
    set_images(self, {name: type(facts)() for name, facts in images.items()}, now)


def _allows_single_replicas(self, service, what, allows=MoveRules.allows):
    return what == "one-replica" or allows(self, service, what)


def _as_planned(self, place, _, new):
    self.new_tasks[place] = new


#: {rule: (the harm without it, the first seed that shows this, what replaces it)}. Later seeds are tried, too.
RULES = {
    "local data": ("data is left behind", 1, (MoveRules, "find_local_data", _nothing)),
    "volumes of images": ("data is left behind", 1, (SwarmMirror, "set_images", _without_volumes)),
    "unknown images": ("data is left behind", 1, (rules.SlotRules, "waits_for_image", _nothing)),
    "jobs": ("a job is stopped", 2, (rules, "_find_job_sign", _nothing)),
    "single replicas": ("the only replica moves", 6, (MoveRules, "allows", _allows_single_replicas)),
    "writers stop first": ("two writers", 2, (rules, "find_shared_writes", _nothing)),
    "long stops": ("two writers", 1, (docker_promises, "MAX_STOP_GRACE", 10**18)),
    "old tasks end first": ("two writers", 20, (MoveAttempt, "is_old_task_stopping", _nothing)),
    "replicas return": ("a replica is not brought back", 14, (replica_returns, "_find_return", _nothing)),
    "delay": ("the delay does not hold", 14, (plan_executor.PlanExecutor, "_find_delaying_moves", lambda *_: [])),
    "monitor": ("the monitor does not hold", 29, (late_failures, "_FAILURES", ())),
    "short pauses": ("others are delayed", 14, (mover.SwarmMover, "_follow", _mark_until_the_end)),
    "no pause beside data": ("others are displaced", 167, (bystanders, "_is_displaced", _nothing)),
    "failures are kept": ("a failed move is repeated", 7, (RebalancerState, "with_failure", lambda state, **_: state)),
    "true results": ("the result is not true", 1, (PlanExecution, "set_begun", _as_planned)),
    "logins": ("a needless restart", 7, (login_probe, "needs_probe", _nothing)),
    "specs are restored": ("a spec is changed", 1, (spec_edits, "_restore_setting", lambda now, *_: now)),
    "reservations": ("a bystander is stopped (enforcer)", 5, (bystanders, "_find_overbooked", lambda *_: ())),
    "constraints": ("a bystander is stopped (enforcer)", 0, (bystanders, "_find_misplaced", lambda *_: ())),
    "global updates": ("a bystander is stopped (global)", 8, (bystanders, "_find_outdated", lambda *_: ())),
    "one service down": ("services are down together", 14, (plan_executor, "takes_service_down", _nothing)),
    "marks are removed": ("a node is changed", 87, (NodeMarks, "_stale_times", lambda *_: {})),
}


@pytest.mark.long
@pytest.mark.parametrize("rule", RULES)
def test_without_a_rule_the_search_fails(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    harm, first, replacement = RULES[rule]
    monkeypatch.setattr(*replacement)
    found = []
    for seed in range(first, first + 300):
        try:
            SmallSwarm(seed).run()
        except HarmError as error:
            found.append(str(error))
            if found[-1].startswith(harm):
                return
    pytest.fail(f"no seed shows {harm!r}, only {found}")
