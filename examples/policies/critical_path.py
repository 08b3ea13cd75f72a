"""Critical path first: starts the jobs that begin the longest chains of jobs which wait for each other."""

from swarmlab.plugin import QueuedJob, Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    lengths: dict[str, int] = {}

    def path(job: QueuedJob) -> int:
        if job.name not in lengths:
            lengths[job.name] = job.estimate + max(map(path, job.dependents), default=0)
        return lengths[job.name]

    for job in reversed(turn.held):  # The last ones first, so that a long chain needs no deep recursion.
        path(job)
    turn.start_each(sorted(turn.waiting, key=path, reverse=True))
