"""The cluster at the end of a simulation: where its tasks are, and why."""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import filterfalse
from typing import TYPE_CHECKING

from swarmlab import api
from swarmlab.cli.output.formats import print_line
from swarmlab.cli.output.table import uses_color
from swarmlab.formats.notation.errors import suggest_names
from swarmlab.formats.notation.terminal import printable_texts

if TYPE_CHECKING:
    from swarmlab.control_plane.virtual.simulation import CommittingCluster
    from swarmlab.framework.store import Snapshot

#: Stands for the node of the tasks that have none.
PENDING = "(pending)"
#: Most nodes without a task that the explanation of a decision lists: so many suitable ones, and so many refused ones.
EXPLAINED_NODES = 50


class EndState:
    """Follows one run, and reads its cluster at the end. `explained` are names of services and replicas."""

    def __init__(self, explained: Sequence[str] = ()) -> None:
        self._explained = explained
        self._cluster: CommittingCluster
        self._view: Snapshot | None = None
        #: {one of `explained`: its part of `explanations`}
        self._found: dict[str, dict[str, api.Explanation]] = {}

    def follow(self, cluster: CommittingCluster, _: api.Duration) -> None:
        """Take the cluster, which has not begun to run."""
        self._cluster = cluster

    def read(self) -> None:
        """Take the present state as the last. It calls plugins, whose process ends with the host. Raises NotFound."""
        self._view = self._cluster.view
        for word in self._explained:
            try:
                self._found[word] = self._explain(word)
            except api.NotFound:
                if word not in self._found:  # Otherwise its tasks have ended while others waited.
                    raise

    @property
    def explanations(self) -> dict[str, api.Explanation]:
        """{name of a task: the last decision about it}."""
        return {name: explanation for own in self._found.values() for name, explanation in own.items()}

    @property
    def tasks(self) -> dict[str, dict[str, int]]:
        """{service: {node, or `PENDING`: tasks}}, sorted by names."""
        from swarmlab.scheduling.facts.task_states import is_excluded

        if (view := self._view) is None:
            return {}
        placed: dict[str, Counter[str]] = {}
        for task in filterfalse(is_excluded, _list_present_tasks(view)):
            node = view.node(task.node_id) if task.status.state >= api.TaskState.ASSIGNED else None
            name = PENDING if node is None else api.node_name(node)
            placed.setdefault(task.service_annotations.name, Counter())[name] += 1
        return {
            service: {node: placed[service][node] for node in sorted(placed[service], key=api.natural_sort_key)}
            for service in sorted(placed, key=api.natural_sort_key)
        }

    def _explain(self, word: str) -> dict[str, api.Explanation]:
        """Return the explanation of a replica, or of one task of each decision about a service."""
        from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
        from swarmlab.sim import SimCluster

        cluster, view = self._cluster, self._cluster.view
        assert isinstance(cluster, SimCluster | VirtualCluster), "an observed run has a scheduler"
        decisions: dict[int | str, tuple[str, api.Explanation]] = {}
        waits = set()
        for name, task in _find_tasks(view, word).items():
            if not task.node_id:
                if task.status.err in waits:  # A backlog has many with one explanation.
                    continue
                waits.add(task.status.err)
            if isinstance(cluster, SimCluster):
                explanation = cluster.manager.explain(task.id)
            else:
                explanation = cluster.scheduler.explain(task.id, view, cluster.events.now)
            decision = explanation.version if explanation.verdict == "placed" else 0
            decisions.setdefault(decision or explanation.summary, (name, explanation))
        return dict(decisions.values())


def print_placement(placed: Mapping[str, Mapping[str, int]], pending: Mapping[str, str] | None = None) -> None:
    """Print a line for each service. `pending`: {service: a further line about its tasks without a node}."""
    for service, nodes in placed.items():
        print_line(f"{service + ':':<14} " + " ".join(f"{node}={number}" for node, number in nodes.items()))
        if pending and service in pending:
            print_line(f"{'':<14} {pending[service]}")


def print_explanations(explanations: Mapping[str, api.Explanation], output: str) -> None:
    """Print them as `explain` does, with all their nodes."""
    from swarmlab.cli.diagnosis.explain import explanation_text

    for name, found in explanations.items():
        name, found = printable_texts(name), printable_texts(found)
        print("\n" + explanation_text(found, name, colour=uses_color(), nodes=len(found.nodes), wide=output == "wide"))


def _list_present_tasks(view: Snapshot) -> list[api.Task]:
    """Return the tasks that run or are to run, oldest first. A replica that is being moved counts once."""
    from swarmlab.plugin_host.usage_history import slot_key
    from swarmlab.scheduling.facts.task_states import age_key, has_stopped, is_live

    slots: dict[str, api.Task] = {}
    for task in sorted(view.tasks(), key=lambda task: (age_key(task)[0], task.slot, task.id)):
        if is_live(task) and not has_stopped(task):
            slots.setdefault(slot_key(task), task)
    return list(slots.values())


def _find_tasks(view: Snapshot, word: str) -> dict[str, api.Task]:
    """Return {name: task} for the name of a service or of a replica. Raises NotFound."""
    tasks = {_name_task(view, task): task for task in _list_present_tasks(view)}
    found = {name: task for name, task in tasks.items() if word in (name, task.service_annotations.name)}
    if not found:
        services = sorted({task.service_annotations.name for task in tasks.values()})
        hint = suggest_names(word, [*services, *tasks]) or "; wanted: SERVICE or SERVICE.SLOT"
        raise api.NotFound(f"--explain: the run ends without a task of {word!r}{hint}")
    return found


def _name_task(view: Snapshot, task: api.Task) -> str:
    """Return SERVICE.SLOT, for a global service SERVICE.NODE, and for a task without a service KIND.ID."""
    node = view.node(task.node_id) if task.service_id and task.node_id else None
    return f"{task.service_annotations.name}.{task.slot or (api.node_name(node) if node else task.id)}"
