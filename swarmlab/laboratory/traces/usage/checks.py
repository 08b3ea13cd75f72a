"""Checks measured usage against the times of its tasks and the sizes of its machines."""

import numpy as np

from swarmlab import api
from swarmlab.laboratory.traces.job_logs.log_times import LATEST_START
from swarmlab.laboratory.traces.trace import ENDLESS, LONGEST, MAX_LOST, UNIT_ADVICE, SkippedRows, Trace
from swarmlab.laboratory.traces.usage_curves import NO_CURVE

#: A study may shrink the machines below the demand of a task. From this factor on, a wrong unit is more likely.
_MAX_EXCESS = 10


def check_times(trace: Trace, source: str, report: SkippedRows) -> None:
    """Add a doubt if the samples mostly miss the time in which their tasks run, and a note if they begin late."""
    assert trace.usage is not None, "the caller has read it"
    usage, tasks = trace.usage, np.flatnonzero(trace.curve != NO_CURVE)
    first, last = usage.find_bounds()
    step, has_dates = usage.step, usage.at[0] >= LATEST_START
    # A single row, or one without a date, may well be meant for all that follows.
    last = np.where((last > first) & has_dates, last + step, 2 * LONGEST)
    waits = np.array([*(job.recorded_wait or 0 for job in trace.jobs), 0])[trace.job]
    ends = np.where(trace.lifetime == ENDLESS, 2 * LONGEST, trace.at + waits + trace.lifetime)
    begin, end = np.full(len(first), 2 * LONGEST), np.zeros(len(first), np.int64)
    np.minimum.at(begin, trace.curve[tasks], trace.at[tasks])
    np.maximum.at(end, trace.curve[tasks], ends[tasks])
    overlap = np.minimum(last, end) - np.maximum(first, begin)
    least = np.minimum(last - first, end - begin) // 2 * has_dates
    is_missed, is_used = overlap <= least, end > begin
    remedy = "if the time zones differ, add a setting such as ?shift=-2h to the usage"
    if 2 * np.count_nonzero(is_missed & is_used) > np.count_nonzero(is_used):
        own = int((is_missed & is_used).argmax())
        until = f" to {_format_time(end[own])}" if end[own] < 2 * LONGEST else " on"
        report.doubt(
            f"{source}: the usage misses the time of its tasks: that of {_find_name(trace, own)} begins at "
            f"{_format_time(first[own])}, but it runs from {_format_time(begin[own])}{until}; {remedy}"
        )
    elif has_dates and (late := int(usage.at[0] - begin.min())) > max(2 * step, MAX_LOST * (usage.end - usage.at[0])):
        report.note(
            f"{source}: the usage begins {_format_time(late)} after its tasks, which use what they reserve until "
            f"then; {remedy}"
        )


def _format_time(at: int) -> str:
    seconds = int(at) // api.SECOND
    return f"{np.datetime64(seconds, 's')} UTC" if at >= LATEST_START else api.format_duration(seconds * api.SECOND)


def _find_name(trace: Trace, curve: int) -> str:
    return trace.kinds[int(trace.kind[(trace.curve == curve).argmax()])].name


def check_amounts(trace: Trace, report: SkippedRows) -> None:
    """Report a task that uses more than any machine has: as a doubt, if the unit of its table is the likely cause."""
    if trace.usage is None or UNIT_ADVICE not in trace.about or not trace.machines:
        return
    usage = trace.usage
    sizes = [one.resources for one in trace.machines] + [one.resources for one in trace.events if one.resources]
    cpus, memory = usage.amounts * np.isin(usage.curve, trace.curve)
    for amounts, most, to_text, what, advice in (
        (cpus, max(size.nano_cpus for size in sizes), api.format_cpus, "CPUs", trace.about[UNIT_ADVICE]),
        (memory, max(size.memory_bytes for size in sizes), api.format_bytes, "of memory", ""),
    ):
        if (peak := int(amounts.max(initial=0))) > most:
            name = _find_name(trace, int(usage.curve[amounts.argmax()]))
            text = (
                f"The usage of a task of {name} reaches {to_text(peak)} {what}, but no machine has over {to_text(most)}"
            )
            if advice or peak > _MAX_EXCESS * most:
                report.doubt(f"{text}; {advice or 'check the unit of its column, and the size of the machines'}")
            else:
                report.note(text)
