"""Queue `drf`: dominant resource fairness."""

from swarmlab.plugin import Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Repeatedly try the oldest job of the user with the smallest dominant share, until every job was tried."""
    waiting = turn.waiting
    while waiting:
        shares = {user: max(turn.shares(user)) for user in {job.user for job in waiting}}
        tried = set()
        for job in sorted(waiting, key=lambda job: shares[job.user]):
            tried.add(job)
            if turn.start(job):
                break  # The shares change only when a job starts.
        waiting = [job for job in waiting if job not in tried]
