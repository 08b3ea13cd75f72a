"""The process of shadow strategies: reads the frames of a manager, sends each record as JSON.

The strategies repeat the manager's scheduling rounds, and each runs a virtual cluster of its own.

`python -m swarmlab.serving.shadow_process STRATEGY...`
"""

import sys
import time

import msgspec

from swarmlab import api
from swarmlab.control_plane.recording.shadow_comparison import ShadowComparison
from swarmlab.framework.process.message_socket import MessageSocket, connect_owner
from swarmlab.framework.store import Snapshot
from swarmlab.serving.page.shadow_cluster import SAMPLE_RECORD, ShadowClusters, read_frames

#: Shortest time between two samples of the virtual clusters.
_SAMPLE_SECONDS = 0.5


def main() -> None:
    """Compare the shadow strategies with the manager until the input ends."""
    manager = MessageSocket(connect_owner(nice=10))  # The manager and its tasks have priority.
    strategies = sys.argv[1:]
    comparison, clusters = ShadowComparison(strategies, time.process_time), ShadowClusters(strategies)
    #: {strategy: the state of its cluster at the last sample, and the period}. Measures change without commits, too.
    sampled: dict[str, tuple[Snapshot | None, int]] = {}
    #: (strategy, plugin) whose measure has failed. Each sample would repeat the error.
    failed: set[tuple[str, str]] = set()
    due = 0.0
    try:
        for frame, now in read_frames(manager):
            if frame is not None:
                for record in comparison.process_frame(frame):
                    manager.put(_encode_record(record.name, record.fields))
                clusters.process(frame)
            elif clusters.shadows and time.monotonic() >= due:
                for strategy, shadow in zip(strategies, clusters.shadows, strict=True):
                    shadow.advance(now)
                    view, period = sampled.get(strategy, (None, 0))
                    if view is not shadow.cluster.view or period != now // api.USAGE_PERIOD:
                        sampled[strategy] = shadow.cluster.view, now // api.USAGE_PERIOD
                        manager.put(_encode_record(SAMPLE_RECORD, {"strategy": strategy, "sample": shadow.sample()}))
                        for fault in shadow.cluster.host.caller.pop_faults():
                            if (strategy, fault.plugin) not in failed:
                                failed.add((strategy, fault.plugin))
                                manager.put(
                                    _encode_record("shadow-failed", {"strategy": strategy, "error": str(fault)})
                                )
                due = time.monotonic() + _SAMPLE_SECONDS
    except api.SwarmlabError as error:
        manager.send(_encode_record("shadow-failed", {"strategy": "", "error": str(error)}))
        raise SystemExit(1) from error


def _encode_record(name: str, fields: object) -> bytes:
    return msgspec.json.encode((name, fields), order="deterministic")


if __name__ == "__main__":
    main()
