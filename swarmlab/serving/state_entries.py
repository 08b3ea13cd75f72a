"""The state of the rebalancer and the plugins that an attached cluster stores, as entries that are merged one by one.

| key | value |
|---|---|
| `setting.NAME` | a setting of `rebalance set` |
| `pause`, `holder.NAME` | the reason of a pause |
| `state.FIELD` | a field of `RebalancerState`, as JSON |
| `plugin.disabled.NAME` | who has disabled this plugin |
| `plugin.terms.NAME` | its entry of `PluginState.hard_terms`, as JSON |
| `process.ID` | the `ProcessReport` of a running `attach` |
| `flag.ID.NAME` | a setting from the flags of that process, for which it overrides `setting.NAME` |

Other keys are those of later releases, and are preserved.
"""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.scheduling.rebalancer.pauses import Pauses
from swarmlab.scheduling.rebalancer.settings import KEYS, RebalancerSettings, format_settings, with_settings
from swarmlab.scheduling.rebalancer.state import RebalancerState
from swarmlab.scheduling.scheduler.plugin_state import PluginState

Entries = Mapping[str, str]
_FIELDS = ("halted", "failures", "retried", "failed_plans", "returned", "returned_at", "turns_end")
_DEFAULTS = RebalancerState()
_DISABLED, HARD_TERMS = "plugin.disabled.", "plugin.terms."


class ProcessReport(api.Value, frozen=True, omit_defaults=False):
    """What a running `attach` publishes for commands that cannot reach its socket."""

    host: str
    at: api.Instant
    #: It has applied a pause, and no move is under way.
    is_at_rest: bool
    status: api.RebalanceStatus
    #: Names of its plugins. Also written if empty, since 0.13.0 takes a report without it for an older one.
    plugins: tuple[str, ...] = ()


def to_entries(state: RebalancerState, old: Entries, process: str) -> Entries:
    """Return the `old` entries, updated with the state of this process."""
    own = {"pause", *(f"state.{name}" for name in _FIELDS), *(f"flag.{process}.{name}" for name in KEYS)}
    entries = {key: value for key, value in old.items() if key not in own and not key.startswith("holder.")}
    defaults = format_settings(_DEFAULTS.settings)
    for name, value in format_settings(state.settings).items():
        if name == "return-wait" and not value:  # Earlier releases would refuse the whole state.
            entries.pop(f"setting.{name}", None)
        elif name in state.from_flags:
            entries[f"flag.{process}.{name}"] = value
        elif value != defaults[name] or f"setting.{name}" in old:
            entries[f"setting.{name}"] = value
    reason, held = state.pauses
    entries |= {"pause": reason} if reason else {}
    entries |= {f"holder.{name}": why for name, why in held.items()}
    changed = (name for name in _FIELDS if getattr(state, name) != getattr(_DEFAULTS, name))
    return entries | {f"state.{name}": msgspec.json.encode(getattr(state, name)).decode() for name in changed}


def with_entries(state: RebalancerState, entries: Entries, process: str) -> RebalancerState:
    """Return the state of this process under the entries. Raises `InvalidSpec` or `msgspec.DecodeError`."""
    flags = _select(entries, f"flag.{process}.")
    given = {name: value for name, value in (_select(entries, "setting.") | flags).items() if name in KEYS}
    fields = {name: msgspec.json.decode(value) for name, value in _select(entries, "state.").items()}
    stored = msgspec.convert(fields, RebalancerState)
    return replace(
        state,
        settings=with_settings(RebalancerSettings(), given),
        from_flags=tuple(name for name in KEYS if name in flags),
        paused=Pauses(entries.get("pause", ""), _select(entries, "holder.")).text,
        **{name: getattr(stored, name) for name in _FIELDS},
    )


def with_plugin_state(entries: Entries, state: PluginState) -> Entries:
    """Return the entries with this state of the plugins, in place of an earlier one."""
    found = {key: value for key, value in entries.items() if not key.startswith((_DISABLED, HARD_TERMS))}
    for name, by in state.disabled.items():
        found[_DISABLED + name] = by
    for name, bound in state.hard_terms.items():
        found[HARD_TERMS + name] = msgspec.json.encode(bound, order="sorted").decode()
    return found


def read_plugin_state(entries: Entries) -> PluginState:
    """Return the state of the plugins in the entries. Raises `msgspec.DecodeError`."""
    terms = {name: msgspec.json.decode(text) for name, text in _select(entries, HARD_TERMS).items()}
    return msgspec.convert({"disabled": _select(entries, _DISABLED), "hard_terms": terms}, PluginState)


def merge_entries(base: Entries, ours: Entries, theirs: Entries) -> Entries:
    """Return the three-way merge. If both have changed an entry, ours wins."""
    merged = {key: (theirs if ours.get(key) == base.get(key) else ours).get(key) for key in (*theirs, *ours)}
    return {key: value for key, value in merged.items() if value is not None}


def read_reports(entries: Entries) -> dict[str, ProcessReport]:
    """Return {process: its report}. Raises `msgspec.DecodeError`."""
    return {key: msgspec.json.decode(text, type=ProcessReport) for key, text in _select(entries, "process.").items()}


def without_process(entries: Entries, process: str = "") -> Entries:
    """Return the entries without the report and the flags of this process; by default, of all."""
    prefixes = (f"process.{process}", f"flag.{process}")
    return {key: value for key, value in entries.items() if not key.startswith(prefixes)}


def _select(entries: Entries, prefix: str) -> dict[str, str]:
    return {key.removeprefix(prefix): value for key, value in entries.items() if key.startswith(prefix)}
