"""Recordings of clusters with overlays keep what decisions read, so replays and shadows refuse the same nodes."""

import random
from collections import Counter

import pytest
from msgspec.structs import replace
from support.overlay_reports import a_carrier, a_service_on, an_overlay

from swarmlab import api
from swarmlab.control_plane.forecast import DecisionState
from swarmlab.control_plane.recording.frame_writer import FrameWriter
from swarmlab.control_plane.recording.frames import RoundFrame, decode_frames
from swarmlab.control_plane.recording.redaction import Redactor
from swarmlab.control_plane.recording.replayer import FrameReplayer
from swarmlab.serving.page.shadow_cluster import ShadowClusters
from swarmlab.testing import SchedulerHarness

#: {name: options of the network, the nodes, those that get tasks}
CASES = {
    "blocked": ({}, [a_carrier(1, 2), a_carrier(2, 1)], {"w1"}),
    "no WireGuard": ({"encrypted": ""}, [a_carrier(1), a_carrier(2, encrypts=True)], {"w2"}),
    "small MTU": ({api.MTU_OPTION: "1200"}, [a_carrier(1, 2, passed=1300), a_carrier(2, 1, passed=1300)], {"w1", "w2"}),
}


@pytest.mark.parametrize("case", CASES)
def test_a_replay_and_a_shadow_use_the_nodes_of_the_live_scheduler(case: str) -> None:
    options, nodes, used = CASES[case]
    network = an_overlay(**options)
    harness = SchedulerHarness(nodes, network, a_service_on(network, 4), lead=False)
    state = DecisionState(harness.view, harness.now, {"scheduler": random.Random(1).getstate()})
    frames = list(decode_frames(FrameWriter(harness.host, "test", b"salt").encode_snapshot(state)))
    live = {task.id: task.node_id for task in harness.lead().view.tasks()}
    assert set(live.values()) == used

    replayer = FrameReplayer(lambda start: {"same": start.cast.host()})
    list(replayer.play([*frames, RoundFrame(at=harness.now)]))
    assert replayer.last_round("same").placed == live

    clusters = ShadowClusters(["spread"])
    for frame in frames:
        clusters.process(frame)
    [shadow] = clusters.shadows
    shadow.advance(api.after(harness.now, api.MINUTE))
    assert Counter(task.node_id for task in shadow.cluster.view.tasks()) == Counter(live.values())


def test_other_options_of_a_network_are_removed() -> None:
    bridge = "com.docker.network.bridge.name"
    network = an_overlay(**{"token": "hidden", "encrypted": "hidden", bridge: "hidden", "swarmlab.nodes": "swarmlab"})
    ipam = api.IPAMOptions(driver=api.Driver("default", {"token": "hidden"}))
    redacted = Redactor(None).redact_object(replace(network, ipam=ipam, spec=replace(network.spec, ipam=ipam)))
    assert api.driver_options(redacted) == {"swarmlab.nodes": "swarmlab", "encrypted": "", bridge: ""}
    assert "hidden" not in repr(redacted)
