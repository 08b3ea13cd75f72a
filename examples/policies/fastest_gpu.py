"""Each job gets the fastest kind of GPU on which all its tasks fit."""

import numpy as np

from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_schedule(turn):
    usual = turn.nodes.label("node.labels.speed")
    for job in turn.waiting:
        # The label speed.bert of a node is its speed for jobs with the label model=bert.
        own = turn.nodes.label(f"node.labels.speed.{job.labels.get('model')}")
        speeds = np.array([float(first or second or 1) for first, second in zip(own, usual, strict=True)])
        for speed in np.unique(speeds)[::-1]:
            # A job is as fast as its slowest node, so it mixes kinds only if it must.
            if turn.start(job, on=speeds == speed) or turn.start(job, on=speeds >= speed):
                break
