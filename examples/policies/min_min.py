"""Min-Min: the shortest task goes first, to the CPU that completes it earliest. It plans one CPU for each task."""

import numpy as np

from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_schedule(turn):
    speeds = np.array([float(speed or 1) for speed in turn.nodes.label("node.labels.speed")])
    nodes = np.argsort(-speeds, kind="stable")  # The faster node wins a tie.
    cpus = np.repeat(nodes, turn.nodes.cpu_total[nodes] // 10**9)
    ready = turn.data.setdefault("ready", np.zeros(len(cpus)))
    queues = turn.data.setdefault("queues", [[] for _ in nodes])
    now = turn.now - turn.data.setdefault("start", turn.now)
    for job in sorted((job for job in turn.waiting if not job.data), key=lambda job: job.estimate):
        assert all((job.tasks == 1, job.requested)), "wanted: jobs of one task with a requested time (| requests:1)"
        fits = (turn.nodes.cpu_total >= job.need.cpus * 1e9) & (turn.nodes.memory_total >= job.need.memory)
        ends = np.where(fits[cpus], np.maximum(ready, now) + job.estimate / speeds[cpus], np.inf)
        best = job.data["cpu"] = ends.argmin()
        ready[best] = ends[best]
        queues[cpus[best]].append(job)
    for node, queue in enumerate(queues):
        while queue and turn.start(queue[0], on=[node]):
            queue.pop(0).data.clear()
