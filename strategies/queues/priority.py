"""Queue `priority`: strict priorities, with preemption."""

from bisect import insort

from swarmlab.plugin import Turn, hookimpl


@hookimpl
def swarmlab_schedule(turn: Turn) -> None:
    """Start jobs by descending priority. Preempt the lowest priorities first, and among equals the latest started."""
    lowest = min((job.priority for job in turn.running), default=0)
    order = sorted(turn.waiting, key=lambda job: -job.priority)
    for job in order:
        if job.priority <= lowest:
            turn.start(job)
            continue
        lower = [other for other in reversed(turn.running) if other.priority < job.priority]
        lower.sort(key=lambda other: other.priority)
        if turn.start(job, instead_of=lower):
            # Requeue the preempted jobs, which may fit elsewhere. They sort later, so this loop still reaches them.
            for victim in lower:
                if victim.started is None:
                    insort(order, victim, key=lambda other: -other.priority)
