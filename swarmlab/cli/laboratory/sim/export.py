"""`--export openmetrics FILE` and `--grafana`: writes the metrics of a simulated run for Prometheus."""

import argparse
from collections.abc import Sequence
from copy import copy
from pathlib import Path
from typing import TYPE_CHECKING

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.laboratory.export_flags import (
    add_export_start,
    add_grafana,
    export_labels,
    print_time_range,
    set_export_time,
)
from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import CommandError, UsageError
from swarmlab.formats.notation.numbers import span
from swarmlab.framework.file_presence import describe_missing

if TYPE_CHECKING:
    from swarmlab import api
    from swarmlab.control_plane.virtual.simulation import CommittingCluster, SampleTimer
    from swarmlab.framework.metrics.arm_sample import ArmSample
    from swarmlab.laboratory.experiment.meters.arm_recorder import ArmRecorder
    from swarmlab.laboratory.experiment.runs import RunResult
    from swarmlab.laboratory.reports.run_series import RunSeries
    from swarmlab.sim.scraping import ClusterScraper

OPENMETRICS = "openmetrics"
#: Limits of --export-every. One sample of a small cluster takes about 20 kB in the file.
MAX_SAMPLES = 100_000
_SHORTEST_NANOSECONDS = 100_000_000


def add_export(parser: Parser) -> None:
    """Add `--grafana`, `--export FORMAT FILE` and their options."""
    add_grafana(parser)
    parser.add_argument(
        "--export",
        nargs=2,
        metavar=("FORMAT", "FILE"),
        help=f"write the time series of the run to FILE; FORMAT: {OPENMETRICS}, for 'promtool tsdb create-blocks-from'",
    )
    parser.value(
        "--export-every",
        "DURATION",
        "with --export or --grafana: sample interval in simulated time (default 15s, in long runs up to 4m)",
        _parse_interval,
    )
    add_export_start(parser, "--export")
    parser.many("--export-label", "KEY=VALUE", "with --export or --grafana: label for all series; may be repeated")
    parser.checks.append(_check)


def _parse_interval(text: str) -> int:
    interval = span(text)
    if interval < _SHORTEST_NANOSECONDS:
        raise ValueError(f"{text!r}, wanted: at least 100ms")
    return interval


def _limit_samples(cluster: CommittingCluster, every: api.Duration, end: api.Duration) -> SampleTimer:
    """Raise UsageError if a run until `end` exceeds `MAX_SAMPLES`. Return a timer that raises it for a longer run."""
    from swarmlab import api
    from swarmlab.control_plane.virtual.simulation import SampleTimer

    longest = api.Duration(MAX_SAMPLES * every)

    def refuse(*_: object) -> None:
        raise UsageError(
            f"--export-every {api.format_duration(every)}: more than {MAX_SAMPLES:,} samples, since the run lasts "
            f"at least {api.format_duration(longest)}; wanted: a longer interval, or omit the flag"
        )

    if end >= longest:
        refuse()
    return SampleTimer(cluster, longest, refuse)


def _check(options: argparse.Namespace) -> None:
    if options.export is None:
        if options.export_start:
            raise UsageError("--export-start needs --export")
        if not options.grafana and (options.export_every or options.export_label):
            raise UsageError("--export-every and --export-label need --export or --grafana")
    elif options.export[0] != OPENMETRICS:
        raise UsageError(f"--export: {options.export[0]!r}, wanted: {OPENMETRICS} FILE")
    if options.grafana and (options.page or options.html):
        raise UsageError("--grafana cannot be combined with --page or --html")
    export_labels(options)


class ArmExport:
    """Collects the metrics of one simulated cluster."""

    # Available after `follow`.
    _scraper: ClusterScraper
    _recorder: ArmRecorder

    def __init__(self, name: str, options: argparse.Namespace) -> None:
        from swarmlab.framework.metrics.openmetrics_writer import OpenMetricsWriter

        self.name = name
        self._options = options
        self._limit: SampleTimer | None = None
        self.scraped = OpenMetricsWriter({})

    def follow(self, cluster: CommittingCluster, end: api.Duration) -> None:
        """Sample the metrics of `cluster` from now on, less often in a long run."""
        from swarmlab import api
        from swarmlab.laboratory.experiment.meters.arm_recorder import ArmRecorder
        from swarmlab.sim.scraping import MAX_INTERVAL, SCRAPES, ClusterScraper, scrape_interval

        every = self._options.export_every
        if every and every < MAX_INTERVAL:  # The default interval of a long run has no limit either.
            self._limit = _limit_samples(cluster, every, end)
        # A stored run of months would have a hundred thousand scrapes.
        usual = (
            scrape_interval(end) if self._options.export else max(scrape_interval(end), api.Duration(end // SCRAPES))
        )
        longest = MAX_INTERVAL if self._options.export else float("inf")
        self._scraper = ClusterScraper(cluster, self.scraped, every or usual, every or longest)
        self._recorder = ArmRecorder(cluster, end, every)

    def mark_end(self) -> None:
        """Take the present placement as the final one."""
        if self._limit is not None:
            self._limit.catch_up()
        self._scraper.mark_end()
        self._recorder.mark_end()

    def finish(self) -> dict[float, ArmSample]:
        """Return the samples of the arm after the run."""
        return self._recorder.ended


class MetricsExport:
    """Collects the metrics of a run, and writes them to the file of `--export` and for `--grafana`.

    Args:
        options: The flags.
        run: Name of the run in a file. Files of one workload and seed share it, so that their arms are compared.
        arms: Names of the arms.
    """

    def __init__(self, options: argparse.Namespace, run: str, arms: Sequence[str]) -> None:
        from swarmlab.cli.laboratory.grafana_folder import prepare_folder

        self._options = options
        self._path = Path(options.export[1]) if options.export else None
        if self._path is not None and not self._path.absolute().parent.is_dir():
            reason = describe_missing(self._path, "its directory does not exist")
            raise CommandError(f"{self._path}: {reason}", Exit.STATE)
        self._labels = export_labels(options, *(("arm", "cluster") if len(arms) > 1 else ()))
        self._run = run
        self.arms = [ArmExport(self._labels.get("arm", name), options) for name in arms]
        self._stored: RunSeries | None = None
        if options.grafana:
            prepare_folder()

    def write(self, logs: Sequence[str], result: RunResult | None = None) -> None:
        """Write the series, once all arms have run. `logs` are the digests of their decisions."""
        from swarmlab.cli.laboratory.grafana_folder import store_run, write_lines
        from swarmlab.cli.output.formats import print_line
        from swarmlab.framework.metrics.arm_sample import arm_labels
        from swarmlab.laboratory.experiment.meters.measures import ADVISORY, OVERLOAD
        from swarmlab.laboratory.reports.run_series import RunSeries, unique_run_name, with_series

        options, name = self._options, self._labels.get("run", self._run)
        samples = [arm.finish() for arm in self.arms]
        if options.grafana:
            names = [arm.name for arm in self.arms]
            words = self._labels.get("run") or "-".join([*names, self._run.split(":")[0].rpartition("/")[2]])
            setting = result.run if result is not None else None
            name = unique_run_name(words, self._run, names, setting, logs, samples, sorted(self._labels.items()))
        run = RunSeries(name, self._labels)
        for position, (arm, own) in enumerate(zip(self.arms, samples, strict=True)):
            run.add_writer(arm.scraped, arm=arm.name, cluster=f"{name} {arm.name}")
            names = [one for one in result.metrics if one in OVERLOAD or result.directions.get(one)] if result else []
            shown = with_series(own, result, ["packing", *names]) if result else own
            run.add_arm(arm_labels(name, arm.name), position, shown, result)
            if result is not None:
                metrics = sorted(item for item in result.metrics.items() if item[0] not in ADVISORY)
                arm.scraped.add_last(
                    {"swarmlab_experiment_outcome": {(name, arm.name, metric): value for metric, value in metrics}}
                )
        if options.grafana:
            run.shift_into_the_past()
            store_run(run)
            self._stored = copy(run)  # The file gets another time range.
        if self._path is None:
            return
        if result is not None and result.done < 1:
            print_line(f"Note: {self._path} is not written, since the run was interrupted", error=True)
            return
        set_export_time(run, options.export_start)
        try:
            write_lines(self._path, run.lines())
        except OSError as error:
            raise CommandError(f"{self._path}: {error.strerror}", Exit.STATE) from error
        print_time_range(run)

    def print_link(self) -> None:
        """Print the link to the run, if it was stored for Grafana."""
        from swarmlab.cli.laboratory.grafana_folder import print_link

        if self._stored is not None:
            print_link(self._stored, self._options.output)
