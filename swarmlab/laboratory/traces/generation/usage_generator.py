"""The step `usage`: generates what tasks use, with daily cycles and bursts."""

from collections.abc import Mapping
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.traces.generation.distributions import (
    DAY,
    PortableRandom,
    Setting,
    distribution_parser,
    factor,
    parse_positive_duration,
    parse_span,
)
from swarmlab.laboratory.traces.trace import ENDLESS, UNIT_ADVICE, Trace, check_time_limit, with_note
from swarmlab.laboratory.traces.usage_curves import UNCHANGED, build_curves

#: Most rows. Their columns take about 2 GB while they are computed.
MAX_ROWS = 20_000_000


def _parse_part(text: str) -> float:
    if not text.replace(".", "", 1).isdecimal() or float(text) > 1:
        raise ValueError("a number from 0 to 1")
    return float(text)


USAGE_SETTINGS = (
    Setting("cpu", distribution_parser(factor), "uniform:0.2:1", "base CPU usage / reservation (or 1 CPU)"),
    Setting("memory", distribution_parser(factor), "", "constant memory usage / reservation; default: 1"),
    Setting("daily", _parse_part, "0.5", "relative amplitude of the daily CPU cycle"),
    Setting("peaks", parse_span, "8h", "window around noon in which the services peak"),
    Setting("bursts", _parse_part, "0.02", "fraction of the time that a task spends in bursts"),
    Setting("burst", factor, "3", "CPU multiplier during a burst"),
    Setting("burst-time", parse_positive_duration, "30m", "duration of a burst"),
    Setting("every", parse_positive_duration, "5m", "sampling interval"),
    Setting("span", parse_positive_duration, "", "duration; default: that of the workload, or 1d if no task ends"),
)


def generate_usage(trace: Trace, settings: Mapping[str, Any], rng: PortableRandom) -> Trace:
    """Return the trace with a curve for each task. Raises InvalidSpec if there would be too many rows."""
    every, length, count = settings["every"], settings["burst-time"], len(trace)
    is_endless = trace.lifetime == ENDLESS
    end = settings["span"] or max(trace.span, DAY if is_endless.all() else int((trace.at + trace.lifetime).max()))
    check_time_limit(max(end, every, length), "usage")
    first = trace.at // every
    last = np.where(is_endless, end, np.minimum(trace.at + trace.lifetime, end))
    steps = np.maximum(-(-last // every) - first, 1)
    if (rows := steps.sum(dtype=np.float64)) > MAX_ROWS:
        raise api.InvalidSpec(f"usage: {rows:,.0f} values, wanted: at most {MAX_ROWS:,}; raise every, or lower span")
    task = np.repeat(np.arange(count), steps)
    at = (np.arange(len(task)) + (first + steps - np.cumsum(steps))[task]) * every
    sizes = [(kind.resources.nano_cpus or 10**9, kind.resources.memory_bytes) for kind in trace.kinds]
    cpu, memory = np.array(sizes, np.float64).reshape(-1, 2)[trace.kind].T
    cpu = cpu * settings["cpu"].draw(rng, count)
    peak = (DAY / 2 + (rng.uniform(len(trace.kinds)) - 0.5) * settings["peaks"])[trace.kind]
    cycle = 1 + settings["daily"] * np.cos(2 * np.pi * (at - peak[task]) / DAY)
    # The time of each task is cut into periods of one burst, at an offset of its own.
    period = (at + rng.integers(length, count)[task]) // length
    begins = (np.diff(period, prepend=-1) != 0) | (np.diff(task, prepend=-1) != 0)
    is_burst = (rng.uniform(int(begins.sum())) < settings["bursts"])[np.cumsum(begins) - 1]
    # Whole millicores are equal on all machines, unlike the last digits of a cosine.
    cpu = np.round(cpu[task] * cycle * np.where(is_burst, settings["burst"], 1), -6)
    memory = np.round(memory * settings["memory"].draw(rng, count)) if settings["memory"] else np.full(count, UNCHANGED)
    usage = build_curves(at, task, np.array([cpu, memory[task]]), end)
    start = trace.start and replace(trace.start, others=())
    found = replace(trace, usage=usage, curve=np.arange(count, dtype=np.int32), start=start)
    found.about.pop(UNIT_ADVICE, None)
    return with_note(found, "usage: the transform replaces the usage that the workload had") if trace.usage else found
