"""Queue `priority`: strict priorities, with preemption."""

from swarmlab.plugin import Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Start higher priorities first. Their victims are the lowest ones, and among those the latest to start."""
    lowest = min((job.priority for job in turn.running), default=0)
    for job in sorted(turn.waiting, key=lambda job: -job.priority):
        if job.priority <= lowest:
            turn.start(job)
        else:
            lower = [other for other in reversed(turn.running) if other.priority < job.priority]
            turn.start(job, instead_of=sorted(lower, key=lambda other: other.priority))
