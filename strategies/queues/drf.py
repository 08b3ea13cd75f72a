"""Queue `drf`: dominant resource fairness."""

from swarmlab.plugin import Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Try the oldest job of the user whose largest share of a resource is smallest, until each job was tried."""
    waiting = turn.waiting
    while waiting:
        shares = {user: max(turn.shares(user)) for user in {job.user for job in waiting}}
        tried = set()
        for job in sorted(waiting, key=lambda job: shares[job.user]):
            tried.add(job)
            if turn.start(job):
                break  # Only a start changes the shares.
        waiting = [job for job in waiting if job not in tried]
