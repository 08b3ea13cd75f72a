"""Metrics of a local cluster, after a node was lost and has returned."""

import asyncio
import json
import shutil
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from support.waiting import PATIENCE_SECONDS

from swarmlab.api import (
    Annotations,
    ContainerSpec,
    ReplicatedService,
    ServiceSpec,
    StateError,
    SwarmlabError,
    TaskSpec,
    seconds,
)
from swarmlab.control_plane.manager.controlapi import create_service
from swarmlab.edges.disk import SqliteRaftStorage
from swarmlab.edges.grpc.client import Client
from swarmlab.own_cluster.daemon import swarm_member
from swarmlab.own_cluster.local_cluster import EmbeddedCluster, EmbeddedConfig
from swarmlab.serving.config import MetricsConfig

#: Prometheus configuration of the documentation.
CONFIGURATION = {
    "global": {"scrape_interval": "1s"},
    "scrape_configs": [{"job_name": "swarmlab", "http_sd_configs": [{"url": "URL/sd", "refresh_interval": "1s"}]}],
}
SERVICES = {"web": 7, "api": 2}


def a_service(name: str, replicas: int) -> ServiceSpec:
    return ServiceSpec(
        annotations=Annotations(name=name),
        task=TaskSpec(container=ContainerSpec(image="any", stop_grace_period=seconds(1))),
        replicated=ReplicatedService(replicas=replicas),
    )


async def scraped(session: aiohttp.ClientSession) -> dict[str, dict[str, float]]:
    """Return {instance: {sample: value}} of all targets, by service discovery."""
    found = {}
    for target in await (await session.get("/sd")).json():
        text = await (await session.get(target["labels"]["__metrics_path__"])).text()
        samples = (line.rpartition(" ") for line in text.splitlines() if not line.startswith("#"))
        found[target["labels"]["instance"]] = {name: float(value) for name, _, value in samples}
    return found


async def until(session: aiohttp.ClientSession, wanted: Mapping[str, float]) -> dict[str, dict[str, float]]:
    """Scrape until the sum over all instances is as expected. Return the samples."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            found = await scraped(session)
            if {name: sum(each.get(name, 0) for each in found.values()) for name in wanted} == wanted:
                return found
            await asyncio.sleep(0.2)


@pytest.mark.long
async def test_series_of_a_fleet(tmp_path: Path) -> None:
    """A node is lost and returns, and a task moves back. A real Prometheus finds all series, and there are few."""
    config = EmbeddedConfig(
        managers=3, workers=4, strategy="rebalance", executor="sim", heartbeat=seconds(1), metrics=MetricsConfig()
    )
    async with EmbeddedCluster(config) as fleet:
        assert fleet.metrics is not None
        async with aiohttp.ClientSession(fleet.metrics.url) as session:
            for name, replicas in SERVICES.items():
                spec = a_service(name, replicas)
                await fleet.mutate(lambda view, ids, now, spec=spec: create_service(view, spec, ids, now))  # type: ignore[misc]
            running = {
                f'swarmlab_service_replicas_running{{service="{name}"}}': n for name, n in (("web", 7), ("api", 2))
            }
            await until(session, {**running, "swarmlab_dispatcher_sessions": 7})
            await fleet.stop_worker("w4")
            found = await until(session, {**running, 'swarmlab_nodes{state="down"}': 1})
            assert "w4" not in found
            await fleet.start_worker("w4")
            moved = 'swarmlab_rebalance_moves_total{outcome="moved",trigger="return"}'
            found = await until(session, {**running, moved: 1, 'swarmlab_service_skew_tasks{service="web"}': 0})
            assert list(found) == ["process", "m1", "m2", "m3", "w1", "w2", "w3", "w4"]
            of_arm = sum('arm="rebalance"' in name for each in found.values() for name in each)
            assert 0 < of_arm <= 15 + 3 * 7 + 4 * 2
            count = sum(map(len, found.values())) - of_arm
            assert count <= 52 + 20 * 7 + 10 * 2, "\n".join(f"{name} {len(each)}" for name, each in found.items())
            assert sum(each.get("swarmlab_raft_leader", 0) for each in found.values()) == 1
            assert (await session.get("/readyz")).status == 200
        if shutil.which("prometheus") is None:
            pytest.skip("no prometheus here: that a real one finds all nodes was not tried")
        async with prometheus(fleet.metrics.url, tmp_path) as ask:
            async with asyncio.timeout(PATIENCE_SECONDS):
                while len(up := await ask("up == 1")) < 8:  # noqa: ASYNC110 - it is asked over the wire
                    await asyncio.sleep(0.2)
            assert {each["metric"]["instance"] for each in up} == set(found)


@asynccontextmanager
async def prometheus(url: str, folder: Path) -> AsyncIterator[Any]:
    """Start a Prometheus that scrapes the cluster. Return a function that queries it."""
    (folder / "prometheus.yml").write_text(json.dumps(CONFIGURATION).replace("URL", url))
    words = [
        f"--config.file={folder / 'prometheus.yml'}",
        f"--storage.tsdb.path={folder / 'data'}",
        "--web.listen-address=127.0.0.1:0",
    ]
    with (folder / "log").open("wb") as log:
        process = await asyncio.create_subprocess_exec("prometheus", *words, stdout=log, stderr=log)
    try:
        async with asyncio.timeout(PATIENCE_SECONDS):
            while "Listening on" not in (text := (folder / "log").read_text()):  # noqa: ASYNC110 - a log has no event
                await asyncio.sleep(0.1)
        address = text.partition('"Listening on" address=')[2].split()[0]
        async with aiohttp.ClientSession(f"http://{address}") as session:

            async def ask(query: str) -> list[dict[str, Any]]:
                answer = await session.get("/api/v1/query", params={"query": query})
                # It accepts connections before it is ready.
                return list((await answer.json())["data"]["result"]) if answer.status == 200 else []

            yield ask
    finally:
        process.terminate()
        await process.wait()


async def test_series_of_one_manager_and_its_workers() -> None:
    """The only manager leads, and is a target like its workers."""
    config = EmbeddedConfig(workers=2, executor="sim", metrics=MetricsConfig())
    async with EmbeddedCluster(config) as cluster:
        assert cluster.metrics is not None
        async with aiohttp.ClientSession(cluster.metrics.url) as session:
            found = await until(session, {'swarmlab_nodes{state="ready"}': 2, "swarmlab_agent_connected": 2})
            assert await (await session.get("/readyz")).text() == '{"ready": true, "checks": {"leader": "ok"}}'
    assert list(found) == ["process", "manager", "w1", "w2"]
    assert found["manager"]["swarmlab_raft_leader"] == 1
    assert found["process"]["process_cpu_seconds_total"] > 0


async def test_a_cluster_that_can_write_nothing_more_is_not_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its tasks continue, and the health check has the reason."""

    def full(*_: object) -> None:
        raise StateError("no space left on device")

    config = EmbeddedConfig(
        workers=1, executor="sim", state_dir=tmp_path / "state", socket=tmp_path / "s", metrics=MetricsConfig()
    )
    async with EmbeddedCluster(config) as cluster, Client(tmp_path / "s") as client:
        monkeypatch.setattr(SqliteRaftStorage, "_put", full)
        monkeypatch.setattr(swarm_member, "check_space", full)
        for _ in range(2):
            with pytest.raises(SwarmlabError, match="no space left"):
                await client.create_service(a_service("web", 1))
        assert cluster.metrics is not None
        async with aiohttp.ClientSession(cluster.metrics.url) as session:
            answer = await session.get("/readyz")
            assert answer.status == 503
            assert "no space left on device" in (await answer.json())["checks"]["leader"]
    assert "state-lost" in {event.name for event in cluster.events()}
