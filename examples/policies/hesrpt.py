"""heSRPT (Berg, Vesilo and Harchol-Balter, 2020): optimal shares for jobs whose speed is size ** p."""

import numpy as np

from swarmlab.plugin import hookimpl

is_simulation_only = True


@hookimpl
def swarmlab_schedule(turn):
    jobs = turn.running + turn.waiting
    one = max(jobs, key=lambda job: job.max_size / job.min_size)  # The model has one p for all jobs.
    p = np.log(one.speed(one.max_size) / one.speed(one.min_size)) / (np.log(one.max_size / one.min_size) or 1)
    jobs.sort(key=lambda job: -job.remaining * job.tasks**p)
    sizes, left = {}, 1.0
    for place, job in reversed(list(enumerate(jobs))):
        task = max(1e-18, *(need / (has or 1e-9) for need, has in zip(job.need, turn.total, strict=True))) / job.tasks
        share = left * (1 - (place / (place + 1)) ** (1 / max(1 - p, 1e-6)))
        size = min(max(round(share / task), job.min_size), job.max_size, int((left + 1e-9) / task))
        sizes[job] = size if size >= job.min_size else 0
        left -= sizes[job] * task
    for job in sorted(sizes, key=lambda job: sizes[job] > job.size):  # Shrink first.
        while not turn.resize(job, sizes[job]) and sizes[job] > job.min_size:
            sizes[job] -= 1  # The free resources are scattered over the nodes.
