"""Queue `easy++`: EASY backfilling with predicted run times, shortest first."""

from collections.abc import Mapping, Sequence
from typing import Any

from swarmlab.plugin import MINUTE, UNKNOWN_RUN_TIME, Option, Turn, hookimpl

#: Corrections in minutes. When a job outlives its estimate, the new estimate is the first prediction plus the smallest
#: correction with which the sum exceeds the job's run time so far.
STEPS = (0, 1, 5, 15, 30, 60, 120, 300, 600, 1200, 3000, 6000)


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the only option: how an exceeded run time estimate is corrected."""
    return (Option("steps", True, "raise an exceeded estimate in steps; false: jump to the requested time"),)


@hookimpl
def swarmlab_schedule(turn: Turn, options: Mapping[str, Any]) -> None:
    """Backfill shortest first. A job's estimate is the mean of its user's last two run times, up to its request."""
    steps = STEPS if options["easy++.steps"] else STEPS[:1]
    for job in turn.waiting + turn.running:
        if job.data and job.ran < job.estimate:
            continue
        limit = job.requested or UNKNOWN_RUN_TIME
        if "first" not in job.data:
            last = [ended.ran for ended in turn.ended(job.user)[-2:]]
            job.data["first"] = sum(last) // 2 if len(last) == 2 else limit
        raised = (job.data["first"] + minutes * MINUTE for minutes in steps)
        job.estimate = min(limit, next((time for time in raised if time > job.ran), limit))
    for job in turn.waiting:
        # No timer: an expired prediction should not trigger a scheduling pass.
        if not turn.start(job) and turn.reserve(job, timer=False):
            break
    for job in sorted(turn.waiting, key=lambda job: job.estimate):
        turn.start(job)
