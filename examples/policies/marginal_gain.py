"""Optimus (Peng et al., 2018): each job gets its least size, and each further task goes where it saves most time."""

from swarmlab.plugin import hookimpl

is_simulation_only = True


@hookimpl
def swarmlab_schedule(turn):
    sizes, task, left = {}, {}, 1 + 1e-9  # Tasks and the rest are shares of the cluster.

    def gain(job):
        can_grow = 0 < sizes[job] < job.max_size and task[job] <= left
        return (job.remaining_at(sizes[job]) - job.remaining_at(sizes[job] + 1)) / task[job] if can_grow else 0

    for job in turn.running + turn.waiting:
        task[job] = max(1e-18, *(n / (has or 1e-9) for n, has in zip(job.need, turn.total, strict=True))) / job.tasks
        sizes[job] = job.min_size if job.min_size * task[job] <= left else 0
        left -= sizes[job] * task[job]
    while gain(best := max(sizes, key=gain)) > 0:
        sizes[best], left = sizes[best] + 1, left - task[best]
    for job in sorted(sizes, key=lambda job: sizes[job] > job.size):  # Shrink first.
        while not turn.resize(job, sizes[job]) and sizes[job] > job.min_size:
            sizes[job] -= 1  # The free resources are scattered over the nodes.
