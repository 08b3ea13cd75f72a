"""Queue `easy`: EASY backfilling."""

from swarmlab.plugin import Turn, hookimpl

needs_room = True


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Make a reservation for the first job that does not fit. Later jobs start if they do not delay that job."""
    jobs = iter(turn.waiting)
    for job in jobs:
        if not turn.start(job) and turn.reserve(job):
            turn.start_each(jobs)
