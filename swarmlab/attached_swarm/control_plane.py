"""The changes that users can make through the control socket of an attached swarm."""

import random
from collections.abc import Mapping
from functools import partial
from typing import TypeVar

from swarmlab import api
from swarmlab.attached_swarm.attached_core import AttachedCore
from swarmlab.manager.rebalancer.state import load_state, resume
from swarmlab.node.decision_core import Request
from swarmlab.store import Snapshot

T = TypeVar("T")

#: Kinds of objects that are not Docker's.
_OWN_KINDS = (api.Resource, api.Extension)
_DOCKERS = (
    "Docker's managers keep this swarm: create, change and remove its objects with the 'docker' command; 'swarmlab "
    "rebalance apply' moves tasks"
)
_NOT_KEPT = "nothing would keep this setting after the command; start 'swarmlab attach' first"


class AttachedControlPlane:
    """The mirrored swarm for the services that users call. Only the rebalancer's state can be changed.

    Args:
        is_lasting: The state is kept. If not, changes are refused, except that failed moves may be allowed again.
    """

    def __init__(self, core: AttachedCore, *, is_lasting: bool) -> None:
        self._core = core
        self._is_lasting = is_lasting
        self.watch = core.store.watch

    @property
    def view(self) -> Snapshot:
        return self._core.view

    def managers(self) -> Mapping[api.NodeId, api.ManagerStatus]:
        return {node.id: node.manager_status for node in self.view.nodes() if node.manager_status is not None}

    async def mutate(self, request: Request[T]) -> T:
        """Commit the changes of `request`.

        Raises:
            Precondition: They are about objects of Docker, or would be lost at the end of the command.
        """
        outcomes: list[tuple[T | None, Exception | None]] = []
        self._core.mutate(partial(self._check, request), lambda *outcome: outcomes.append(outcome))
        [(answer, error)] = outcomes  # The store commits at once.
        if error is not None:
            raise error
        return answer  # type: ignore[return-value]  # None is the result of a request without one

    def _check(
        self, request: Request[T], view: Snapshot, ids: random.Random, now: api.Instant
    ) -> tuple[api.Changes, T]:
        changes, answer = request(view, ids, now)
        for action in (action for group in changes.groups for action in group):
            kind = action.kind if isinstance(action, api.Delete) else type(action.object)
            if kind not in _OWN_KINDS:
                raise api.Precondition(_DOCKERS)
        if changes and not self._is_lasting and not (load_state(view).failures and changes == resume(view)[0]):
            raise api.Precondition(_NOT_KEPT)
        return changes, answer
