"""EQUI: each elastic job gets the same share of the cluster."""

from swarmlab.plugin import hookimpl

is_simulation_only = True


@hookimpl
def swarmlab_schedule(turn):
    jobs = sorted(turn.running + turn.waiting, key=lambda job: job.max_size)
    sizes, left = {}, 1.0
    for place, job in enumerate(jobs):
        task = max(1e-18, *(need / (has or 1e-9) for need, has in zip(job.need, turn.total, strict=True))) / job.tasks
        share = left / (len(jobs) - place)
        size = min(max(round(share / task), job.min_size), job.max_size, int((left + 1e-9) / task))
        sizes[job] = size if size >= job.min_size else 0
        left -= sizes[job] * task
    for job in sorted(sizes, key=lambda job: sizes[job] > job.size):  # Shrink first.
        while not turn.resize(job, sizes[job]) and sizes[job] > job.min_size:
            sizes[job] -= 1  # The free resources are scattered over the nodes.
