"""Dashboard that compares the arms of a run with jobs: their waits, their queues, and their use of the cluster."""

from grafana_foundation_sdk.builders import bargauge, table, timeseries
from grafana_foundation_sdk.builders.dashboard import Dashboard, QueryVariable, Row
from panels import bars, board, collapsed, matrix, ordered_variable, repeated, setting, with_all
from promql import any_of, sentence, stored, with_label

from boards.arms import THIS, arm_variable, picture_variables, placements
from boards.compare import (
    ARMS,
    JOB_SHARES,
    RUN,
    all_verdicts,
    conditions,
    notes,
    over_time,
    results,
    run_variable,
    runs,
    scorecard,
    verdict,
)
from swarmlab.framework.metrics.catalogue import NEVER_STARTED, WAIT_QUANTILES, WAIT_RANGES


def create_board() -> Dashboard:
    """Return the dashboard."""
    variables = [run_variable(JOB_SHARES), arm_variable(RUN), _resource_variable(), *picture_variables(RUN)]
    about = "How long do jobs wait under each queue or strategy? It shows simulations of workloads with jobs."
    alone = sentence(
        stored(JOB_SHARES, ARMS), "blue", "$1 is the only arm. 'swarmlab ab' compares it with another queue.", "title"
    )
    running = over_time("jobs_running", "Jobs that hold resources.", "Running jobs")
    oldest = over_time("wait_seconds_oldest", "Age of the oldest job without a start.", "Longest open wait")
    return (
        board("queues", "Compare queues", about, variables, "")
        .with_panel(verdict(alone))
        .with_panel(runs("queues"))
        .with_panel(placements(RUN))
        .with_row(Row("Run $run"))
        .with_panel(results())
        .with_panel(notes())
        .with_panel(
            over_time("wait_seconds_mean", "Of all jobs that have started until then.", "Mean wait so far").unit("s")
        )
        .with_panel(over_time("jobs_waiting", "Jobs that wait, also after a preemption.", "Queue length"))
        .with_row(collapsed("Waits", _wait_statistics(), repeated(_wait_distribution(), "arm")))
        .with_row(collapsed("Over time", running, oldest.unit("s"), repeated(_use(), "resource")))
        .with_row(collapsed("Details", conditions(), scorecard(_whole_run_cells()).height(8), all_verdicts()))
    )


def _resource_variable() -> QueryVariable:
    """Return the variable with the resources that the jobs use."""
    used = stored("swarmlab_arm_measure", f'{RUN},measure=~"allocation_.*"')
    named = f'group by (resource) (label_replace({used}, "resource", "$1", "measure", "allocation_(.*)"))'
    return with_all(ordered_variable("resource", "Resource", named, "resource"))


def _use() -> timeseries.Panel:
    panel = over_time(
        "allocation_$resource", "The share of the cluster that running jobs hold.", "Allocation of $resource"
    )
    return panel.unit("percentunit")


def _whole_run_cells() -> str:
    """Return the metrics of jobs in a run without a verdict."""
    names = "(completion|wait|queued|slowdown|makespan|preemptions|unfinished|rejected|use).*"
    values = stored("swarmlab_experiment_outcome", f'{RUN},measure=~"{names}"')
    return with_label(with_label(f"{values} != 0", "row", "$1", "measure"), "column", "$1", "arm")


def _wait_statistics() -> table.Panel:
    simulated, recorded = (
        stored("swarmlab_experiment_wait_seconds", f'{arms},origin="{origin}"')
        for arms, origin in ((ARMS, "simulated"), (RUN, "recorded"))
    )
    of_baseline = f"({recorded} and on (arm) {stored('swarmlab_arm_position', RUN)} == 0)"
    rows = any_of(with_label(simulated, "row", "$1", "title"), with_label(of_baseline, "row", "recorded in the log"))
    panel = matrix(
        "Waits at the first seed",
        "Time from the arrival to the first start, of the jobs that have started. The verdict is about all seeds.",
        with_label(rows, "column", "$1", "statistic"),
        "Arm",
        ["mean", *WAIT_QUANTILES],
    )
    return panel.height(5).override_by_field_type("number", [setting("unit", "s")]).no_value("No job has started.")


def _wait_distribution() -> bargauge.Panel:
    shares = any_of(*(stored(JOB_SHARES, f'{RUN},{THIS},wait="{name}"') for name in (*WAIT_RANGES, NEVER_STARTED)))
    return bars(
        "Jobs by their wait: $arm",
        "The share of the jobs in each range of waits, at the first seed. Ranges that no arm has are left out.",
        "percentunit",
        f"{shares} and on (wait) {stored(JOB_SHARES, RUN)} > 0",
        "{{wait}}",
        ((None, "blue"),),
    ).max(1)
