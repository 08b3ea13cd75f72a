"""Runs an A/B test from Python. The argument is the scale."""

import sys

from swarmlab.laboratory import compare

scale = int(sys.argv[1])
compare(
    f"poisson:rate={scale}/m,tasks={100 * scale},cpu=choice:1:2:4",
    f"{5 * scale}x8cpu/32GiB",
    candidate="binpack",
    seeds=3,
    cache=False,
)
