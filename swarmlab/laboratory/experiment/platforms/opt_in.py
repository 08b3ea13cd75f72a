"""Simulates the rollouts that follow when running Deployments get the scheduling gate.

A live cluster places the new pods of a rollout as if the old ones were gone. So here the old ones are removed at once.
"""

from collections import Counter, deque
from collections.abc import Mapping, Sequence
from functools import partial

from swarmlab import api
from swarmlab.control_plane.virtual.virtual_cluster import VirtualCluster
from swarmlab.laboratory.experiment.platforms.promises import store_promises
from swarmlab.scheduling.facts.task_states import is_live
from swarmlab.scheduling.moves import MovePromise
from swarmlab.scheduling.scheduler.columns.demand import occupies_node

#: The first rollout follows the arrival of the pods that were pending. Each has time for one scheduling round.
_FIRST, _EACH = api.seconds(2), api.seconds(0.15)


class OptInRollouts:
    """Replaces the running pods of one Deployment after the other. A pod that gets another node counts as a move.

    `uncounted` has the service during its rollout, so that the metrics omit these placements.
    """

    def __init__(
        self, cluster: VirtualCluster, rollouts: Mapping[str, Sequence[str]], uncounted: set[api.ServiceId]
    ) -> None:
        self._cluster, self._uncounted = cluster, uncounted
        names = (name for own in rollouts.values() for name in own)
        self._services = [one.id for name in names if (one := cluster.view.by_name(api.Service, name))]
        self._waiting = deque(self._services)
        self._set_objection("its Deployment has not opted in yet")
        # A live cluster has usage samples from the start.
        history = cluster.host.usage_history
        cluster.events.schedule_after(api.Duration(_FIRST + (history.interval if history else 0)), self._begin_next)

    def _set_objection(self, text: str) -> None:
        store_promises(self._cluster, dict.fromkeys(self._services, MovePromise(objection=text, picks_task=True)))

    def _list_pods(self, service: api.ServiceId) -> list[api.Task]:
        return [task for task in self._cluster.view.tasks_of(service) if occupies_node(task) and is_live(task)]

    def _begin_next(self) -> None:
        if not self._waiting:
            self._set_objection("")
            return
        cluster, service = self._cluster, self._waiting.popleft()
        old, view = self._list_pods(service), cluster.current_view()
        # Kubernetes keeps the old pods while no new one finds a node.
        if old and view.without_tasks(task.id for task in old).capacity(view.group_of(service)).any():
            self._uncounted.add(service)
            cluster.commit(api.Changes.each(api.Delete(api.Task, task.id) for task in old))
        cluster.events.schedule_after(_EACH, partial(self._end, service, Counter(task.node_id for task in old)))

    def _end(self, service: api.ServiceId, before: Counter[api.NodeId]) -> None:
        self._cluster.moves += (before - Counter(task.node_id for task in self._list_pods(service))).total()
        self._uncounted.discard(service)
        self._begin_next()
