"""Queue `conservative`: conservative backfilling."""

from swarmlab.plugin import Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Reserve a start time for each job on arrival. Replan, oldest job first, when a job ends or nodes change."""
    waiting, now, total = turn.waiting, turn.now, turn.total
    # Replan all jobs if a job has ended, lost its machine, or missed its reserved start time.
    moves_up = turn.just_ended or any(job.ran if job.reserved is None else job.reserved < now for job in waiting)
    turn.renew_reservations()
    for job in waiting:
        if moves_up or job.reserved is None or job.data["total"] != total:
            turn.reserve(job)
            job.data["total"] = total
    for job in waiting:
        if job.reserved == now:
            turn.start(job)
