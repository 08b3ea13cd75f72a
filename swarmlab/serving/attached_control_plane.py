"""The changes that users can make through the control socket of an attached cluster."""

import random
from collections.abc import Mapping
from functools import partial

from swarmlab import api
from swarmlab.control_plane.node.decision_core import Request
from swarmlab.framework.store import Snapshot
from swarmlab.scheduling.rebalancer.state import load_state, release_pause, resume
from swarmlab.serving.attached_core import AttachedCore
from swarmlab.serving.shared_state import SharedState

#: Kinds of objects that are not those of the cluster.
_OWN_KINDS = (api.Resource, api.Extension)
_NOT_KEPT = "nothing would keep this setting after the command"
_NO_STATE = "the cluster has no state of swarmlab; start 'swarmlab attach' first"


class AttachedControlPlane:
    """The mirrored cluster for the services that users call. Only the rebalancer's state can be changed.

    Args:
        refusal: The answer to all other changes.
        is_lasting: The process has a state file. If not, all changes but a `resume` need a state in the cluster.
    """

    def __init__(self, core: AttachedCore, shared: SharedState, refusal: str, *, is_lasting: bool) -> None:
        self._shared = shared
        self._refusal = refusal
        self._core = core
        self._is_lasting = is_lasting
        self.watch = core.store.watch

    @property
    def view(self) -> Snapshot:
        return self._core.view

    def managers(self) -> Mapping[api.NodeId, api.ManagerStatus]:
        return {node.id: node.manager_status for node in self.view.nodes() if node.manager_status is not None}

    async def mutate[T](self, request: Request[T]) -> T:
        """Commit the changes of `request`.

        Raises:
            Precondition: They are about objects of the cluster, or would be lost at the end of the command.
        """
        await self._shared.synchronize()
        outcomes: list[tuple[T | None, Exception | None]] = []
        self._core.mutate(partial(self._check, request), lambda *outcome: outcomes.append(outcome))
        [(answer, error)] = outcomes  # The store commits at once.
        if error is not None:
            raise error
        await self._shared.synchronize()
        if not self._is_lasting and self._shared.exists and not self._shared.is_stored:
            raise api.Precondition(f"the change is not stored: {self._shared.error}")
        return answer  # type: ignore[return-value]  # None is the result of a request without one

    def _check[T](
        self, request: Request[T], view: Snapshot, ids: random.Random, now: api.Instant
    ) -> tuple[api.Changes, T]:
        changes, answer = request(view, ids, now)
        for action in (action for group in changes.groups for action in group):
            kind = action.kind if isinstance(action, api.Delete) else type(action.object)
            if kind not in _OWN_KINDS:
                raise api.Precondition(self._refusal)
        state = load_state(view)
        if (
            changes
            and not (self._is_lasting or self._shared.exists)
            and not ((state.failures or state.blocking_reason) and changes == resume(view)[0])
            and not any(changes == release_pause(view, holder)[0] for holder in state.pauses.held)
        ):
            raise api.Precondition(f"{_NOT_KEPT}: {self._shared.error or _NO_STATE}")
        return changes, answer
