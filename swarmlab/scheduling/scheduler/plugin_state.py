"""Stored plugin state of a cluster: the disabled plugins, and the services that plugins' hard affinity terms bind.

The state is a separate resource with its own extension. A leader of version 0.12.0 drops unknown fields when it
rewrites the policy and the rebalancer's state, but leaves other resources unchanged.
"""

from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec import field
from msgspec.structs import replace

from swarmlab import api
from swarmlab.framework.component import Record
from swarmlab.framework.store import Snapshot
from swarmlab.plugin_host.host import Host

PLUGIN_STATE: Final = api.ResourceId("swarmlabplugins0000000001")
_KIND = "swarmlab.plugins"
_EXTENSION = api.Extension(
    id=api.ExtensionId("swarmlabplugins0000000000"),
    annotations=api.Annotations(_KIND),
    description="the disabled plugins, and the partners in hard affinity terms, as JSON",
)


class PluginState(api.Value, frozen=True, kw_only=True):
    """The plugin state that a cluster stores as JSON."""

    #: {plugin: who has disabled it}
    disabled: Mapping[str, str] = field(default_factory=dict)
    #: The services that each plugin's hard affinity terms bind, as `HardTermHistory.to_bound_services` returns them.
    hard_terms: Mapping[str, Mapping[str, tuple[str, ...]]] = field(default_factory=dict)


def to_plugin_state(resource: api.Resource | None) -> PluginState:
    """Decode the plugin state from its resource. A missing or invalid resource gives the empty state."""
    if resource is None or resource.payload is None:
        return PluginState()
    try:
        return msgspec.json.decode(resource.payload.value, type=PluginState)
    except msgspec.DecodeError:
        # A client has overwritten the resource. All plugins are enabled again, and the leader stores the hard terms
        # anew.
        return PluginState()


def load_plugin_state(view: Snapshot) -> PluginState:
    """Return the stored state."""
    return to_plugin_state(view.get(api.Resource, PLUGIN_STATE))


def save_plugin_state(view: Snapshot, state: PluginState) -> api.Changes:
    """Return the store changes that save `state`; empty if it is already stored."""
    if state == load_plugin_state(view):
        return api.Changes()
    payload = api.AnyValue(type_url=_KIND, value=msgspec.json.encode(state, order="sorted"))
    if (found := view.get(api.Resource, PLUGIN_STATE)) is not None:
        return api.Changes.atomic(api.Update(replace(found, payload=payload)))
    resource = api.Resource(id=PLUGIN_STATE, annotations=api.Annotations("plugins"), kind=_KIND, payload=payload)
    if view.by_name(api.Extension, _KIND) is None:
        return api.Changes.atomic(api.Create(_EXTENSION), api.Create(resource))
    return api.Changes.atomic(api.Create(resource))


def follow_plugin_state(host: Host, view: Snapshot) -> list[Record]:
    """Apply the stored plugin state to the host. Return a record for each plugin that this disables or enables."""
    state, before = load_plugin_state(view), host.registry.disabled
    host.hard_terms.add(state.hard_terms)
    host.registry.disable(state.disabled)
    host.caller.reset_breakers(state.disabled)  # A disabled plugin gets no call that could close its breakers.
    enabled, disabled = sorted(before.difference(state.disabled)), sorted(state.disabled.keys() - before)
    return [
        *(Record("plugin-enabled", {"plugin": name}) for name in enabled),
        *(Record("plugin-disabled", {"plugin": name, "by": state.disabled[name]}) for name in disabled),
    ]
