"""Queue `tiresias`: least attained service in two classes, for jobs with GPUs."""

from collections.abc import Mapping, Sequence
from typing import Any

from swarmlab.plugin import MINUTE, SECOND, Option, Turn, hookimpl


@hookimpl
def swarmlab_add_options() -> Sequence[Option]:
    """Return the only option: the GPU time after which a job drops to the low-priority class."""
    return (Option("threshold", 18_000, "GPU seconds after which a job is demoted to the lower priority"),)


@hookimpl
def swarmlab_schedule(turn: Turn, options: Mapping[str, Any]) -> None:
    """Each minute, give the GPUs to jobs below the threshold first, then by arrival, and preempt the other jobs."""
    if not turn.every(MINUTE):
        return
    threshold = options["tiresias.threshold"] * SECOND
    left, chosen = turn.total.gpus, []
    for job in sorted(turn.running + turn.waiting, key=lambda job: (job.ran * job.need.gpus > threshold, job.arrived)):
        if job.need.gpus <= left:
            left -= job.need.gpus
            chosen.append(job)
        else:
            turn.preempt(job)
    for job in chosen:
        turn.start(job)
