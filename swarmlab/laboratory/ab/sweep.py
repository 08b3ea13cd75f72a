"""Comparisons of the same arms on several workloads."""

import io
from collections.abc import Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.ab.trial_report import TrialReport
from swarmlab.laboratory.traces.files.csv_cells import write_csv_rows


class SweepReport(api.Value, frozen=True, kw_only=True):
    """A comparison for each workload. Each has its own seeds, intervals and verdict."""

    #: The worst of all.
    verdict: str
    #: Short name of each workload, such as "rate=2/s".
    workloads: tuple[str, ...]
    reports: tuple[TrialReport, ...]

    def for_readers(self) -> SweepReport:
        """Return a copy with `TrialReport.for_readers` of each report."""
        return replace(self, reports=tuple(report.for_readers() for report in self.reports))


def runs_csv(workloads: Sequence[str], reports: Sequence[TrialReport]) -> str:
    """Return a table with a row for each run, and a column for each metric."""
    names = sorted(
        {name for report in reports for run in report.runs for name in (*run.metrics, *run.failed_estimates)}
    )
    text = io.StringIO()
    write_csv_rows(text, [("workload", "arm", "seed", *names, "title")])
    for workload, report in zip(workloads, reports, strict=True):
        titles = report.plan.titles
        for run in report.runs:
            write_csv_rows(text, [(workload, run.arm, run.seed, *map(run.metrics.get, names), titles[run.arm])])
    return text.getvalue()
