"""Sends the mover's requests: one at a time for each pod, and again after a back-off if the pod has not changed."""

from collections.abc import Callable, Iterator
from enum import Enum
from typing import NamedTuple

from swarmlab import api
from swarmlab.attached_kubernetes.messages import KubernetesAnswer, KubernetesRequest
from swarmlab.attached_kubernetes.pod_index import PodFacts
from swarmlab.kubernetes.objects import Pod

#: The first pause before a request is repeated. It doubles up to the second.
BACKOFF, MAX_BACKOFF = api.Duration(api.SECOND // 4), api.Duration(8 * api.SECOND)
#: Statuses that say nothing about a repeated request: the pod is gone or has changed, or the server has no time.
_PASSING = (401, 404, 408, 409, 429)


class PodWrite(Enum):
    """The requests of a move. Their values are for the log."""

    RELEASE = "release"
    HINT = "hint"
    OPEN = "open the gate"
    EVICT = "evict"
    MARK = "mark as surplus"
    RESTORE = "restore"
    UNMARK = "remove the mark"


class _SentWrite(NamedTuple):
    """The last request of one kind for a pod."""

    #: The version of the pod that it was based on.
    version: str
    backoff: api.Duration
    #: When it may be repeated; None while it is under way.
    again_at: api.Instant | None = None
    error: str = ""


def is_refusal(answer: KubernetesAnswer) -> bool:
    """Return whether the request has had no effect, and would be refused again."""
    return 400 <= answer.status < 500 and answer.status not in _PASSING


class PodWriter:
    """The last requests of each pod. The mover calls `write` in each step, until the pod shows the effect."""

    def __init__(self) -> None:
        self._sent: dict[str, dict[PodWrite, _SentWrite]] = {}
        self._under_way: dict[str, PodWrite] = {}
        self._retry_times: list[api.Instant] = []

    @property
    def is_idle(self) -> bool:
        """Whether no request is under way."""
        return not self._under_way

    def is_writing(self, uid: str) -> bool:
        """Return whether a request for the pod is under way."""
        return uid in self._under_way

    def write(
        self, write: PodWrite, pod: PodFacts, to_request: Callable[[str, Pod], KubernetesRequest], now: api.Instant
    ) -> Iterator[KubernetesRequest]:
        """Yield the request, unless one is under way, or the same one was sent a short time ago. Its tag is the uid."""
        if pod.uid in self._under_way:
            return
        sent = self._sent.setdefault(pod.uid, {})
        last = sent.get(write)
        if last is None:
            sent[write] = _SentWrite(pod.version, BACKOFF)
        elif (last.version == pod.version or not last.error) and last.again_at is not None and now < last.again_at:
            self._retry_times.append(last.again_at)
            return
        else:
            sent[write] = _SentWrite(pod.version, min(api.Duration(2 * last.backoff), MAX_BACKOFF), error=last.error)
        self._under_way[pod.uid] = write
        yield to_request(pod.uid, pod.to_pod())

    def on_answer(self, answer: KubernetesAnswer, now: api.Instant) -> tuple[PodWrite, bool]:
        """Return the request, and whether the answer is an error that the log does not have yet."""
        write, sent = self._under_way.pop(answer.tag), self._sent.get(answer.tag)
        if sent is None:
            return write, False
        last = sent[write]
        # After a success, the watch is about to show the effect.
        again_at = api.after(now, last.backoff if answer.error else MAX_BACKOFF)
        sent[write] = last._replace(again_at=again_at, error=answer.error)
        return write, answer.error not in ("", last.error) and answer.status not in (404, 409, 429)

    def forget(self, uid: str) -> None:
        """Drop what is stored of a pod that is gone."""
        self._sent.pop(uid, None)

    def pop_retry_times(self) -> list[api.Instant]:
        """Return when the requests that `write` has held back may be sent, and clear these times."""
        times, self._retry_times = self._retry_times, []
        return times
