"""Locality with patience, as in Philly (Jeon et al., 2019): a job waits a while for free capacity in a single rack."""

import numpy as np

from swarmlab.plugin import SECOND, Option, hookimpl


@hookimpl
def swarmlab_add_options():
    return [Option("patience", 600, "seconds after which a job takes any nodes")]


@hookimpl
def swarmlab_schedule(turn, options):
    racks, _ = turn.nodes.domain("node.labels.rack")
    for job in turn.waiting:
        fullest_first = np.bincount(racks, turn.room(job)).argsort(kind="stable")
        if any(turn.start(job, on=racks == rack) for rack in fullest_first):
            continue
        if turn.at(job.eligible + options["patient_locality.patience"] * SECOND):
            turn.start(job)
