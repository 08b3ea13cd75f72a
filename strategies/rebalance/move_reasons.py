"""The reasons that `rebalance` gives for its moves."""

from collections.abc import Sequence

from swarmlab.plugin import ClusterView, Floats

from .leveling import ServicePlan
from .memory_load import MemoryLoad
from .node_load import total_resources
from .refusal_texts import format_count


class MoveReasons:
    """Reasons of the moves of one service, in their order, on the view before them."""

    def __init__(self, plan: ServicePlan, view: ClusterView, names: Sequence[str], memory: MemoryLoad) -> None:
        self._plan, self._nodes, self._names, self._memory = plan, view.nodes, names, memory
        self._numbers = plan.start.copy()
        self._usage: dict[str, Floats] = {}

    def of(self, source: int, target: int) -> str:
        """Return the reason of the next move."""
        plan, nodes, numbers, names = self._plan, self._nodes, self._numbers, self._names
        have, there = int(numbers[source]), int(numbers[target])
        more_level = plan.change(numbers, source, target) < 0
        numbers[source] -= 1
        numbers[target] += 1
        if more_level:
            return (
                f"{names[source]} has {format_count(have, 'task')} of {plan.service.name}, {names[target]} has {there}"
            )
        rest = f"; {plan.service.name} stays level" if plan.service.replicas > 1 else ""
        memory = self._memory
        if memory.is_measured:
            high, low = (round(100 * memory.used[at] / memory.size[at]) for at in (source, target))
            return f"{names[source]} uses {high} % of its memory, {names[target]} {low} %{rest}"
        if plan.group.reservation.memory_bytes or nodes.tasks[source] < nodes.tasks[target] + 2:
            usage = self._usage or {kind: nodes.usage(kind) for kind in ("cpu", "memory", *nodes.generic_kinds)}
            self._usage = usage
            kinds = [kind for kind in usage if total_resources(nodes, kind)[source] > 0]
            if kinds:
                kind = max(kinds, key=lambda kind: float(usage[kind][source]))
                high, low = (round(100 * float(usage[kind][at])) for at in (source, target))
                if high > low:
                    return f"{names[source]} has {high} % of its {kind} reserved, {names[target]} {low} %{rest}"
        has = f"{names[source]} has {format_count(int(nodes.tasks[source]), 'task')} in all"
        sizes = [f" on {memory.size[at] / 2**30:.3g} GiB" for at in (source, target)]
        ours, theirs = sizes if sizes[0] != sizes[1] else ("", "")
        return f"{has}{ours}, {names[target]} has {int(nodes.tasks[target])}{theirs}{rest}"
