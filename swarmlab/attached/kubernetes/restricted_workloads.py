"""The record of the workloads for which a plugin refuses nodes. The watchdog reads it, and keeps their new pods gated.

Each line is `NAMESPACE/KIND/NAME "PLUGIN"`, the oldest first.
"""

import asyncio
import json
import re
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import Any

from swarmlab import api
from swarmlab.attached.kubernetes.messages import WorkloadChecked
from swarmlab.serving.shared_state import StateObject

#: Key of the record in the ConfigMap.
KEY = "restricted"
#: Half of what a ConfigMap can store.
MAX_BYTES = 500_000
#: Seconds until a failed write is repeated, or the workloads of a disabled plugin are removed.
SYNC_SECONDS = 5.0
_LINE = re.compile(r'^(\S+) (".*")$', re.MULTILINE)
_SHORT_LIVED = re.compile(r"/(Job|Pod)/")


class RestrictedWorkloads:
    """Keeps the record up to date. The last check of a workload decides.

    Args:
        stored: The record in the cluster.
        list_plugins: Returns the names of the enabled plugins.
        record: Logs an event.
    """

    def __init__(
        self,
        stored: StateObject,
        list_plugins: Callable[[], Collection[str]],
        record: Callable[[str, Mapping[str, Any]], None],
    ) -> None:
        self._stored, self._list_plugins, self._record = stored, list_plugins, record
        #: {workload: plugin in JSON}, as last read or written; and the checks that are not stored yet.
        self._known: dict[str, str] = {}
        self._checks: dict[str, str] = {}
        self._is_due = asyncio.Event()
        #: Why a restricted workload is not in the record.
        self.error = ""

    def on_check(self, check: WorkloadChecked) -> None:
        """Take the result of a check. A new restriction is stored at once."""
        self._checks[check.workload] = json.dumps(check.plugin)
        if check.plugin and check.workload not in self._known and not self.error:
            self._is_due.set()

    async def follow(self, is_acting: Callable[[], bool]) -> None:
        """Store the changes until cancelled. Only the instance that acts writes the record."""
        while True:
            self._is_due.clear()
            if is_acting():
                await self.sync()
            else:
                self._checks.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._is_due.wait(), SYNC_SECONDS)

    async def sync(self) -> None:
        """Store the checks, and remove the workloads of plugins that are no longer enabled."""
        checks, self._checks = self._checks, {}
        try:
            while not await self._try_write(checks):
                pass  # Another key of the ConfigMap has changed.
        except (api.Forbidden, api.ExecutorError) as error:
            self._checks = _drop_oldest({**checks, **self._checks})
            if self._of_enabled_plugins(checks) and not self.error:
                self.error = f"a restricted workload is not stored, so the watchdog would open its gates: {error}"
                self._record("write-failed", {"write": KEY, "error": self.error})
        else:
            self.error = ""

    async def _try_write(self, checks: Mapping[str, str]) -> bool:
        old = dict(_LINE.findall(await self._stored.read()))
        new = _drop_oldest(self._of_enabled_plugins({**old, **checks}))
        if new != old and not await self._stored.write("".join(map(_to_line, new.items()))):
            return False
        self._known = new
        return True

    def _of_enabled_plugins(self, workloads: Mapping[str, str]) -> dict[str, str]:
        enabled = {json.dumps(name) for name in self._list_plugins()}
        return {workload: plugin for workload, plugin in workloads.items() if plugin in enabled}


def _to_line(entry: tuple[str, str]) -> str:
    return " ".join(entry) + "\n"


def _drop_oldest(workloads: Mapping[str, str]) -> dict[str, str]:
    """Return the workloads that fit into `MAX_BYTES`. Jobs and single pods are dropped first."""
    kept = dict(workloads)
    size = sum(map(len, map(_to_line, kept.items())))
    for workload in sorted(kept, key=lambda each: not _SHORT_LIVED.search(each)):
        if size <= MAX_BYTES:
            break
        size -= len(_to_line((workload, kept.pop(workload))))
    return kept
