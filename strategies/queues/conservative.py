"""Queue `conservative`: conservative backfilling."""

from swarmlab.plugin import Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Reserve for each job at its arrival. After an end, each one moves to its earliest time, the oldest first."""
    is_late = any(job.reserved is not None and job.reserved < turn.now for job in turn.waiting)
    for job in turn.waiting:
        if job.reserved is not None:
            turn.reserve(job, at=job.reserved)
    for job in turn.waiting:
        if job.reserved is None or turn.just_ended or is_late:
            turn.reserve(job)
    for job in turn.waiting:
        if job.reserved == turn.now:
            turn.start(job)
