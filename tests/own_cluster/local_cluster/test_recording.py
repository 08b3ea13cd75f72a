"""Recording of a live cluster with real tasks: replays with the same and with other strategies, and shadows."""

# Some cases use OR-Tools.

import asyncio
import gzip
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace
from own_cluster.local_cluster.test_embedded_cluster import deploy, node_is, runs, spec, until
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    Availability,
    NodeState,
    ReplicatedService,
    Rollback,
    Service,
    ServiceId,
    ServiceSpec,
    StateError,
    UnknownPlugin,
    UpdateConfig,
    UpdateState,
    seconds,
)
from swarmlab.cli.main import main
from swarmlab.control_plane.manager.controlapi import update_node, update_service
from swarmlab.control_plane.recording.frames import (
    AnyFrame,
    CommitFrame,
    Gap,
    RecordingEnd,
    SnapshotStart,
    decode_frames,
    encode_frame,
)
from swarmlab.control_plane.recording.replayer import FrameReplayer
from swarmlab.edges.recording_file import RecordingFile, frames_of
from swarmlab.laboratory.experiment.counterfactual import compute_counterfactual
from swarmlab.laboratory.experiment.replay import replay
from swarmlab.laboratory.traces import ENDLESS
from swarmlab.laboratory.traces.sources import open_trace
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.serving.decision_feed import BATCH_SECONDS, DecisionFeed

PASSWORD = "hunter2"


async def change(cluster: EmbeddedCluster, service: ServiceId, how: Callable[[ServiceSpec], ServiceSpec]) -> None:
    """Update a service's spec."""
    await cluster.mutate(
        lambda view, _, now: update_service(
            view,
            service,
            view.service(service).meta.version.index,  # type: ignore[union-attr]
            how(view.service(service).spec),  # type: ignore[union-attr]
            Rollback.NONE,
            now,
        )
    )


@asynccontextmanager
async def recorded(cluster: EmbeddedCluster, path: Path) -> AsyncIterator[None]:
    """Record all decisions in the context."""
    with RecordingFile(path) as file:

        async def write() -> None:
            async for data in cluster.lab.record(False):
                file.write(data)
                file.flush()

        writing = asyncio.create_task(write())
        yield
        # A feed collects events for a moment before it writes.
        await asyncio.sleep(2 * BATCH_SECONDS)
        writing.cancel()
        await asyncio.gather(writing, return_exceptions=True)
        file.write(encode_frame(RecordingEnd(at=cluster.clock())))


def is_updated(service: Service | None) -> bool:
    assert service is not None
    return service.update_status is not None and service.update_status.state is UpdateState.COMPLETED


@pytest.fixture(scope="module")
def recording(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A recording with real processes: deploy, scale, a lost node that returns, moves, an update, a drain."""
    path = tmp_path_factory.mktemp("recording") / "story.rec"

    async def story() -> None:
        # The rebalancer may wait for ten times `settle` before it plans moves to the node that returned.
        config = EmbeddedConfig(
            strategy="rebalance",
            workers=4,
            executor="process",
            state_dir=path.with_name("state"),
            settle=seconds(0.1),
        )
        async with EmbeddedCluster(config) as cluster:
            early = await deploy(cluster, replace(spec(3, "early"), update=UpdateConfig(monitor=seconds(0.5))))
            await until(cluster, runs(3))
            async with recorded(cluster, path):
                wanted = spec(4)
                assert wanted.task.container is not None
                container = replace(wanted.task.container, env=(f"PASSWORD={PASSWORD}",))
                web = await deploy(cluster, replace(wanted, task=replace(wanted.task, container=container)))
                await until(cluster, runs(7))
                await cluster.stop_worker("w4")
                await until(cluster, node_is("w4", NodeState.DOWN))
                await until(cluster, runs(7, "w1", "w2", "w3"))
                await cluster.start_worker("w4")
                await until(cluster, lambda found: any(event.name == "rebalance-done" for event in found.lab.events()))
                # A model of the cluster may move its tasks a little later.
                await asyncio.sleep(1)
                await change(cluster, web.id, lambda old: replace(old, replicated=ReplicatedService(6)))
                await until(cluster, runs(9))
                await change(cluster, early.id, lambda old: replace(old, task=replace(old.task, force_update=1)))
                node = cluster.view.nodes_by_hostname("w1")[0]
                drained = replace(node.spec, availability=Availability.DRAIN)
                await cluster.mutate(lambda view, _, __: update_node(view, node.id, node.meta.version.index, drained))
                await until(cluster, runs(9, "w2", "w3", "w4"))
                # What is committed later is in the state directory alone.
                await until(cluster, lambda found: is_updated(found.view.service(early.id)))

    asyncio.run(story())
    return path


def test_the_same_strategy_decides_the_same(recording: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Every placement and every planned move. The command reports the same."""
    found = replay(frames_of(recording))
    assert found.differences == ()
    assert found.placements == found.same >= 12
    assert found.moves == found.same_moves >= 1
    assert (found.strategy, found.missed, found.whole, found.faults) == ("rebalance", 0, True, ())
    assert main(["replay", str(recording)]) == 0
    assert f"{found.same} of {found.same} placements" in capsys.readouterr().out


def test_a_replay_with_another_strategy_reports_differences(
    recording: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The recording names another strategy than the one that decided: exit code 1, and the differences."""
    forged = tmp_path / "forged.rec"
    with RecordingFile(forged) as file:
        for frame in frames_of(recording):
            if isinstance(frame, SnapshotStart):
                frame = replace(frame, cast=replace(frame.cast, strategy="binpack"), release="0.1.0")
            file.write(encode_frame(frame))
    assert main(["replay", str(forged)]) == 1
    shown = capsys.readouterr()
    assert "RECORDED" in shown.out
    assert "swarmlab 0.1.0 made the recording" in shown.err


def test_no_secret_is_in_it(recording: Path) -> None:
    """Neither a password in the environment nor the command of a task."""
    text = gzip.decompress(recording.read_bytes())
    assert b"PASSWORD=" in text
    assert PASSWORD.encode() not in text
    assert b"sleep 1000" not in text
    assert b"SWMTKN" not in text
    assert b"PRIVATE KEY" not in text


def test_the_intact_beginning_of_a_file_is_readable(recording: Path, tmp_path: Path) -> None:
    """A truncated file is a shorter recording. For a damaged one, the error names the position."""
    data, cut = recording.read_bytes(), tmp_path / "cut.rec"
    whole = list(frames_of(recording))
    for share in (0.6, 0.9):
        cut.write_bytes(data[: int(share * len(data))])
        frames = list(frames_of(cut))
        assert frames == whole[: len(frames)]
        found = replay(iter(frames))
        assert found.differences == ()
        assert not found.whole
    cut.write_bytes(data[:-3000] + b"?" * 100 + data[-2900:])
    with pytest.raises(StateError, match=r"cut\.rec is damaged after \d+ frames"):
        list(frames_of(cut))
    cut.write_bytes(b"SERVICE NODE\n")
    with pytest.raises(StateError, match=r"cut\.rec is not a recording"):
        list(frames_of(cut))


def test_another_strategy_gets_the_same_events(recording: Path) -> None:
    """With binpack all tasks end on one node; with the recorded strategy, the result is the same as live."""
    found = compute_counterfactual(lambda: frames_of(recording), "binpack", {})
    assert found.notes == ()
    assert {name: sum(nodes.values()) for name, nodes in found.model.tasks.items()} == {"early": 3, "web": 6}
    assert found.model.moves >= 1
    assert found.other.moves == 0
    assert found.other.nodes_used < found.recorded.nodes_used


def test_it_is_a_workload(recording: Path) -> None:
    """Tasks arrive when services are created or scaled. w4 was lost and returned, w1 was drained."""
    found = open_trace(str(recording))
    assert [(kind.name, int((found.kind == number).sum())) for number, kind in enumerate(found.kinds)] == [
        ("early", 3),
        ("web", 6),
    ]
    assert set(found.lifetime.tolist()) == {ENDLESS}
    names = [machine.name for machine in found.machines]
    assert sorted(names) == ["w1", "w2", "w3", "w4"]
    events = [(names[event.machine], event.event) for event in found.events]
    assert events == [("w4", "stop"), ("w4", "start"), ("w1", "stop")]


def test_a_state_directory_is_a_recording_too(
    recording: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """It has no decisions to compare with, but other strategies can replay it."""
    path = tmp_path / "kept.rec"
    state = recording.with_name("state")
    assert main(["record", "--state-dir", str(state), "--strategy", "rebalance", "-f", str(path)]) == 0
    assert main(["replay", str(path)]) == 7
    assert "has no times of decisions" in capsys.readouterr().err
    found = compute_counterfactual(lambda: frames_of(path), "binpack", {})
    live = compute_counterfactual(lambda: frames_of(recording), "binpack", {})
    assert found.recorded.tasks == live.recorded.tasks
    assert found.other.nodes_used < found.recorded.nodes_used
    assert main(["record", "--state-dir", str(state), "-f", str(path)]) == 5


async def test_a_slow_reader_gets_the_number_of_missed_commits() -> None:
    """Then it gets a snapshot of the present state. The manager never waits for it."""
    async with EmbeddedCluster(EmbeddedConfig(workers=2, executor="sim")) as cluster:
        feed, frames = DecisionFeed(cluster.leader.manager, cluster.host, waiting=20).read(), list[AnyFrame]()
        frames += decode_frames((await anext(feed),))
        service = await deploy(cluster, spec(30))
        await until(cluster, runs(30))
        async with asyncio.timeout(PATIENCE_SECONDS):
            while sum(isinstance(frame, SnapshotStart) for frame in frames) < 2:
                frames += decode_frames((await anext(feed),))
            assert any(isinstance(frame, Gap) and frame.commits > 2 for frame in frames)
            await change(cluster, service.id, lambda old: replace(old, replicated=ReplicatedService(31)))
            while not isinstance(frames[-1], CommitFrame):
                frames += decode_frames((await anext(feed),))
        retrace = FrameReplayer(lambda _: {})
        assert list(retrace.play(frames)) == []
        assert retrace.view is not None
        found = retrace.view.service(service.id)
        assert found is not None
        assert found.spec.replicated == ReplicatedService(31)
        assert len(retrace.view.tasks()) >= 30


async def test_strategies_in_the_shadow_are_compared() -> None:
    """They can be set at any time. Invalid ones are rejected, and the present ones stay."""
    async with EmbeddedCluster(EmbeddedConfig(workers=3, executor="sim", shadow=("binpack",))) as cluster:
        with pytest.raises(UnknownPlugin):
            cluster.lab.set_shadows(["bimpack"])
        await deploy(cluster, spec(6))
        await until(cluster, runs(6))
        async with asyncio.timeout(PATIENCE_SECONDS):
            async for event in cluster.lab.follow_events():
                if event.component == "shadow":
                    break
        (found,) = cluster.lab.shadows()
        assert (found.strategy, found.tasks, found.same, found.error) == ("binpack", 6, 2, "")
        async with asyncio.timeout(PATIENCE_SECONDS):
            while not (found := cluster.lab.shadows()[0]).imbalance.get("tasks"):  # noqa: ASYNC110 - samples are no events
                await asyncio.sleep(0.05)
        assert found.imbalance["tasks"] > found.live_imbalance["tasks"] == 0
        cluster.lab.set_shadows([])
        assert cluster.lab.shadows() == ()
