"""Runs the shadow strategies of a manager in a separate process."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.node import DecisionCore
from swarmlab.control_plane.recording import RecorderEvent, TermStarted
from swarmlab.control_plane.recording.shadow_comparison import ShadowStatistics
from swarmlab.framework.metrics.arm_sample import LIVE, live_arm_labels
from swarmlab.framework.metrics.registry import Distribution, Labels
from swarmlab.framework.process.message_stream import Backoff, exchange_messages, keep_running
from swarmlab.framework.process.owned_process import Program
from swarmlab.plugin_host.discovery.registry import parse_choice
from swarmlab.plugin_host.host import Host
from swarmlab.serving.decision_feed import DecisionFeed
from swarmlab.serving.page.shadow_cluster import SAMPLE_RECORD, ShadowSample

#: Delay until a process that ended is restarted.
BACKOFF = Backoff(30.0, 30.0)
#: Maximum number of queued changes for the process.
MAX_QUEUED_CHANGES = 20_000
_OUTPUT_DECODER = msgspec.json.Decoder(tuple[str, dict[str, Any]])


class ShadowRunner:
    """Runs shadow strategies for a manager while it leads.

    For the manager this costs no more than a recording: its decisions go to the process through a pipe. If the process
    is too slow, commits are skipped and counted.
    """

    def __init__(
        self,
        core: DecisionCore,
        host: Host,
        record: Callable[[str, str, Mapping[str, Any]], None],
        group: asyncio.TaskGroup,
    ) -> None:
        self._core = core
        self._host = host
        self._record = record
        self._group = group
        self._task: asyncio.Task[None] | None = None
        self._statistics = ShadowStatistics(())
        #: {strategy: the placement of its own cluster}, while the process runs.
        self._samples: dict[str, ShadowSample] = {}

    @property
    def strategies(self) -> tuple[str, ...]:
        """The shadow strategies, in the configured order."""
        return tuple(one.strategy for one in self._statistics.summaries)

    @property
    def summaries(self) -> tuple[api.ShadowSummary, ...]:
        """The comparison of each shadow strategy, in the configured order.

        The imbalances are the present ones of its own cluster and of the live one; empty while they are unknown.
        """
        live = self._core.metrics_snapshot().get("swarmlab_placement_imbalance_ratio", {}) if self._samples else {}
        live_imbalance = {name: value for (name,), value in live.items() if not isinstance(value, Distribution)}
        own = {strategy: sample.imbalance for strategy, sample in self._samples.items()}
        return tuple(
            replace(one, imbalance=own.get(one.strategy, {}), live_imbalance=live_imbalance)
            for one in self._statistics.summaries
        )

    def metrics_snapshot(self) -> dict[str, dict[Labels, float | Distribution]]:
        """Return the comparisons as metrics. Gauges are included only while the manager leads."""
        metrics: dict[str, dict[Labels, float | Distribution]] = {}

        def put(name: str, value: float | Distribution, *labels: str) -> None:
            metrics.setdefault(name, {})[labels] = value

        for position, one in enumerate(self._statistics.summaries, 1):
            of = LIVE, one.strategy
            sample = self._samples.get(one.strategy) if self._core.is_leader else None
            if sample is None and not one.tasks:
                continue  # This manager has not led.
            put("swarmlab_shadow_decisions_total", one.same, *of, "same")
            put("swarmlab_shadow_decisions_total", one.tasks - one.same, *of, "other")
            put("swarmlab_shadow_decision_duration_seconds", Distribution(one.tasks, one.seconds), *of)
            if self._core.is_leader and one.judged:
                put("swarmlab_shadow_regret_ratio", one.regret, *of)
            if sample is not None:
                for resource, value in sample.imbalance.items():
                    put("swarmlab_shadow_imbalance_ratio", value, *of, resource)
                labels = live_arm_labels(one.strategy, "shadow", self._core.view.cluster())
                for name, values in sample.arm.to_metrics(labels, position).items():
                    metrics.setdefault(name, {}).update(values)
        return metrics

    def set_strategies(self, strategies: Sequence[str]) -> None:
        """Replace the shadow strategies; their statistics start at zero.

        Raises:
            InvalidSpec: A strategy occurs twice, or its text has a wrong form.
            UnknownPlugin, PluginError: A strategy does not exist or cannot be loaded.
        """
        if len(set(strategies)) < len(strategies):
            raise api.InvalidSpec(f"shadow strategies: {', '.join(strategies)}, wanted: each once")
        for text in strategies:
            choice = parse_choice(text)
            self._host.clone(choice.name, choice.parameters).caller.close()
        self.stop()
        self._statistics = ShadowStatistics(strategies)
        if strategies:
            words = "-m", "swarmlab.serving.shadow_process", *strategies
            run = partial(self._run_process, Program(words, group="group"))
            restarts = keep_running(run, BACKOFF, self._on_failure, self._wait_for_lead)
            self._task = self._group.create_task(restarts, name="shadow")

    def stop(self) -> None:
        """Stop all shadow strategies. Their process ends soon."""
        if self._task is not None:
            self._task.cancel()
            self._task = None
        self._samples = {}

    async def _wait_for_lead(self) -> None:
        begun = asyncio.Event()

        def on_event(event: RecorderEvent) -> None:
            if isinstance(event, TermStarted):
                begun.set()

        unsubscribe = self._core.recorder.subscribe(on_event)
        try:
            if not self._core.is_leader:
                await begun.wait()
        finally:
            unsubscribe()

    def _on_failure(self, error: str, delay: float) -> None:
        self._record_event("shadow-ended", {"error": error, "seconds": delay})

    async def _run_process(self, program: Program) -> str:
        """Run the process until the manager stops leading. Return the error, or ""."""
        feed = DecisionFeed(self._core, self._host, environment=True, waiting=MAX_QUEUED_CHANGES)
        failure = ""
        # The process of earlier strategies may end after this one has begun, and then clears only its own samples.
        samples = self._samples = {}
        try:
            async with aclosing(exchange_messages(program, feed.read())) as records:
                async for record in records:
                    name, fields = _OUTPUT_DECODER.decode(record)
                    if name == SAMPLE_RECORD:
                        samples[fields["strategy"]] = msgspec.convert(fields["sample"], ShadowSample)
                        continue
                    self._record_event(name, fields)
                    if fields.get("strategy") == "":  # The process ends for this reason.
                        failure = fields["error"]
        except api.StateError as error:
            return failure or str(error)
        finally:
            samples.clear()
        return ""

    def _record_event(self, name: str, fields: Mapping[str, Any]) -> None:
        """Forward a record, and add it to the statistics."""
        self._record("shadow", name, fields)
        self._statistics.process_record(name, fields)
