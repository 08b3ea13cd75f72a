"""Queue `easy`: EASY backfilling."""

from swarmlab.plugin import Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Reserve for the first job that does not fit. Later ones start if they do not delay it."""
    reserved = False
    for job in turn.waiting:
        if not turn.start(job) and not reserved:
            reserved = turn.reserve(job)
