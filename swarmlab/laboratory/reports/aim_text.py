"""The sentences about the aim, for reports with several candidates or workloads. Each aim is named once."""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab.laboratory.ab.baselines import describe_standing, describe_strongest
from swarmlab.laboratory.ab.summary import join_texts, summary_lines
from swarmlab.laboratory.ab.trial_report import TrialReport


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


def baseline_lines(report: TrialReport) -> list[str]:
    """Return the strongest of several baselines, and each candidate's verdicts against them."""
    several = [one for one in report.comparisons if one.other_baselines]
    return [*filter(None, dict.fromkeys(map(describe_strongest, several))), *map(describe_standing, several)]


def detail_lines(report: TrialReport) -> list[str]:
    """Return `verdict_lines` without the one that is the headline."""
    return verdict_lines(report)[len(report.comparisons) == 1 :]


def without_aims(report: TrialReport) -> TrialReport:
    """Return the report without its sentences about the aim, for a place that has `aim_lines`."""
    return replace(report, comparisons=tuple(replace(one, aim_summary="") for one in report.comparisons))


def aim_lines(reports: Sequence[TrialReport], workloads: Sequence[str] = ("",)) -> list[str]:
    """Return the sentences about the aim. Those that hold only for some comparisons begin with their names."""
    comparisons = {
        _Subject(workload, comparison.candidate): comparison
        for workload, report in zip(workloads, reports, strict=True)
        for comparison in report.comparisons
        if comparison.effects
    }
    subjects: dict[str, list[_Subject]] = {}
    suggestions: dict[str, tuple[str, _Subject]] = {}
    for subject, one in comparisons.items():
        if one.aim_summary:
            subjects.setdefault(one.aim_statement, []).append(subject)
            if one.suggestion:  # One example is enough for each metric.
                suggestions.setdefault(one.suggested_metric, (one.suggestion, subject))
    for sentence, subject in suggestions.values():
        subjects[sentence] = [subject]
    return [_describe_subjects(some, list(comparisons)) + text for text, some in subjects.items()]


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
