"""Queue `drf`: dominant resource fairness."""

from swarmlab.plugin import Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Try the oldest job of the user whose largest share of a resource is smallest, until each job was tried."""
    waiting = turn.waiting
    while waiting:
        job = min(waiting, key=lambda job: max(turn.shares(job.user)))
        waiting.remove(job)
        turn.start(job)
