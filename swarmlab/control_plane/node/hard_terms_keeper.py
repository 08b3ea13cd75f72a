"""Component that stores the partners in each service's hard terms, for the next leader."""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import RETRY_TIMER, Effect, Event, ProposalQueue, Proposed, TimerFired
from swarmlab.framework.store import EMPTY, BecameLeader, Committed
from swarmlab.plugin_host.calls.hard_terms import HardTermHistory
from swarmlab.plugin_host.hooks.hook_implementations import is_shipped
from swarmlab.plugin_host.host import Host
from swarmlab.scheduling.scheduler.plugin_state import PLUGIN_STATE, load_plugin_state, save_plugin_state


class HardTermsKeeper:
    """Adds the host's `HardTermHistory` to the stored one. Each decision with a new term is followed by a commit."""

    name = "hard-terms"

    def __init__(self, host: Host) -> None:
        self._host, self._view = host, EMPTY
        self._proposals: ProposalQueue[None] = ProposalQueue()
        #: The version of the history and the stored object, when they were last found to agree.
        self._compared: tuple[int, api.Resource | None] | None = None

    def step(self, event: Event, now: api.Instant) -> Sequence[Effect]:
        effects: list[Effect] = []
        match event:
            case BecameLeader(view):
                self._view = view
                self._proposals.reset()
            case Committed(view):
                self._view = view
            case TimerFired(name) if name == RETRY_TIMER:
                self._proposals.resume()
            case Proposed():
                effects += self._proposals.on_proposal_result(event, now).effects
        inputs = self._host.hard_terms.version, self._view.get(api.Resource, PLUGIN_STATE)
        if self._proposals.is_busy or inputs == self._compared:
            return effects
        if changes := self._find_changes():
            return [*effects, *self._proposals.propose_changes(changes)]
        self._compared = inputs
        return effects

    def _find_changes(self) -> api.Changes:
        state, own = load_plugin_state(self._view), self._host.hard_terms
        services = {api.name_of(service) for service in self._view.services()}
        own.keep_services(services)
        joined = HardTermHistory()
        joined.add(state.hard_terms)
        joined.keep_services(services)
        stored, plugins = joined.to_bound_services(), self._host.hooks.plugins
        # Built-in plugins read only labels and do not fail. So a cluster without other plugins stores nothing.
        joined.add({name: each for name, each in own.to_bound_services().items() if not is_shipped(plugins.get(name))})
        wanted = joined.to_bound_services()
        return api.Changes() if wanted == stored else save_plugin_state(self._view, replace(state, hard_terms=wanted))
