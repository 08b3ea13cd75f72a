"""The series of a simulated run for Prometheus: its name, its arms, and its range of time."""

import hashlib
import math
import re
from bisect import bisect_right
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from swarmlab.framework.component.virtual_time import EPOCH
from swarmlab.framework.metrics.arm_sample import ArmLabels, ArmSample
from swarmlab.framework.metrics.openmetrics_writer import OpenMetricsWriter
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.laboratory.reports.job_series import wait_metrics, with_job_measures

#: Start of all simulated runs, in seconds since 1970.
START = EPOCH / 1e9
_DAY = 86_400
#: Most characters of a name before its digest, and those of the digest.
_NAME, _DIGEST = 48, 8
#: Part of the digest. A name is imported only once, so other series for the same run need another number.
_FORMAT = 4
#: The time range continues after the run, for this share of it and at least these seconds. Grafana rounds the end of
#: a range down to its step, and draws a value from its time onwards, so the final state needs two steps.
_MARGIN_SHARE, _MIN_MARGIN = 0.05, 30
#: Least seconds of a time range that ends with tasks. The result of tasks that arrive together fills it.
_SHORTEST_RANGE = 120
#: Seconds for which a sample is sure to be shown: Prometheus looks back five minutes.
_LOOKBACK = 240
#: Repetitions of a final state in a whole range: more than a dashboard has columns.
_REPEATS = 240


def unique_run_name(words: str, *content: object) -> str:
    """Return a name that is fit for a file and a query: the words, and a digest of all that makes up the run."""
    digest = hashlib.sha256(repr((_FORMAT, words, content)).encode()).hexdigest()[:_DIGEST]
    return "-".join([*re.findall(r"\w+", words[:_NAME]), digest])


def to_shown_seconds(length: float, *, ends_empty: bool = False) -> int:
    """Return the length of a time range that shows a run of so many seconds, and its final state."""
    margin = max(_MARGIN_SHARE * length, _MIN_MARGIN)
    return max(math.ceil(length + margin), 0 if ends_empty else _SHORTEST_RANGE)


def with_series(
    samples: Mapping[float, ArmSample], result: RunResult, names: Collection[str]
) -> dict[float, ArmSample]:
    """Return the samples with these series of the result as further measures, as far as it has them.

    The series have other times than the samples, so a sample keeps its own measures. The exception is `packing`: that
    of a sample lacks the generic resources.
    """
    series = {name: result.series[name] for name in sorted(names) if result.series.get(name)}
    nodes_used = result.series.get("nodes_used")
    found = {}
    for seconds, sample in samples.items():
        place = max(0, bisect_right(result.at, seconds - START) - 1)
        measures = {name: values[place] for name, values in series.items()}
        if nodes_used and not nodes_used[place]:  # The first tasks may have come since that sample of the result.
            measures.pop("packing", None)
        if sample.measures.get("nodes_used") == 0:  # The last tasks may have ended since then.
            measures |= {name: 0.0 for name in measures if result.describe(name).kind == "allocation"}
        measures |= {name: value for name, value in sample.measures.items() if name != "packing"}
        found[seconds] = replace(sample, measures={**sample.measures, **measures})
    return found


class RunSeries:
    """All series of one run.

    Args:
        name: Value of the label `run`.
        labels: Added to all series.
    """

    def __init__(self, name: str, labels: Mapping[str, str]) -> None:
        self.name = name
        self._labels = {"run": name} | {key: value for key, value in labels.items() if key != "run"}
        self._writers: list[OpenMetricsWriter] = []
        #: Seconds that are added to all times.
        self.shift = 0.0
        self.has_jobs = False
        #: For each arm, whether its last sample has tasks.
        self._ends_busy: list[bool] = []

    def add_writer(self, writer: OpenMetricsWriter | None = None, **labels: str) -> OpenMetricsWriter:
        """Add the series of a writer, or of a new one, with these labels and those of the run. Return the writer."""
        writer = writer or OpenMetricsWriter({})
        writer.labels = {"run": self.name, **labels, **self._labels}
        self._writers.append(writer)
        return writer

    def add_arm(
        self, labels: ArmLabels, position: int, samples: Mapping[float, ArmSample], result: RunResult | None
    ) -> None:
        """Add the series of an arm. `samples` is {seconds since 1970: sample}; only the last has its services."""
        writer, last = self.add_writer(arm=labels.arm), max(samples, default=None)
        if last is not None:
            self._ends_busy.append(any(samples[last].nodes.values()))
        if result is not None and result.jobs and last is not None:
            self.has_jobs = True
            used = [one for one, own in result.series.items() if result.describe(one).kind == "allocation" and any(own)]
            samples = with_job_measures(with_series(samples, result, used), result, START)
            self.add_writer(arm=labels.arm).add_snapshot(last, wait_metrics(labels, result))
        for seconds, sample in samples.items():
            shown = sample if seconds == last else replace(sample, services={})
            writer.add_snapshot(seconds, shown.to_metrics(labels, position))

    @property
    def last_time(self) -> float:
        """Time of the last sample, without the shift."""
        return max((writer.times[-1] for writer in self._writers if writer.times), default=START)

    @property
    def shown_seconds(self) -> int:
        """Length of `time_range`."""
        ends_empty = bool(self._ends_busy) and not any(self._ends_busy)
        return to_shown_seconds(self.last_time - START, ends_empty=ends_empty)

    @property
    def time_range(self) -> tuple[int, int]:
        """Start and end in whole seconds since 1970."""
        return math.floor(START + self.shift), math.ceil(START + self.shown_seconds + self.shift)

    def shift_to(self, start: float) -> None:
        """Let the run begin at these seconds since 1970."""
        self.shift = start - START

    def shift_into_the_past(self) -> None:
        """Let a run of more than a day begin earlier, by whole days, so that it ends on the first day of all runs.

        Prometheus drops scraped samples that are older than the end of an imported run.
        """
        self.shift = -_DAY * (self.shown_seconds // _DAY)

    def lines(self) -> Iterator[str]:
        """Return the lines of the OpenMetrics text."""
        start, end = self.time_range
        own = OpenMetricsWriter(self._labels)
        own.add_snapshot(
            self.last_time,
            {
                "swarmlab_experiment_start_timestamp_seconds": {(self.name,): start},
                "swarmlab_experiment_end_timestamp_seconds": {(self.name,): end},
            },
        )
        writers: Sequence[OpenMetricsWriter] = (*self._writers, own)
        for writer in writers:
            writer.shift = self.shift
            writer.repeats = self._list_repeats(max(writer.times, default=START))
        return writers[0].lines(*writers[1:])

    def _list_repeats(self, last: float) -> Sequence[int]:
        """Return the times that keep a sample of the time `last` visible until the end of the range."""
        end = int(START) + self.shown_seconds
        if end - last <= _LOOKBACK:
            return ()
        step = max(self.shown_seconds // _REPEATS, _LOOKBACK)
        step = min(step, _DAY)  # That is the step of the dashboards for ranges of up to 700 days.
        return range(end, math.ceil(last), -step)[::-1]
