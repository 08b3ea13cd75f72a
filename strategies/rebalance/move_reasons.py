"""The reasons that `rebalance` gives for its moves."""

from collections.abc import Collection, Sequence

from swarmlab.plugin import NodeTable

from .leveling import ServicePlan
from .measured_load import MeasuredLoad
from .memory_load import MemoryLoad
from .refusal_texts import format_count
from .resource_kinds import free_resources, needed_resources, total_resources


class MoveReasons:
    """Builds the reason for each balancing move. The loads that it quotes are those before any of these moves."""

    def __init__(self, nodes: NodeTable, memory: MemoryLoad, measured: MeasuredLoad | None) -> None:
        self._measured = measured
        self._names, self._memory, self._tasks = nodes.hostnames, memory, nodes.guests.tolist()
        self._nodes = nodes

    def of(self, plan: ServicePlan, steps: Sequence[tuple[int, int]]) -> list[str]:
        """Return the reason for each (source, target) move of one service."""
        numbers, names, name = plan.start.copy(), self._names, plan.service.name
        needs = [kind for kind, need in needed_resources(plan.group).items() if need]
        reasons, rest = [], f"; {name} stays level" if plan.service.replicas > 1 else ""
        for source, target in steps:
            have, there = numbers.item(source), numbers.item(target)
            hot = self._measured and self._measured.describe(source, target)
            if hot:
                reasons.append(hot)
            elif self._measured and (hot := self._measured.describe(target, source)):
                reasons.append(f"changes places with a busier task: {hot}")
            elif have > there + 1 if plan.is_flat else plan.change(numbers, source, target) < 0:
                reasons.append(
                    f"{names[source]} has {format_count(have, 'task')} of {name}, {names[target]} has {there}"
                )
            else:
                reasons.append(self._compare_loads(source, target, needs) + rest)
            numbers[source], numbers[target] = have - 1, there + 1
        return reasons

    def _compare_loads(self, source: int, target: int, kinds: Collection[str]) -> str:
        """Return a text that compares the two nodes in the resource where the source exceeds the target most."""
        memory, tasks, old, new = self._memory, self._tasks, self._names[source], self._names[target]
        widest, text = 0, ""
        if memory.is_measured:
            high, low = (round(100 * memory.used[at] / memory.size[at]) for at in (source, target))
            widest = max(0, high - low)
            text = f"{old} uses {high} % of its memory, {new} {low} %" if high >= low else ""
        for kind in kinds:
            total, free = total_resources(self._nodes, kind), free_resources(self._nodes, kind)
            if total[source] and total[target] and not (kind == "memory" and memory.is_measured):
                high, low = (round(100 - 100 * free.item(at) / total.item(at)) for at in (source, target))
                if high - low > widest:
                    widest, text = high - low, f"{old} has {high} % of its {kind} reserved, {new} {low} %"
        if text:
            return text
        if tasks[source] * memory.size[target] < tasks[target] * memory.size[source]:
            return "it evens out the loads together with other moves"
        sizes = [f" on {memory.size[at] / 2**30:.3g} GiB" for at in (source, target)]
        ours, theirs = sizes if sizes[0] != sizes[1] else ("", "")
        scope = "in all" if tasks[source] == self._nodes.tasks[source] else "besides global services"
        return f"{old} has {format_count(tasks[source], 'task')} {scope}{ours}, {new} has {tasks[target]}{theirs}"
