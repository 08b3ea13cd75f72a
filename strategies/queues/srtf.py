"""Queue `srtf`: shortest remaining time first, with preemption."""

from operator import le, sub

from swarmlab.plugin import SECOND, Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Give the resources to the jobs with the least remaining requested time, and preempt the other jobs."""
    left, chosen = list(turn.total), []
    for job in sorted(turn.waiting + turn.running, key=lambda job: job.remaining):
        if all(map(le, job.need, left)):
            left = list(map(sub, left, job.need))
            chosen += [job] if job.started is None else []
        else:
            turn.preempt(job)
    for job in chosen:
        turn.start(job)
    if chosen:
        turn.every(SECOND)  # Preemption costs and job progress may change the order, so check again.
