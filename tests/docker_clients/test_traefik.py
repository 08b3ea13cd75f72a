"""A real Traefik with its swarm provider, as a service with the mount that the manual shows."""

import http.client
import json
from contextlib import closing
from pathlib import Path

import pytest
from support.docker_engine import TEST_IMAGE, engine_at
from support.free_ports import free_port
from support.live_cluster import LiveCluster, live_cluster

from docker_clients.client_packages import INSTALL_SECONDS, install_traefik
from docker_clients.sites import wait_until_shown

__all__ = ["engine_at"]

pytestmark = [pytest.mark.docker, pytest.mark.timeout(2 * INSTALL_SECONDS)]

STACK = """
services:
  traefik:
    image: {image}
    command: /traefik --entrypoints.web.address=:80 --providers.swarm --providers.swarm.network=site_proxy
      --providers.swarm.exposedByDefault=false --providers.swarm.refreshSeconds=1
      --global.checkNewVersion=false --global.sendAnonymousUsage=false
    stop_signal: SIGKILL
    networks: [proxy]
    ports: ["{port}:80"]
    volumes: ["{program}:/traefik:ro", "{socket}:/var/run/docker.sock"]
  web:
    image: {image}
    command: [sh, -c, "echo $$TASK > /tmp/index.html; exec httpd -f -p 8000 -h /tmp"]
    stop_signal: SIGKILL
    environment: ["TASK={{{{.Task.ID}}}}"]
    networks: [proxy]
    deploy:
      replicas: 2
      labels:
        - traefik.enable=true
        - traefik.http.routers.web.rule=Host(`shop.example`)
        - traefik.http.services.web.loadbalancer.server.port=8000
networks:
  proxy:
"""


def answer_of(port: int) -> str:
    """Return the site's text, which is the id of a task, or else what went wrong."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
        try:
            connection.request("GET", "/", headers={"Host": "shop.example"})
            return connection.getresponse().read().decode().strip()
        except (OSError, http.client.HTTPException) as error:
            return repr(error)


def running(cluster: LiveCluster) -> dict[str, str]:
    """Return {task: node} of the site."""
    tasks = json.loads(cluster.ok("service", "ps", "--filter", "state=running", "site_web", "-o", "json"))
    return {task["id"]: task["node"] for task in tasks}


@pytest.mark.long
def test_two_tasks_answer_after_a_move_and_an_update(
    tmp_path: Path, engine_at: str, pytestconfig: pytest.Config
) -> None:
    program, port = install_traefik(pytestconfig.cache.mkdir("docker_clients")), free_port()
    flags = ("--executor=docker", "--workers=2", "--strategy=rebalance", "--metrics=off")
    with live_cluster(tmp_path, *flags) as cluster:

        def served_by(*nodes: str) -> set[str]:
            """Wait until the tasks are on these nodes, and both, and nothing else, answer. Return them."""
            wait_until_shown(lambda: sorted(running(cluster).values()) == list(nodes), lambda: running(cluster))
            wait_until_shown(
                lambda: {answer_of(port) for _ in range(6)} == running(cluster).keys(),
                lambda: (answer_of(port), running(cluster), cluster.run("service", "logs", "site_traefik")),
            )
            return set(running(cluster))

        stack, socket = tmp_path / "site.yml", cluster.socket.with_name("docker.sock")
        stack.write_text(STACK.format(image=TEST_IMAGE, port=port, program=program, socket=socket))
        cluster.ok("node", "update", "--availability", "pause", "w2")
        cluster.ok("stack", "deploy", "--wait", "-c", str(stack), "site")
        first = served_by("w1", "w1")
        cluster.ok("node", "update", "--availability", "active", "w2")
        moved = served_by("w1", "w2")
        assert len(moved - first) == 1
        cluster.ok("service", "update", "--wait", "--env-add", "VERSION=2", "site_web")
        assert served_by("w1", "w2").isdisjoint(moved)
