"""Runs the turns of a queue in its process: applies the update of the scheduler, and calls the hook."""

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from swarmlab import api
from swarmlab.plugin.jobs import QueuedJob
from swarmlab.plugin_host.calls.plugin_options import PluginOptions
from swarmlab.plugin_host.queues.cluster_turn import ClusterTurn, ReportingTurn, WakingTurn
from swarmlab.plugin_host.queues.counting_turn import CountingTurn
from swarmlab.plugin_host.queues.job_placer import JobPlacer, JobState, TurnUpdate
from swarmlab.plugin_host.queues.queue_state import KeptProfile, QueueState
from swarmlab.plugin_host.queues.tracked_job import TrackedJob

#: Maximum number of ended jobs that are kept for each user.
MAX_ENDED_JOBS = 100
#: Maximum number of consecutive turns that are less than 1 ms apart and have no job changes. More are an error, since
#: the queue has probably confused the unit of its timers.
MAX_QUICK_TURNS = 10_000


class QueueRunner(QueueState):
    """Runs the turns of one queue plugin, and holds the queue's state between them.

    Args:
        function: The implementation of `swarmlab_schedule`.
        arguments: Names of the arguments that it takes.
        plugin: Name of its plugin.
        is_simulation_only: Whether the plugin declares `is_simulation_only = True`.
    """

    def __init__(
        self, function: Callable[..., Any], arguments: Sequence[str], plugin: str, *, is_simulation_only: bool = False
    ) -> None:
        super().__init__(is_simulation_only=is_simulation_only)
        self._function, self._arguments, self._plugin = function, arguments, plugin
        self._takes_only_turn = tuple(arguments) == ("turn",)
        self._quick_turns = 0

    def run_turn(self, update: TurnUpdate, placer: JobPlacer, options: Mapping[str, Any]) -> int | None:
        """Apply the update, and run one turn of the queue. Return the time of its earliest timer, if it has one."""
        is_quick = not update.jobs and update.now - self.times.now < api.MILLISECOND
        self._quick_turns = self._quick_turns + 1 if is_quick else 0
        if self._quick_turns > MAX_QUICK_TURNS:
            raise ValueError(f"{MAX_QUICK_TURNS:,} timers in a row were less than 1 ms apart; times are nanoseconds")
        self.times.now, self.times.placer = update.now, placer
        if update.is_whole:
            self.times.releases = self._nodes = None
        elif self._nodes is not None:
            self._nodes.begin_turn(update.now, placer)
        ended = []
        if update.held:
            self._apply_held(update.held)
        for state in update.jobs:
            if state.has_ended:
                ended.append(self._end(state))
            elif state.started is None and state.name not in self.running and state.name not in self.waiting:
                self.waiting[state.name] = TrackedJob(state, self.times)
            else:
                self._apply(state)
        if update.is_whole:
            self._keep_only([state.name for state in update.jobs if not state.has_ended])
        kind = _choose_cluster_turn(update) if update.has_nodes else CountingTurn
        turn = kind(self, update, placer, ended)
        if self._takes_only_turn:
            result = self._function(turn)
        else:
            given = {"turn": turn, "options": PluginOptions(options, self._plugin)}
            result = self._function(*[given[name] for name in self._arguments])
        if result is not None:
            raise TypeError(f"swarmlab_schedule returned {type(result).__name__}, wanted: None; call turn.start(job)")
        if turn._has_renewed and turn._profile is not None and self.times.releases is not None and not update.is_whole:
            self.last_profile = KeptProfile(turn._profile, turn._free, self.times.releases.copy(), turn._bookings)
        if isinstance(turn, ClusterTurn):
            turn._report()
        return turn._find_next_timer() if turn._timers or turn._wake_at else None

    def _apply_held(self, states: Iterable[JobState]) -> None:
        held, dependents = self.times.held, self.times.dependents
        for state in states:
            name, needed = state.name, dict.fromkeys(need.job for need in state.details.needs)
            if state.eligible is None and not state.has_ended:
                held[name] = TrackedJob(state, self.times)
                for other in needed:
                    dependents.setdefault(other, {})[name] = held[name]
            elif job := held.pop(name, None):
                for other in needed:
                    del dependents[other][name]
                if not state.has_ended:
                    self.waiting[name] = job

    def _end(self, state: JobState) -> QueuedJob:
        """Remove an ended job from the running or waiting jobs, add it to its user's history, and return it."""
        job = self.running.pop(state.name, None)
        if job is not None:
            self.release(job)
        else:
            job = self.waiting.pop(state.name, None) or TrackedJob(state, self.times)
        job._apply(state)
        if not state.ran:  # A job that was canceled before it ran says nothing about its user's run times.
            return job
        if job.user not in self.ended:
            self.ended[job.user] = deque(maxlen=MAX_ENDED_JOBS)
        self.ended[job.user].append(job)
        return job

    def _apply(self, state: JobState) -> None:
        """Update a job from its new state. A job that is still waiting, or still running, keeps its position."""
        name = state.name
        job = self.running.get(name) or self.waiting.get(name)
        if job is None:
            job = TrackedJob(state, self.times)
        else:
            if job.started is not None:
                self.release(job)
            job._apply(state)
        if state.started is None:
            self.running.pop(name, None)
            self.waiting[name] = job
        else:
            self.waiting.pop(name, None)
            self.running[name] = job
            self.hold(job)

    def _keep_only(self, names: Sequence[str]) -> None:
        """Keep only the named jobs among the waiting and running jobs, in the order of `names`."""
        running = {name: self.running.pop(name) for name in names if name in self.running}
        for job in self.running.values():
            self.release(job)
        self.running, self.waiting = running, {name: self.waiting[name] for name in names if name in self.waiting}


def _choose_cluster_turn(update: TurnUpdate) -> type[ClusterTurn]:
    if update.is_whole:
        return ReportingTurn
    return WakingTurn if update.may_sleep else ClusterTurn
