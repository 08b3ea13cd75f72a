"""The interface of all that measures or records a run."""

from collections.abc import Mapping

from swarmlab import api
from swarmlab.framework.store import Committed
from swarmlab.laboratory.experiment.meters.measures import Period
from swarmlab.laboratory.experiment.runs import RunResult
from swarmlab.scheduling.scheduler.views.view import SchedulerView


class Meter:
    """Observes a run, and never advances its time. A meter overrides the methods that it needs."""

    period = Period.AVERAGES
    #: Whether `on_commit` can do without routine commits, which have only the usual steps of tasks without a service.
    ignores_routine = False

    def on_commit(self, event: Committed) -> None:
        """Follow a change of the cluster."""

    def on_power(self, node_id: api.NodeId, has_power: bool) -> None:
        """Follow the failure or the start of a machine. A short outage has no commit."""

    def sample(self, _: SchedulerView | None, /) -> Mapping[str, float]:
        """Return {series: value}, whose means become metrics.

        The view may be None if all commits since the last one were routine. The cluster has one at any time.
        """
        return {}

    def mark_end(self) -> None:
        """Keep what `finish` needs if the averages end now. Each later start of a waiting task repeats the call."""

    def finish(self, result: RunResult) -> RunResult:
        """Return the result with the readings until `result.ends[self.period]`. The run may have gone on since."""
        return result
