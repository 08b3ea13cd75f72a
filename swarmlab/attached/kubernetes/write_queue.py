"""The queue for writes to pods: it orders them, limits those under way, and delays repetitions."""

import heapq
from collections.abc import Callable, Iterator
from typing import Literal, NamedTuple

from swarmlab import api
from swarmlab.attached.kubernetes.messages import KubernetesAnswer, KubernetesRequest

#: Most requests of one component under way. They cannot be taken back, so there are few.
MAX_SENT = 16
#: The first pause after an error that may pass. It doubles up to the second.
BACKOFF, MAX_BACKOFF = api.Duration(api.SECOND // 4), api.Duration(4 * api.SECOND)
#: The pause after a refusal, and after a success, whose effect the watch is about to show.
LONG_BACKOFF = api.Duration(10 * api.SECOND)
#: Statuses that say nothing about a repeated request: the pod is gone or has changed, or the server has no time.
_PASSING = (401, 404, 408, 409, 429)

#: They decide a pod's node; say why it has none, in an annotation, a condition or an event; make or undo a move.
WriteKind = Literal[
    "bind", "hint", "open",
    "hold", "condition", "event",
    "release", "evict", "mark", "restore", "unmark",
]  # fmt: skip
_REASONS = ("hold", "condition", "event")


class PodWrite(NamedTuple):
    """A write that a pod needs. Its content follows from the pod's state at the time it is sent."""

    kind: WriteKind
    uid: str

    @property
    def tag(self) -> str:
        return f"{self.kind} {self.uid}"


class _LastRequest(NamedTuple):
    body: bytes | None = None
    #: The pause after its next error.
    backoff: api.Duration = BACKOFF
    again_at: api.Instant = api.Instant(0)
    error: str = ""


def is_refusal(answer: KubernetesAnswer) -> bool:
    """Return whether the request has had no effect, and would be refused again."""
    return 400 <= answer.status < 500 and answer.status not in _PASSING


class WriteQueue:
    """The writes of one component. Open gates come first, and reasons last.

    A request that equals the last one of its write waits for a back-off. So a component may add a write in each step,
    until the pod shows the effect.
    """

    def __init__(self) -> None:
        self._lines: tuple[dict[PodWrite, None], ...] = ({}, {}, {})
        #: {tag: write} of the requests under way.
        self.sent: dict[str, PodWrite] = {}
        self._last: dict[str, dict[WriteKind, _LastRequest]] = {}
        #: The same entries as a heap and as a set.
        self._retries: list[tuple[api.Instant, PodWrite]] = []
        self._delayed: set[tuple[api.Instant, PodWrite]] = set()

    @property
    def next_retry(self) -> api.Instant | None:
        """When `pop_requests` has to be called at the latest."""
        return self._retries[0][0] if self._retries else None

    def is_writing(self, uid: str) -> bool:
        """Return whether a request for the pod is under way."""
        return any(write.uid == uid for write in self.sent.values())

    def add(self, write: PodWrite) -> None:
        """Queue the write, unless it is queued."""
        self._lines[0 if write.kind == "open" else 2 if write.kind in _REASONS else 1][write] = None

    def retry(self, write: PodWrite) -> None:
        """Queue the write when its back-off ends."""
        if (entry := (self._last_of(write).again_at, write)) not in self._delayed:
            self._delayed.add(entry)
            heapq.heappush(self._retries, entry)

    def forget(self, uid: str) -> None:
        """Drop the last requests of a pod."""
        self._last.pop(uid, None)

    def pop_requests(
        self, now: api.Instant, to_request: Callable[[PodWrite], KubernetesRequest | None]
    ) -> Iterator[KubernetesRequest]:
        """Yield the requests to send now. `to_request` returns None for a write that is no longer needed."""
        while self._retries and self._retries[0][0] <= now:
            self._delayed.remove(entry := heapq.heappop(self._retries))
            self.add(entry[1])
        for line in self._lines:
            again = []
            while line and len(self.sent) < MAX_SENT:
                write = next(iter(line))
                del line[write]
                if write.tag in self.sent:
                    again.append(write)
                elif (request := to_request(write)) is not None:
                    yield from self._send(write, request, now)
            line.update(dict.fromkeys(again))

    def on_answer(self, answer: KubernetesAnswer, now: api.Instant) -> tuple[PodWrite, bool]:
        """Begin the back-off. Return the write, and whether it has failed with another error than before."""
        write = self.sent.pop(answer.tag)
        last, may_pass = self._last_of(write), answer.error and not is_refusal(answer)
        if write.uid in self._last:
            again_at = api.after(now, last.backoff if may_pass else LONG_BACKOFF)
            backoff = min(api.Duration(2 * last.backoff), MAX_BACKOFF) if may_pass else BACKOFF
            self._last[write.uid][write.kind] = _LastRequest(last.body, backoff, again_at, answer.error)
        return write, answer.error not in ("", last.error)

    def _last_of(self, write: PodWrite) -> _LastRequest:
        return self._last.get(write.uid, {}).get(write.kind) or _LastRequest()

    def _send(self, write: PodWrite, request: KubernetesRequest, now: api.Instant) -> Iterator[KubernetesRequest]:
        last = self._last_of(write)
        if request.body == last.body and now < last.again_at:
            self.retry(write)
            return
        self._last.setdefault(write.uid, {})[write.kind] = last._replace(body=request.body)
        self.sent[write.tag] = write
        yield request
