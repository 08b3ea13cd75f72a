"""Critical path first: starts the jobs that begin the longest chains of jobs which wait for each other."""

from functools import cache

from swarmlab.plugin import QueuedJob, Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    @cache
    def path(job: QueuedJob) -> int:
        return job.estimate + max(map(path, job.dependents), default=0)

    for job in reversed(turn.held):  # The last ones first, so that a long chain needs no deep recursion.
        path(job)
    turn.start_each(sorted(turn.waiting, key=path, reverse=True))
