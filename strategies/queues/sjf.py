"""Queue `sjf`: shortest job first."""

from swarmlab.plugin import Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Start jobs in order of requested run time, shortest first, until one does not fit."""
    for job in sorted(turn.waiting, key=lambda job: job.estimate):
        if not turn.start(job):
            break
