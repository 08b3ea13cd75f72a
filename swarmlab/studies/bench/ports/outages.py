"""The requests of a measurement: their latencies, and which failures an outage explains."""

import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any

from swarmlab import api
from swarmlab.studies.bench.latency import latencies

#: A node that has returned answers after this time at the latest.
RETURN_SECONDS = 3.0
#: A node that answers later does not count as one that answers.
PROMPT_SECONDS = 1.0


class SentRequest(api.Value, frozen=True, array_like=True):
    """A request that has ended. All times are those of the monotonic clock."""

    #: When it was due, and when it was answered or had failed.
    since: float
    until: float
    #: HOST:PORT.
    address: str
    #: Why it failed; empty if it was answered.
    failure: str


class Outage(api.Value, frozen=True):
    """Something was killed or cut off: connections that were open on it are lost."""

    #: The loss happened between these two times.
    since: float
    until: float
    #: Addresses that were down from then on: those of whole machines.
    addresses: frozenset[str] = frozenset()


def record_outage(happen: Callable[[], object], addresses: Collection[str] = ()) -> Outage:
    """Return the outage that a function causes."""
    since = time.monotonic()
    happen()
    return Outage(since, time.monotonic(), frozenset(addresses))


def count_requests(requests: Collection[SentRequest]) -> dict[str, float]:
    """Return the numbers of requests and failures, and the latencies of the answers."""
    seconds = [request.until - request.since for request in requests if not request.failure]
    return {"requests": len(requests), "failures": len(requests) - len(seconds), **latencies(seconds)}


def summarize_requests(
    requests: Iterable[SentRequest], outages: Sequence[Outage], start: float, known: float
) -> dict[str, Any]:
    """Return the numbers of requests and failures, and the latencies at addresses that were up all the time.

    Args:
        requests: All requests of the measurement.
        outages: What was lost during the event, the earliest first.
        start: Begin of the event.
        known: When the managers knew that all nodes are back and all tasks run.

    Returns:
        failures: those that no outage explains, by `reasons`. failures_open: were open on what was lost. failures_down:
        went to an address that was down. seconds_until_all_answer: time from the event, or from each of its outages,
        until all requests to the other addresses are answered within `PROMPT_SECONDS`. seconds_until_return: time from
        `known` until the addresses that were down answer.
    """
    counts, reasons, seconds = Counter[str](), Counter[str](), list[float]()
    down = {address: outage.since for outage in outages for address in outage.addresses}
    losses = [outage.since for outage in outages] or [start]
    recovery = absence = 0.0
    for request in requests:
        counts["requests"] += 1
        is_up = request.address not in down
        if is_up and (request.failure or request.until - request.since > PROMPT_SECONDS):
            loss = max((loss for loss in losses if loss <= request.until), default=start)
            recovery = max(recovery, request.since - loss)
        if not request.failure:
            if is_up:
                seconds.append(request.until - request.since)
            continue
        if not is_up:
            absence = max(absence, request.since - known)
        if not is_up and down[request.address] < request.until and request.since < known + RETURN_SECONDS:
            counts["failures_down"] += 1
        elif any(request.since <= outage.until and outage.since <= request.until for outage in outages):
            counts["failures_open"] += 1
        else:
            counts["failures"] += 1
            reasons[f"{request.address}: {request.failure}"] += 1
    return {
        **{kind: counts[kind] for kind in ("requests", "failures", "failures_open", "failures_down")},
        "reasons": dict(reasons),
        "seconds_until_all_answer": round(recovery, 2),
        "seconds_until_return": round(absence, 2),
        **latencies(seconds),
        "latency_max_ms": round(1000 * max(seconds, default=0.0), 2),
    }
