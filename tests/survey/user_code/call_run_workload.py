"""Simulates a workload with a score function. The argument is the scale."""

import sys

from swarmlab.laboratory import run_workload

scale = int(sys.argv[1])
run_workload(
    f"poisson:rate={scale}/m,tasks={300 * scale},cpu=choice:1:2:4",
    f"{5 * scale}x8cpu/32GiB",
    lambda node: -node.free_cpus,
)
