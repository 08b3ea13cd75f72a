"""Runs the priority calculation, the main scheduler and backfill at their intervals, as slurmctld does.

Slurm schedules in periodic passes, and in a short pass after a job is submitted or ends. Most passes of a long log
would change nothing. So a cycle pauses until a change requests it, and then sets a timer for its next pass. The queue
is not called while no job waits. The next call (a *turn*) catches up on job ends and usage decay, in time order.
"""

from collections.abc import Mapping
from datetime import timedelta
from itertools import takewhile
from random import Random
from typing import Any

from swarmlab.plugin import MINUTE, SECOND, InvalidSpec, QueuedJob, Turn

from .accounting import SlurmAccounting
from .backfill import BackfillCycle
from .config import SlurmConfig
from .fair_share import FairShare
from .job_table import SlurmJobTable
from .main_scheduler import run_main_scheduler

#: The periodic passes stop if no job has changed for this long, and no running job has a time limit. So a run ends even
#: if some jobs can never start.
_MAX_STANDSTILL = 24 * 60 * MINUTE
#: Probability that a pass is one second late, about as in recordings of a real Slurm.
_DRIFT = 0.25


class SlurmCycle:
    """The timer of a periodic pass. Job logs do not record its phase, so the seed chooses it.

    The passes of a real Slurm drift, and resume with another phase after a pause. With a fixed phase, one random number
    would decide a whole run, and seeds that draw similar numbers would give equal runs.
    """

    def __init__(self, name: str, seconds: int, now: int, rng: Random) -> None:
        if not seconds:
            raise InvalidSpec(f"{name} is 0, wanted: at least 1")
        self._is_on, self.period, self._rng = seconds > 0, abs(seconds) * SECOND, rng
        self.next = now + self._draw_delay()
        #: Whether anything has changed since the last pass. If not, the next pass is skipped.
        self.is_needed = False

    def request(self, now: int) -> None:
        """Request the next pass. If the cycle was paused, draw a new time for that pass."""
        self.is_needed = self._is_on
        if self.next < now:
            self.next = now + (self.next - now) % SECOND + self._draw_delay()

    def pop_due(self, now: int) -> bool:
        """Return whether a requested pass is due now. If so, clear the request and advance to the next period."""
        if not self.is_needed or self.next > now:
            return False
        self.next, self.is_needed = self.next + self.period + SECOND * (self._rng.random() < _DRIFT), False
        return True

    def _draw_delay(self) -> int:
        return int(self._rng.random() * (self.period // SECOND)) * SECOND


class SlurmController:
    """The simulated slurmctld of one run. Raises InvalidSpec if a setting or an export is invalid."""

    def __init__(self, turn: Turn, options: Mapping[str, Any]) -> None:
        config, accounting = SlurmConfig(turn.nodes, options), SlurmAccounting(options)
        self._config, self._accounting = config, accounting
        self._fair_share = FairShare(config, accounting, turn.now, turn.date)
        self._fair_share.set_factors()
        self.table = SlurmJobTable(config, accounting, self._fair_share)
        has_backfill = config.choice("SchedulerType", "sched/backfill", "sched/builtin") == "sched/backfill"
        self._calculation, self._main, self._backfill = (
            SlurmCycle(name, seconds, turn.now, turn.rng)
            for name, seconds in (
                ("PriorityCalcPeriod", -(-config.duration("PriorityCalcPeriod") // MINUTE) * 60),
                ("sched_interval", config.parameters["sched_interval"]),
                ("bf_interval", config.parameters["bf_interval"] if has_backfill else -1),
            )
        )
        #: Whether a submission or job end is waiting for a short pass of the main scheduler, and the earliest time for
        #: that pass.
        self._has_event, self._next_short_pass = False, int(turn.now)
        #: Whether all jobs that were already running at the start of the log have been submitted.
        self._has_begun = False
        self._free, self._last_change = turn.free, turn.now
        accounting.notes += [*config.list_notes(), *accounting.list_notes()]
        for owner, names in (
            ("Slurm", config.list_unmodelled()),
            ("associations and QOS", accounting.list_unmodelled()),
        ):
            if listed := ", ".join(names):
                turn.note(f"Settings of {owner} that are not modeled: {listed}", is_unmodelled=True)

    def run_turn(self, turn: Turn) -> None:
        """Process the job arrivals and ends since the last call, run the passes that are due, and set the timers."""
        table, now, parameters = self.table, turn.now, self._config.parameters
        self._follow_ends(turn)
        self._calculate_until(turn, now)
        if self._follow_arrivals(turn) or turn.just_ended or turn.free != self._free:
            self._has_event, self._last_change = parameters["sched_interval"] > 0, now
            self._request_passes(now)
        running, table.limits.has_timed_hold = len(table.running), False
        if self._main.pop_due(now):
            run_main_scheduler(turn, table)
            self._has_event = False
        elif self._has_event and turn.at(self._next_short_pass):
            run_main_scheduler(turn, table, parameters["default_queue_depth"])
            pause = max(parameters["batch_sched_delay"], parameters["sched_min_interval"] // 10**6)
            self._has_event, self._next_short_pass = False, now + pause * SECOND
        if self._backfill.pop_due(now):
            BackfillCycle(turn, table).run()
        if len(table.running) > running or table.limits.has_timed_hold:
            self._request_passes(now + 1)
        if len(table.running) > running:
            self._last_change = now
        self._free = turn.free
        if table.queue and (now < self._last_change + _MAX_STANDSTILL or self._has_time_limits()):
            turn.at(min([self._calculation.next, *(one.next for one in (self._main, self._backfill) if one.is_needed)]))
        if self._accounting.notes or table.limits.unmodelled:
            self._send_notes(turn)

    def _send_notes(self, turn: Turn) -> None:
        for notes, is_unmodelled in ((self._accounting.notes, False), (self.table.limits.unmodelled, True)):
            for note in notes:
                turn.note(note, is_unmodelled=is_unmodelled)
            notes.clear()

    def _has_time_limits(self) -> bool:
        return any(job.requested for job in self.table.running)

    def _request_passes(self, now: int) -> None:
        self._main.request(now)
        self._backfill.request(now)

    def _follow_ends(self, turn: Turn) -> None:
        """Release each ended job as of its real end time, since the queue is not called while no job waits."""
        table = self.table
        ends = {job: table.running[job].origin + job.ran for job in turn.just_ended if job in table.running}
        for job in turn.just_ended:
            if job in table.pending:
                table.withdraw(job)
        for job in sorted(ends, key=ends.__getitem__):
            self._calculate_until(turn, min(ends[job], turn.now))
            table.release(job, min(ends[job], turn.now))

    def _follow_arrivals(self, turn: Turn) -> bool:
        """Submit the jobs that have started to wait since the last call. Return whether there are any."""
        table = self.table
        arrivals = list(takewhile(lambda job: job not in table.pending, reversed(turn.waiting)))
        for job in reversed(arrivals):
            if job in table.running:  # Requeued after a node failure.
                table.release(job, turn.now)
            if not self._has_begun and not _ran_at_beginning(job):
                self._begin(turn)
            table.submit(job, turn.now)
            if _ran_at_beginning(job):
                entry = max(table.pending[job], key=lambda entry: entry.partition.name == job.queue)
                table.start(turn, entry, entry.partition.nodes)
        return bool(arrivals)

    def _begin(self, turn: Turn) -> None:
        self._has_begun = True
        if self._accounting.has_usage:
            self._fair_share.restore_usage(turn.now)
        elif self._config.is_multifactor and self._config.weights["Fairshare"]:
            self._accounting.notes.append("Without slurm.sshare, fair share begins with no usage from before the log")

    def _calculate_until(self, turn: Turn, until: int) -> None:
        cycle = self._calculation
        if cycle.next > until:
            return
        while cycle.next <= until:
            self._fair_share.update_usage(cycle.next, turn.date - timedelta(seconds=(turn.now - cycle.next) / SECOND))
            cycle.next += cycle.period
        self._fair_share.set_factors()
        self.table.update_priorities(until)
        self._request_passes(turn.now)


def _ran_at_beginning(job: QueuedJob) -> bool:
    return job.details.is_earlier and job.eligible == job.arrived
