"""Queue `srtf`: shortest remaining time first, with preemption."""

from operator import le, sub

from swarmlab.plugin import SECOND, Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Give the resources to the jobs with the shortest rest of their requested times, and preempt the others."""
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
        turn.every(SECOND)  # The costs of preemptions, and the progress of running jobs, may change the order.
