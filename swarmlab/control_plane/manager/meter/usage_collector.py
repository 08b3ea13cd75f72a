"""Usage collector: joins the reports in the workers' heartbeats to the samples of a history. Nothing is stored."""

from swarmlab import api
from swarmlab.api.dispatcher import MAX_USAGE, UNMEASURED
from swarmlab.framework.store import Snapshot
from swarmlab.plugin_host.usage_history import SlotSamples, UsageHistory, slot_key
from swarmlab.scheduling.facts.task_states import has_stopped, is_live

#: A report counts for so many intervals: the next one may wait for a heartbeat.
_VALID_INTERVALS = 2


class UsageCollector:
    """Adds samples to `history` with the first heartbeat of each interval. All times are the manager's."""

    def __init__(self, history: UsageHistory) -> None:
        self._history = history
        #: {node: (when its last report came, that report)}
        self._reports: dict[str, tuple[api.Instant, api.UsageReport]] = {}
        self._interval_number = 0

    def on_heartbeat(
        self, node: str, report: api.UsageReport | None, view: Snapshot, now: api.Instant
    ) -> SlotSamples | None:
        """Take the report of a heartbeat. Return the samples that the history has got, if any."""
        interval = self._history.interval
        if report is not None:
            self._reports[node] = now, report
        if not self._reports or now // interval == self._interval_number:
            return None
        self._interval_number = now // interval
        self._reports = {
            key: one for key, one in self._reports.items() if 0 <= now - one[0] <= _VALID_INTERVALS * interval
        }
        found = {
            slot_key(task): sample
            for sender, (_, own) in self._reports.items()
            for sample in own.samples
            # A node reports only about its own tasks. The slot of one that has ended may be on another node now.
            if (task := view.task(sample.task_id)) is not None and task.node_id == sender
            if is_live(task) and not has_stopped(task)
            if UNMEASURED <= sample.nano_cpus <= MAX_USAGE and UNMEASURED <= sample.memory_bytes <= MAX_USAGE
        }
        amounts = [one.nano_cpus for one in found.values()], [one.memory_bytes for one in found.values()]
        self._history.add(now, list(found), amounts)
        return self._history.samples[-1]
