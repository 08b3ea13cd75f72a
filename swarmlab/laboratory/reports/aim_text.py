"""The sentences about the aim, for reports with several candidates or workloads. Each sentence is said once."""

import re
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab.laboratory.ab.summary import join_texts, summary_lines
from swarmlab.laboratory.ab.trial import TrialReport

#: Follows the flag in a sentence that suggests another aim. One example is enough for each flag.
_SUGGESTION = " would judge "


class _Subject(NamedTuple):
    """A comparison that a sentence is about."""

    workload: str
    candidate: str


def verdict_lines(report: TrialReport) -> list[str]:
    """Return the sentences about each candidate, and those about the aim."""
    if len(report.comparisons) == 1:
        return summary_lines(report.comparisons[0])
    lines = [line for comparison in without_aims(report).comparisons for line in summary_lines(comparison)]
    return lines + aim_lines([report])


def without_aims(report: TrialReport) -> TrialReport:
    """Return the report without its sentences about the aim, for a place that has `aim_lines`."""
    return replace(report, comparisons=tuple(replace(one, aim_summary="") for one in report.comparisons))


def aim_lines(reports: Sequence[TrialReport], workloads: Sequence[str] = ("",)) -> list[str]:
    """Return the sentences about the aim. Those that hold only for some comparisons begin with their names."""
    summaries = {
        _Subject(workload, comparison.candidate): comparison.aim_summary
        for workload, report in zip(workloads, reports, strict=True)
        for comparison in report.comparisons
        if comparison.effects
    }
    subjects: dict[str, list[_Subject]] = {}
    suggested: dict[str, str] = {}
    for subject, summary in summaries.items():
        for sentence in filter(None, re.split(r"(?<=\.) ", summary)):
            if suggested.setdefault(sentence.partition(_SUGGESTION)[0], sentence) == sentence:
                subjects.setdefault(sentence, []).append(subject)
    lines: dict[str, list[str]] = {}
    for sentence, some in subjects.items():
        lines.setdefault(_describe_subjects(some, list(summaries)), []).append(sentence)
    return [start + " ".join(sentences) for start, sentences in lines.items()]


def _describe_subjects(some: Sequence[_Subject], every: Sequence[_Subject]) -> str:
    """Return the start of a line, such as `For binpack: `; nothing if it is about all comparisons."""
    if len(some) == len(every):
        return ""
    workloads, candidates = (list(dict.fromkeys(names)) for names in zip(*some, strict=True))
    if len(some) == sum(one.candidate in candidates for one in every):
        return f"For {join_texts(candidates)}: "
    if len(some) == sum(one.workload in workloads for one in every):
        return f"On {join_texts(workloads)}: "
    return f"For {join_texts([f'{one.candidate} on {one.workload}' for one in some])}: "
