"""Shadow comparison: measures what other strategies would have decided differently."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import numpy as np
from msgspec.structs import replace

from swarmlab import api
from swarmlab.control_plane.recording.frames import AnyFrame, Gap, RoundFrame, SnapshotStart
from swarmlab.control_plane.recording.replayer import FrameReplayer, ReplayedCommit, TaskPlacement
from swarmlab.control_plane.recording.shadow_scheduler import RoundResult, StrategyCall
from swarmlab.framework.component import Record
from swarmlab.framework.metrics.quality import imbalance
from swarmlab.plugin import NOT_SEARCHED, Placement, Plan, PluginError, Strategy
from swarmlab.plugin_host.discovery.registry import parse_choice
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.plan_evaluator import choose_objective
from swarmlab.scheduling.facts.task_states import reservations

REGRET_EVERY = api.Duration(30 * api.SECOND)
#: The strategy that finds the best plan.
REFERENCE_STRATEGY = "optimal"


class ShadowComparison:
    """Comparison of other strategies with the cluster's: they decide whenever it does, and differences are recorded.

    Args:
        strategies: "NAME", "NAME KEY=VALUE ..." or "./file.py:Class".
        clock: Returns seconds, to measure the time of decisions.
    """

    def __init__(self, strategies: Sequence[str], clock: Callable[[], float]) -> None:
        self._strategies = tuple(strategies)
        self._replayer = FrameReplayer(self._create_hosts, clock)
        #: Shortest time between two comparisons with the best plan; 0: the reference strategy cannot be loaded.
        self._regret_every = REGRET_EVERY
        self._compared_at: api.Instant | None = None
        self._reference_strategy: Strategy | None = None
        self._failed: list[Record] = []
        #: Strategies that failed in the last round, so that another one decided for them.
        self._replaced: set[str] = set()

    def process_frame(self, frame: AnyFrame) -> Iterator[Record]:
        """Replay a frame. Yield the events that result from it."""
        if isinstance(frame, Gap):
            yield Record("shadow-behind", {"commits": frame.commits})
        for replayed in self._replayer.replay_frame(frame):
            if isinstance(replayed, ReplayedCommit):
                yield from self._compare(replayed)
        for name, shadow in self._replayer.shadows.items():
            faults = shadow.pop_faults()
            for fault in faults:
                yield Record("shadow-failed", {"strategy": name, "error": str(fault)})
            if isinstance(frame, RoundFrame):
                (self._replaced.add if faults else self._replaced.discard)(name)
        failed, self._failed = self._failed, []
        yield from failed

    def _create_hosts(self, start: SnapshotStart) -> Mapping[str, Host]:
        live = start.cast.with_current_defaults().host()
        found = {}
        for text in self._strategies:
            choice = parse_choice(text)
            found[text] = live.clone(choice.name, choice.parameters)
        if self._regret_every:
            try:
                aim = choose_objective(live.strategy)
                self._reference_strategy = Host.load(REFERENCE_STRATEGY, parameters={"objective": aim}).strategy
            except PluginError as error:
                self._regret_every = api.Duration(0)
                self._failed.append(Record("shadow-failed", {"strategy": REFERENCE_STRATEGY, "error": str(error)}))
        return found

    def _compare(self, commit: ReplayedCommit) -> Iterator[Record]:
        """Yield an event for each strategy and service."""
        free = [placed for placed in commit.placed if not placed.bound and placed.others]
        if not free:
            return
        with_regret = self._is_comparison_due(free[0].at)
        for name, round_result in commit.rounds.items():
            if name in self._replaced:
                continue
            node_ids = {placed.task: placed.others[name] if placed in free else placed.node for placed in commit.placed}
            common: dict[str, Any] = {
                "imbalance": self._imbalances(round_result, commit.placed, node_ids),
                "live_imbalance": self._imbalances(
                    round_result, commit.placed, {one.task: one.node for one in commit.placed}
                ),
            }
            if with_regret:
                common |= self._regrets(round_result, free, name)
            services: defaultdict[str, list[TaskPlacement]] = defaultdict(list)
            for placed in free:
                services[placed.name].append(placed)
            for service, tasks in services.items():
                live = Counter(placed.node for placed in tasks)
                other = Counter(placed.others[name] for placed in tasks)
                unplaced = other.pop(api.NodeId(""), 0)
                yield Record(
                    "shadow",
                    {
                        "strategy": name,
                        "service": service,
                        "version": tasks[0].version,
                        "tasks": len(tasks),
                        "same": (live & other).total(),
                        "unplaced": unplaced,
                        "seconds": round(round_result.seconds * len(tasks) / len(free), 6),
                        **common,
                    },
                )

    def _imbalances(
        self, round_result: RoundResult, placed: Sequence[TaskPlacement], node_ids: Mapping[Any, api.NodeId]
    ) -> Mapping[str, float]:
        """Return the imbalance of the ready nodes after the tasks are placed."""
        view = self._replayer.view
        assert view is not None, "tasks were placed in it"
        nodes = round_result.view.nodes
        tasks, cpu, memory = nodes.tasks.copy(), nodes.cpu_free.copy(), nodes.memory_free.copy()
        for one in placed:
            task, at = view.task(one.task), nodes.index(node_ids[one.task])
            if isinstance(task, api.Task) and at is not None:
                wanted = reservations(task.spec)
                tasks[at] += 1
                cpu[at] -= wanted.nano_cpus
                memory[at] -= wanted.memory_bytes
        ready = nodes.ready
        found = {"tasks": float(imbalance(tasks[ready].astype(np.float64)))}
        for name, total, left in (("cpu", nodes.cpu_total, cpu), ("memory", nodes.memory_total, memory)):
            capacity = np.maximum(total[ready], 1)
            found[name] = float(imbalance((total[ready] - left[ready]) / capacity))
        return {name: round(value, 6) for name, value in sorted(found.items())}

    def _is_comparison_due(self, now: api.Instant) -> bool:
        if not self._regret_every or (self._compared_at is not None and now - self._compared_at < self._regret_every):
            return False
        self._compared_at = now
        return True

    def _regrets(self, round_result: RoundResult, free: Sequence[TaskPlacement], name: str) -> Mapping[str, float]:
        """Return how far both plans are from the best one; empty if that is unknown."""
        if len(round_result.calls) != 1 or self._reference_strategy is None:
            return {}
        [call] = round_result.calls
        own, live = self._regret(call, call.plan, name), self._regret(call, _plan_of(call, free), "live")
        return {key: value for key, value in (("regret", own), ("live_regret", live)) if value is not None}

    def _regret(self, call: StrategyCall, plan: Plan, by: str) -> float | None:
        assert self._reference_strategy is not None, "`_regrets` has checked it"
        try:
            proof = self._reference_strategy.evaluate(plan, call.groups, call.view, by)
        except PluginError as error:
            self._failed.append(Record("shadow-failed", {"strategy": REFERENCE_STRATEGY, "error": str(error)}))
            return None
        known = proof is not None and proof.goal != NOT_SEARCHED
        return None if proof is None or not known else round(proof.regret / max(1.0, abs(proof.value)), 6)


def _plan_of(call: StrategyCall, free: Sequence[TaskPlacement]) -> Plan:
    """Return the plan that the cluster made for the same groups."""
    placements = []
    nodes = call.view.nodes
    for group in call.groups:
        counts = np.zeros(len(nodes), np.int64)
        for placed in free:
            at = nodes.index(placed.node)
            if placed.service == group.service and at is not None:
                counts[at] += 1
        if counts.any():
            placements.append(Placement.of(group.id, counts))
    return Plan(tuple(placements))


class ShadowStatistics:
    """Sums of the events of a `ShadowComparison`, by strategy."""

    def __init__(self, strategies: Sequence[str]) -> None:
        self._summaries = {text: api.ShadowSummary(strategy=text) for text in strategies}

    @property
    def summaries(self) -> tuple[api.ShadowSummary, ...]:
        """Summaries in the order of the strategies."""
        return tuple(self._summaries.values())

    def process_record(self, name: str, fields: Mapping[str, Any]) -> None:
        """Add one event. An event without a strategy counts for all of them."""
        for text, before in self._summaries.items():
            if fields.get("strategy", text) in (text, ""):
                self._summaries[text] = _add_event(before, name, fields)


def _add_event(before: api.ShadowSummary, name: str, fields: Mapping[str, Any]) -> api.ShadowSummary:
    if name == "shadow-behind":
        return replace(before, missed=before.missed + fields["commits"])
    if name != "shadow":
        return replace(before, error=fields["error"])
    judged = before.judged + ("regret" in fields and "live_regret" in fields)
    found = replace(
        before,
        tasks=before.tasks + fields["tasks"],
        same=before.same + fields["same"],
        unplaced=before.unplaced + fields["unplaced"],
        imbalance=fields["imbalance"],
        live_imbalance=fields["live_imbalance"],
        seconds=before.seconds + fields["seconds"],
    )
    if judged == before.judged:
        return found
    return replace(
        found,
        judged=judged,
        regret=before.regret + (fields["regret"] - before.regret) / judged,
        live_regret=before.live_regret + (fields["live_regret"] - before.live_regret) / judged,
    )
