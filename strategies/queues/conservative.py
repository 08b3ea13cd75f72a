"""Queue `conservative`: conservative backfilling."""

from swarmlab.plugin import Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Reserve for each job at its arrival. After ends and changes of nodes, each moves up, the oldest first."""
    total = turn.total
    # A job has lost its machine, or missed its reservation.
    is_late = any(job.ran if job.reserved is None else job.reserved < turn.now for job in turn.waiting)
    for job in turn.waiting:
        if job.reserved is not None:
            turn.reserve(job, at=job.reserved)
    for job in turn.waiting:
        if job.reserved is None or turn.just_ended or is_late or job.data["total"] != total:
            turn.reserve(job)
        job.data["total"] = total
    for job in turn.waiting:
        if job.reserved == turn.now:
            turn.start(job)
