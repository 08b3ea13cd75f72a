"""Queue `learned`: backfilling in an order that follows from the last run times of each user."""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from itertools import accumulate
from typing import Any

from swarmlab.plugin import SECOND, UNKNOWN_RUN_TIME, Option, QueuedJob, Turn, hookimpl

#: Jobs that have waited longer than this go first. Backfilling ahead of them uses requested times, not predictions.
OVERDUE = 200_000 * SECOND


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the only option: how many past run times a prediction uses."""
    return (Option("history", 16, "number of the user's last jobs that predict a run time; 0: only the request"),)


@hookimpl
def swarmlab_schedule(turn: Turn, options: Mapping[str, Any]) -> None:
    """Sort by CPUs x E[run] / E[1 / run], reserve for the first blocked job, and backfill by median run time."""
    users = {job.user for job in turn.just_ended}
    for job in turn.waiting:
        if not job.data or job.user in users:
            _predict(job, turn.ended(job.user)[::-1][: max(options["learned.history"], 0)])
    for job in sorted(turn.waiting, key=lambda job: 0 if turn.now - job.arrived > OVERDUE else job.data["index"]):
        if not turn.start(job) and turn.reserve(job):
            trusts_guesses = turn.now - job.arrived <= OVERDUE
            break
    else:
        return
    for job in sorted(turn.waiting, key=lambda job: job.data["index"]):
        requested = job.estimate
        job.estimate = job.data["guess"] if trusts_guesses else requested
        turn.start(job)
        job.estimate = requested


def _predict(job: QueuedJob, ended: list[QueuedJob]) -> None:
    """Store the job's predicted run time and sort index in `job.data`. `ended`: the user's jobs, latest first.

    The prediction is the weighted median of the requested time and the past run times. A past job weighs more if it is
    recent, requested the same time, or had the same number of CPUs.
    """
    limit = job.requested or UNKNOWN_RUN_TIME
    runs = [(limit, 1.0)] if job.requested or not ended else []
    for age, other in enumerate(ended):
        likeness = (8 if other.requested == job.requested else 1) * (4 if other.need.cpus == job.need.cpus else 1)
        runs.append((min(other.ran, limit), 0.8**age * likeness))
    runs.sort()
    sums = list(accumulate(weight for _, weight in runs))
    job.data["guess"] = runs[bisect_left(sums, sums[-1] / 2)][0]
    mean, inverse = (
        sum(weight * run for run, weight in runs),
        sum(weight / max(run, 10 * SECOND) for run, weight in runs),
    )
    job.data["index"] = job.need.cpus * mean / inverse
