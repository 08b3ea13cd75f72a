"""Leader election with a Lease, so that only one instance acts on a cluster.

No two clocks are compared. The holder counts from the instant before it sent its last renewal. A contender counts from
the instant after it first saw that renewal, and counts longer. A write carries the version that was read, so only one
of two contenders succeeds.
"""

import asyncio
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import msgspec

from swarmlab.edges.kubernetes.client import KubernetesClient
from swarmlab.edges.kubernetes.errors import KubernetesError

#: Annotation of the Lease with the holder's note.
NOTE = "swarmlab.io/note"


@dataclass(frozen=True)
class LeaseTimes:
    """Times in seconds. A successor takes over at most `duration + 2 * retry` after the holder has died."""

    #: A contender takes the Lease when it has not changed for this time.
    duration: int = 12
    #: The holder stops acting this long after its last renewal. The rest of `duration` is for writes under way.
    validity: float = 9.0
    #: Pause between two attempts of the holder, and of a contender.
    renewal: float = 2.0
    retry: float = 1.0
    #: Limits for one attempt, and for giving the Lease up.
    attempt: float = 5.0
    release: float = 2.0


class _LeaseSpec(msgspec.Struct, rename="camel", omit_defaults=True, frozen=True):
    holder_identity: str = ""
    lease_duration_seconds: int = 0
    acquire_time: str | None = None
    renew_time: str | None = None
    lease_transitions: int = 0


class _LeaseObject(msgspec.Struct):
    metadata: dict[str, Any]
    spec: _LeaseSpec = _LeaseSpec()


def _read_clock() -> float:
    """Return monotonic seconds. On Linux, only CLOCK_BOOTTIME goes on while the machine is suspended."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


class LeaderLease:
    """One contender for a Lease. No two running contenders may have the same `identity`.

    A holder can leave a note for its successor. `note` returns it for each write; None leaves it as it is.
    """

    def __init__(
        self,
        client: KubernetesClient,
        namespace: str,
        name: str = "swarmlab",
        identity: str = "",
        times: LeaseTimes = LeaseTimes(),
        note: Callable[[], str | None] = lambda: None,
    ) -> None:
        assert identity, "a contender needs an identity"
        self._client = client
        self._leases = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"
        self._path = f"{self._leases}/{name}"
        self._name = name
        self._identity = identity
        self._times = times
        self._note = note
        #: The note in the Lease when this contender took it.
        self.inherited_note = ""
        self._held_until = -math.inf
        #: How often `is_held` has become true.
        self._terms = 0
        #: The last spec that was read (None: there was no Lease), and the instant from which it may be replaced.
        self._seen: _LeaseSpec | None = None
        self._free_at = -math.inf
        #: Identity in the Lease at the last attempt; empty if it is free or was not read yet.
        self.holder = ""
        #: Failure of the last attempt. It is no failure that another contender holds the Lease.
        self.error: KubernetesError | None = None

    @property
    def is_held(self) -> bool:
        """Whether this contender may act now."""
        return _read_clock() < self._held_until

    async def try_acquire(self) -> bool:
        """Take or renew the Lease, in one attempt. Return `is_held`; a failure is in `error`."""
        began = _read_clock()
        # An attempt ends when the Lease does, so that `hold` reports the loss on time.
        seconds = min(self._times.attempt, self._held_until - began) if self.is_held else self._times.attempt
        try:
            async with asyncio.timeout(seconds):
                await self._write_claim(began)
            self.error = None
        except KubernetesError as error:
            self.error = None if error.status == 409 else error  # 409: another contender was faster
        except TimeoutError:
            self.error = KubernetesError(
                f"cannot renew the Lease {self._name}: the API server {self._client.server} has not answered in time; "
                "check its load and the network",
                temporary=True,
            )
        return self.is_held

    async def acquire_unless_renewed(self) -> bool:
        """Take the Lease, also by waiting for that of a dead holder to run out. Return `is_held`."""
        await self.try_acquire()
        first = self._seen
        while not self.is_held and self.error is None and self._seen == first:
            await asyncio.sleep(self._times.retry)
            await self.try_acquire()
        return self.is_held

    async def read_holder(self) -> str:
        """Return the identity in the Lease, without a write; '' if it is free or has run out. Raise `KubernetesError`.

        Later calls see whether it was renewed. The first has only the time in the Lease, which is that of another
        clock: if it seems old, the Lease is read again after two renewals.
        """
        is_first, lease = self._seen is None, await self._read()
        self._observe(lease.spec if lease else None)
        if is_first and lease is not None and self.holder and self._seems_old(lease.spec):
            await asyncio.sleep(2 * self._times.renewal)
            if (later := await self._read()) is None or later.spec == lease.spec:
                return ""
        return self.holder if self.is_held or _read_clock() < self._free_at else ""

    async def read_note(self) -> str:
        """Return the note of the present or last holder, without a write. Raise `KubernetesError`."""
        lease = await self._read()
        return str(lease.metadata.get("annotations", {}).get(NOTE, "")) if lease else ""

    def _seems_old(self, spec: _LeaseSpec) -> bool:
        age = datetime.now(UTC) - datetime.fromisoformat(spec.renew_time) if spec.renew_time else None
        return age is None or age.total_seconds() > self._times.duration

    async def hold(self, on_change: Callable[[], None], is_wanted: Callable[[], bool] = lambda: True) -> None:
        """Take and renew the Lease for ever, and give it up when cancelled.

        `on_change` is called when `is_held`, `holder` or `error` has changed. That includes a Lease that ran out while
        the loop was blocked, and was then renewed. Unless it `is_wanted`, the Lease runs out.
        """
        reported = (False, self._terms, "", str(None))

        def report() -> None:
            nonlocal reported
            if (state := (self.is_held, self._terms, self.holder, str(self.error))) != reported:
                reported = state
                on_change()

        try:
            while True:
                if is_wanted():
                    await self.try_acquire()
                report()
                pause = self._times.renewal if self.is_held and self.error is None else self._times.retry
                await asyncio.sleep(min(pause, self._held_until - _read_clock()) if self.is_held else pause)
                report()
        finally:
            await self.release()

    async def release(self) -> None:
        """Give the Lease up, so that a successor need not wait. After a failure, which is in `error`, it runs out."""
        self._held_until = -math.inf
        if self._seen is not None and self.holder not in ("", self._identity):
            return
        try:
            async with asyncio.timeout(self._times.release):
                while not await self._write_release():
                    pass
        except KubernetesError as error:
            self.error = error
        except TimeoutError:
            self.error = KubernetesError(f"cannot give up the Lease {self._name} in time; it runs out by itself")

    async def _write_release(self) -> bool:
        """Return False after a conflict: a cancelled renewal may arrive between the read and the write."""
        lease = await self._read()
        if lease is not None and lease.spec.holder_identity == self._identity:
            lease = _LeaseObject(
                self._with_note(lease.metadata), msgspec.structs.replace(lease.spec, holder_identity="")
            )
            try:
                await self._client.request("PUT", self._path, msgspec.json.encode(lease), is_urgent=True)
            except KubernetesError as error:
                if error.status != 409:
                    raise
                return False
            self.holder = ""
        return True

    def _with_note(self, metadata: dict[str, Any]) -> dict[str, Any]:
        if (note := self._note()) is None:
            return metadata
        others = {key: value for key, value in metadata.get("annotations", {}).items() if key != NOTE}
        return {**metadata, "annotations": others | ({NOTE: note} if note else {})}

    async def _read(self) -> _LeaseObject | None:
        try:
            return msgspec.json.decode(await self._client.request("GET", self._path, is_urgent=True), type=_LeaseObject)
        except KubernetesError as error:
            if error.status != 404:
                raise
            return None
        except msgspec.DecodeError as error:
            raise KubernetesError(
                f"the answer of {self._client.server} is not a Lease ({error}); check `server` in the kubeconfig"
            ) from None

    def _observe(self, spec: _LeaseSpec | None) -> None:
        """Start the wait again if the Lease has changed. The holder of a deleted Lease may still act, too."""
        if spec != self._seen:
            last = spec or self._seen or _LeaseSpec()
            is_taken = last.holder_identity not in ("", self._identity)
            duration = last.lease_duration_seconds or self._times.duration
            self._seen, self._free_at = spec, _read_clock() + duration if is_taken else -math.inf
        self.holder = spec.holder_identity if spec else ""
        if spec is not None and self.holder != self._identity:
            self._held_until = -math.inf

    async def _write_claim(self, began: float) -> None:
        lease = await self._read()
        self._observe(lease.spec if lease else None)
        if _read_clock() < self._free_at:
            return
        old = lease.spec if lease else _LeaseSpec()
        is_renewal = old.holder_identity == self._identity
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")  # for people; contenders only see that it changes
        spec = _LeaseSpec(
            holder_identity=self._identity,
            lease_duration_seconds=self._times.duration,
            acquire_time=old.acquire_time if is_renewal else now,
            renew_time=now,
            lease_transitions=old.lease_transitions + (not is_renewal and old.renew_time is not None),
        )
        metadata: dict[str, Any] = lease.metadata if lease else {"name": self._name}
        if is_renewal:
            metadata = self._with_note(metadata)
        else:
            self.inherited_note = metadata.get("annotations", {}).get(NOTE, "")
        body = msgspec.json.encode(_LeaseObject(metadata, spec))
        method, path = ("PUT", self._path) if lease else ("POST", self._leases)
        await self._client.request(method, path, body, is_urgent=True)
        self._observe(spec)
        self._terms += not self.is_held
        self._held_until = began + self._times.validity
