"""Comparisons of the same arms on several workloads."""

import io
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.ab.metric_changes import MetricChange
from swarmlab.laboratory.ab.trial import TrialReport
from swarmlab.laboratory.traces.csv_cells import write_csv_rows


class SweepRow(NamedTuple):
    """A metric of a candidate on one workload."""

    workload: str
    candidate: str
    effect: MetricChange

    @property
    def verdict(self) -> str:
        """The metric's verdict if it counts on this workload; otherwise why it does not."""
        if self.effect.counts:
            return self.effect.verdict
        return "price" if self.effect.metric == "moves" and self.effect.difference > 0 else "not judged"


class SweepReport(api.Value, frozen=True, kw_only=True):
    """A comparison for each workload. Each has its own seeds, intervals and verdict."""

    #: The worst of all.
    verdict: str
    #: Short name of each workload, such as "rate=2/s".
    workloads: tuple[str, ...]
    reports: tuple[TrialReport, ...]

    def for_readers(self) -> "SweepReport":
        """Return a copy with `TrialReport.for_readers` of each report."""
        return replace(self, reports=tuple(report.for_readers() for report in self.reports))

    @property
    def rows(self) -> list[SweepRow]:
        """The moves and the judged metrics, unless they are 0 everywhere, by metric, candidate and workload."""
        rows = [
            SweepRow(workload, comparison.candidate, effect)
            for workload, report in zip(self.workloads, self.reports, strict=True)
            for comparison in report.for_readers().comparisons
            for effect in comparison.effects
        ]
        wanted = {"moves", *(row.effect.metric for row in rows if row.effect.counts)}
        rows = [row for row in rows if row.effect.metric in wanted]
        shown = list(dict.fromkeys(row.effect.metric for row in rows if row.effect.baseline or row.effect.candidate))
        rows = [row for row in rows if row.effect.metric in shown]
        return sorted(rows, key=lambda row: (shown.index(row.effect.metric), row.candidate))


def runs_csv(workloads: Sequence[str], reports: Sequence[TrialReport]) -> str:
    """Return a table with a row for each run, and a column for each metric."""
    names = sorted({name for report in reports for run in report.runs for name in run.metrics})
    text = io.StringIO()
    write_csv_rows(text, [("workload", "arm", "seed", *names)])
    for workload, report in zip(workloads, reports, strict=True):
        write_csv_rows(text, ((workload, run.arm, run.seed, *map(run.metrics.get, names)) for run in report.runs))
    return text.getvalue()
