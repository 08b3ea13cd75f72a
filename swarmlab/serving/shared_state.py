"""Synchronizes the settings, pauses, halts and disabled plugins of one process with an object in the attached cluster.

Each `attach` and each single command merges its changes into that object, with compare-and-swap. Only `attach` creates
it. Changes that cannot be written stay in force in their process, and are written later.
"""

import asyncio
import hashlib
import socket
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Protocol

import msgspec
from msgspec.structs import replace

from swarmlab import api
from swarmlab.edges.disk.directory import replace_file
from swarmlab.framework.file_presence import may_exist
from swarmlab.scheduling.rebalancer.settings import AUTO, PLAN, TRIAL, show_settings
from swarmlab.scheduling.rebalancer.state import RebalancerState, configure_start, load_state, state_changes
from swarmlab.scheduling.scheduler.plugin_state import PluginState, load_plugin_state, save_plugin_state
from swarmlab.serving.attached_core import AttachedCore
from swarmlab.serving.state_entries import (
    HARD_TERMS,
    Entries,
    ProcessReport,
    merge_entries,
    read_plugin_state,
    read_reports,
    to_entries,
    with_entries,
    with_plugin_state,
    without_process,
)

POLL_SECONDS, _TIMEOUT_SECONDS = 1.0, 10.0
#: A process renews its report after the first duration, and counts as dead after the second.
HEARTBEAT, EXPIRY = api.seconds(20), api.seconds(60)
#: The whole state of the rebalancer, with its budgets and plans.
STATE_FILE = "rebalancer.json"
#: The entries of the last synchronization. They tell an outdated state file from one with unwritten changes.
_BASE_FILE = "cluster-state.json"
#: An entry that is set once anything but reports was stored. From then on, no old state file is taken over.
_USED = "used"
#: The entry of `_BASE_FILE` with the id of the cluster.
_CLUSTER = "cluster"
#: The process of a single command beside which no `attach` runs.
_COMMAND = "command"


class StateObject(Protocol):
    """The object in the cluster. Its methods raise `Forbidden` without the permission, and else `ExecutorError`."""

    #: Such as "the config swarmlab-state".
    name: str

    async def read(self) -> str:
        """Return the stored string; empty if there is none."""

    async def write(self, text: str) -> bool:
        """Store a string. Return False if the object has changed since the last `read`."""


class SharedState:
    """The link between the store of `core` and the cluster.

    Args:
        state_dir: That of `attach`; None for a single command.
        record: Logs an event.
        writes: If not, the object is only read.
    """

    def __init__(
        self,
        stored: StateObject,
        core: AttachedCore,
        state_dir: Path | None,
        clock: Callable[[], api.Instant],
        record: Callable[[str, Mapping[str, Any]], None],
        *,
        writes: bool,
    ) -> None:
        self._stored, self._core, self._clock, self._record, self._writes = stored, core, clock, record, writes
        self._file = state_dir / _BASE_FILE if state_dir is not None else None
        self._is_command = state_dir is None
        #: Whose flags apply. A single command takes those of the running `attach`, unless that is a dry run.
        self._process = _COMMAND
        #: The mode of a process without a state directory, whatever the cluster has stored.
        self._own_mode = PLAN
        if state_dir is not None:
            self._process = hashlib.sha256(repr((socket.gethostname(), state_dir.resolve())).encode()).hexdigest()[:12]
            if not (state_dir / STATE_FILE).exists():  # Otherwise its removal would count as the end of all pauses.
                (state_dir / _BASE_FILE).unlink(missing_ok=True)
        base, cluster = _read_base(self._file), core.view.cluster()
        #: Empty if a proxy withholds it.
        self._cluster = cluster.id if cluster is not None else ""
        self._is_foreign = base.pop(_CLUSTER, "") not in ("", self._cluster) and bool(self._cluster)
        #: What the files had at the start.
        self._from_file: Entries = {}
        #: The entries in the cluster at the last synchronization, and the same with the changes of this process.
        #: No file has the state of the plugins, and its absence at the start must not count as a change.
        self._base: Entries = {} if self._is_foreign else with_plugin_state(base, PluginState())
        self._local: Entries = self._base
        self._is_new = self._is_foreign or (self._file is not None and not self._file.exists())
        self._is_closed = False
        #: The state in the store when `_local` was last applied to it.
        self._applied: tuple[RebalancerState, PluginState] | None = None
        #: The last own report, and what it was computed from.
        self._report: tuple[object, ProcessReport] | None = None
        self._lock = asyncio.Lock()
        #: Whether the cluster had a state at the last reading.
        self.exists = False
        #: Why the last synchronization failed.
        self.error: api.SwarmlabError | None = None

    async def start(self, flags: Mapping[str, str]) -> None:
        """Replace the flags of the last start by these settings, and synchronize. Raises `InvalidSpec`."""
        self._own_mode = AUTO if flags.get("mode") == AUTO else PLAN
        if self._is_foreign:
            self._record("state-file-ignored", {"why": "it belongs to another cluster"})
        else:
            self._from_file = without_process(self._read_store())
        # First, so that the end of an earlier flag does not count as a change of the stored setting.
        self._apply(self._from_file)
        self._core.store.commit(configure_start(self._core.view, flags))
        await self.synchronize()

    async def follow(self, on_synchronized: Callable[[], None]) -> None:
        """Synchronize until cancelled."""
        while True:
            await asyncio.sleep(POLL_SECONDS * (10 if isinstance(self.error, api.Forbidden) and not self.exists else 1))
            await self.synchronize()
            on_synchronized()

    async def close(self) -> None:
        """Write the last changes, and remove the report of this process."""
        self._is_closed = True
        await self.synchronize()

    @property
    def is_stored(self) -> bool:
        """Whether the cluster has all changes of this process."""
        return self.exists and without_process(self._read_store()) == without_process(self._base)

    def check_readable(self) -> None:
        """Raise the last error, unless it is a missing permission. The cluster may have a pause that was not read."""
        if self.error is not None and not isinstance(self.error, api.Forbidden):
            raise self.error

    async def synchronize(self) -> None:
        """Exchange changes with the cluster. A failure is logged, and is in `error`."""
        self._apply(self._read_store())
        async with self._lock:
            before, name = str(self.error), self._stored.name
            try:
                async with asyncio.timeout(_TIMEOUT_SECONDS):
                    while not await self._exchange():
                        pass
                self.error = None
            except (api.Forbidden, api.StateError) as error:
                self.error = error
            except (api.ExecutorError, TimeoutError) as error:
                self.error = api.ExecutorError(f"{name} is unavailable: {str(error) or 'timed out'}")
            if self.error is not None and str(self.error) != before and not self._is_command:
                self._record("state-not-stored", {"error": str(self.error)})

    async def _exchange(self) -> bool:
        """Read, merge and write. Return False if another process has written in between."""
        text = await self._stored.read()
        theirs, self.exists = self._decode(text), bool(text)
        ours, base = self._read_store(), self._base if text else {}
        if self._is_new and text:
            base = self._find_ignored(theirs)
        if not self._is_command and (self._report is None or f"process.{self._process}" not in theirs):
            # The flags in the cluster are those of an earlier start, or have expired.
            merged = merge_entries(without_process(base, self._process), ours, without_process(theirs, self._process))
        else:
            merged = merge_entries(base, ours, theirs)
        merged = {**merged, _USED: "true"} if without_process(merged) else merged
        wanted = self._to_stored(merged)
        try:
            if self._writes and wanted != theirs and (text or self._may_create(wanted)):
                if not await self._stored.write(msgspec.json.encode(wanted).decode()):
                    return False
                theirs, self.exists = wanted, True
                merged = merged if self._is_closed else wanted
        except api.Forbidden:
            self._accept(theirs, ours, merged)
            raise
        # Only now: the report must not claim a pause any more when moves resume.
        self._accept(theirs, ours, merged)
        return True

    def _find_ignored(self, theirs: Entries) -> Entries:
        """Return the entries of an old state file that are not taken over. Its settings may waive safety checks."""
        ignored: Entries = {}
        if _USED in theirs or self._is_trial:
            ignored = self._from_file
        elif self._find_running(theirs).keys() - {self._process}:
            ignored = {key: value for key, value in self._from_file.items() if key.startswith("setting.")}
        if ignored:
            self._record("state-file-ignored", {"why": f"{self._stored.name} takes precedence", "entries": ignored})
        return ignored

    @property
    def _is_trial(self) -> bool:
        return load_state(self._core.view).settings.mode == TRIAL

    def _decode(self, text: str) -> Entries:
        try:
            entries = msgspec.json.decode(text or "{}", type=dict[str, str])
            for process in (self._process, *read_reports(entries)):
                with_entries(RebalancerState(), entries, process)
            read_plugin_state(entries)
        except (msgspec.DecodeError, api.InvalidSpec) as error:
            remedy = "upgrade swarmlab, or remove it with its settings and pauses"
            raise api.StateError(f"{self._stored.name} cannot be decoded: {error}; {remedy}") from error
        return entries

    def _may_create(self, entries: Entries) -> bool:
        """Return whether to create the object. A dry run does so only for a new setting or pause."""
        chosen = (key for key in without_process(entries) if key != _USED and not key.startswith(HARD_TERMS))
        is_changed = any(self._from_file.get(key) != entries[key] for key in chosen)
        return not self._is_command and (is_changed or not self._is_trial)

    def _to_stored(self, entries: Entries) -> Entries:
        """Return the entries with the own report, and without dead processes."""
        if self._is_command:
            return entries
        for process in read_reports(entries).keys() - self._find_running(entries).keys() - {self._process}:
            entries = without_process(entries, process)
        if self._is_closed:
            return without_process(entries, self._process)
        return {**entries, f"process.{self._process}": msgspec.json.encode(self._update_report(entries)).decode()}

    def _update_report(self, entries: Entries) -> ProcessReport:
        core, state, now = self._core, load_state(self._core.view), self._clock()
        is_at_rest = bool(state.paused and with_entries(state, entries, self._process).paused) and not core.is_busy
        # The status is expensive in a large cluster, and each new report is a write.
        inputs = state, is_at_rest, core.is_busy, core.is_leader, core.waiting_nodes
        if self._report is None or self._report[0] != inputs or not 0 <= now - self._report[1].at < HEARTBEAT:
            status = core.rebalance_status() if core.is_leader else api.RebalanceStatus(mode=state.settings.mode)
            plans = tuple(replace(plan, results=()) for plan in status.plans)
            status = replace(status, plans=plans, settings={}, failures=(), paused="", holders=(), pending=False)
            report = ProcessReport(socket.gethostname(), now, is_at_rest, status, core.plugin_admin.plugin_names)
            self._report = inputs, report
        return self._report[1]

    def _accept(self, theirs: Entries, ours: Entries, merged: Entries) -> None:
        """Apply the result of an exchange, and keep the changes that were made during it."""
        local = merge_entries(ours, self._read_store(), merged)
        if self._is_command:
            acting = (key for key, each in self._find_running(theirs).items() if each.status.mode != TRIAL)
            self._process = next(acting, _COMMAND)
        self._apply(local)
        if self._file and self.exists and (self._is_new or without_process(theirs) != without_process(self._base)):
            replace_file(self._file, msgspec.json.encode({**without_process(theirs), _CLUSTER: self._cluster}))
        self._base, self._is_new = theirs, self._is_new and not self.exists

    def _read_store(self) -> Entries:
        state, plugins = load_state(self._core.view), load_plugin_state(self._core.view)
        if (state, plugins) == self._applied:
            return self._local
        entries = with_plugin_state(to_entries(state, self._local, self._process), plugins)
        if self._is_command and "mode" in state.from_flags:  # Its own mode is not that of `attach`.
            key = f"flag.{self._process}.mode"
            entries = merge_entries(
                {key: self._own_mode}, {key: self._local[key]} if key in self._local else {}, entries
            )
        return entries

    def _apply(self, entries: Entries) -> None:
        self._local = entries
        if self._is_command:
            entries = {**entries, f"flag.{self._process}.mode": self._own_mode}
        state, plugins = with_entries(load_state(self._core.view), entries, self._process), read_plugin_state(entries)
        self._applied = state, plugins
        if changes := state_changes(self._core.view, lambda _: state):
            self._core.store.commit(changes)
        if changes := save_plugin_state(self._core.view, plugins):
            self._core.store.commit(changes)

    def _find_running(self, entries: Entries) -> dict[str, ProcessReport]:
        """Return the reports that have not expired. The first is that of the process that most likely moves tasks."""
        fresh = {key: each for key, each in read_reports(entries).items() if self._clock() < each.at + EXPIRY}
        ranks = {key: (one.status.moving is None, one.status.mode == TRIAL, -one.at) for key, one in fresh.items()}
        return {key: fresh[key] for key in sorted(fresh, key=ranks.__getitem__)}

    @property
    def attached_host(self) -> str:
        """For a single command, the host on which `attach` runs; empty if there is none, or only a dry run."""
        return next((each.host for each in self._find_running(self._base).values() if each.status.mode != TRIAL), "")

    @property
    def has_other_process(self) -> bool:
        """Whether an `attach` other than this process runs, as of the last synchronization."""
        return any(self._is_command or process != self._process for process in self._find_running(self._base))

    def list_running(self) -> list[ProcessReport]:
        """Return the reports of all `attach` processes, as of the last synchronization."""
        return list(self._find_running(self._base).values())

    def complete_status(self, own: api.RebalanceStatus) -> api.RebalanceStatus:
        """Return the status with the storage error. A command without plans shows the running `attach` instead."""
        own = replace(own, storage_error=str(self.error or ""))
        if not self._is_command or own.plans or not self.exists:
            return own
        running = self._find_running(self._base)
        is_moving = any(not each.is_at_rest if own.paused else each.status.moving for each in running.values())
        own = replace(own, moving=bool(own.moving) or is_moving)
        if not running:
            return own
        process = self._process if self._process in running else next(iter(running))
        settings = with_entries(RebalancerState(), self._local, process).settings
        current = ("paused", "holders", "halted", "failures", "turns_end", "moving", "storage_error")
        fields = {name: getattr(own, name) for name in current}
        shown = running[process].status
        return replace(shown, mode=settings.mode or shown.mode, settings=show_settings(settings), **fields)


def _read_base(file: Path | None) -> dict[str, str]:
    if file is None or not may_exist(file):
        return {}
    try:
        return msgspec.json.decode(file.read_bytes(), type=dict[str, str])
    except msgspec.DecodeError as error:
        raise api.StateError(f"{file}: {error}; without the file, the state in the cluster applies") from error
