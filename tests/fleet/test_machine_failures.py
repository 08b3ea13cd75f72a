"""Failures of an Engine and of its machine, first under Docker Swarm and then under swarmlab, on the same two hosts.

With `-s`, it prints the times behind docs/reference/benchmarks.md. $DOCKER_SUITE chooses another Engine.
"""

import os
import signal
import time
from contextlib import suppress
from itertools import product

import pytest
from interop.hosts import engine_programs

from swarmlab import api
from swarmlab.studies.bench.engine_hosts import IMAGE, EngineHosts, missing_for_engines
from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.polling import wait_until

MISSING = missing_for_engines()
pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(MISSING), reason=f"needs {MISSING}"), pytest.mark.timeout(2400)]

NODES = ("manager", "worker")
FAILURES = ("restart", "stop", "kill", "reboot", "power")
#: Like nginx, it exits with 0 when it is stopped.
SERVER = (IMAGE, "sh", "-c", 'trap "exit 0" TERM; sleep 9999 & wait')
SERVICES = {
    "done": ("--restart-condition", "on-failure", IMAGE, "true"),
    "any": SERVER,
    "on-failure": ("--restart-condition", "on-failure", *SERVER),
    "none": ("--restart-condition", "none", *SERVER),
    "job": ("--mode", "replicated-job", *SERVER),
}
REPLACED = ["any", "job", "on-failure"]
#: A stopped Engine of the manager stays away for longer than a node may be silent.
AWAY_SECONDS = 20


class FailingCluster:
    """Docker Swarm, or swarmlab if `own` is its cluster."""

    def __init__(self, hosts, own=None):
        self.hosts, self.own = hosts, own
        self.docker = own.docker if own else hosts["manager"].docker

    def running(self, *names):
        """Return {container: its service}, from the Engines themselves."""
        columns = '{{.ID}} {{.Label "com.docker.swarm.service.name"}}'
        rows = [row for name in names for row in self.hosts[name].docker("ps", "--format", columns).splitlines()]
        return dict(map(str.split, rows))

    def states(self, *services):
        rows = self.docker("service", "ps", "--format", "{{.CurrentState}}", *services)
        return sorted(row.split()[0] for row in rows.splitlines())

    def wait_ready(self):
        wait_until(lambda: self.docker("node", "ls", "--format", "{{.Status}}").split() == ["Ready"] * 2, "both ready")

    def fail(self, name, failure):
        host = self.hosts[name]
        if failure == "reboot" and self.own:
            self.own[name].stop()
        if failure == "kill":  # Its containers go on.
            os.kill(int((host.home / "dockerd.pid").read_text()), signal.SIGKILL)
        elif failure != "power":
            host.stop_engine()
        if failure in ("reboot", "power"):
            self.hosts.power_off(host)

    def recover(self, name, failure):
        if failure not in ("reboot", "power"):
            self.hosts[name].start_engine()
        elif self.own:
            self.own.power_on(name)
        else:
            self.hosts.power_on(self.hosts[name])

    def measure(self, name, failure):
        """Return the services that run after the failure of their node, and the seconds until `any` ran again."""
        [other] = set(NODES) - {name}
        self.wait_ready()
        self.docker("node", "update", "--availability", "pause", other)
        for service, words in SERVICES.items():
            self.docker("service", "create", "--detach", "--no-resolve-image", "--name", service, *words)
        wait_until(lambda: self.states(*SERVICES) == ["Complete", *["Running"] * 4], "all have started")
        self.docker("node", "update", "--availability", "active", other)
        old, start = self.running(name), time.monotonic()

        def successors(*names):
            return sorted(service for container, service in self.running(*names).items() if container not in old)

        self.fail(name, failure)
        # A worker stays away until its tasks run elsewhere. Docker Swarm does nothing without its only manager.
        stays_away = name == "worker" and failure != "restart"
        if not stays_away:
            time.sleep(AWAY_SECONDS if failure == "stop" else 0)
            self.recover(name, failure)
        wait_until(lambda: "any" in successors(*([other] if stays_away else NODES)), "the service runs again")
        seconds = time.monotonic() - start
        if stays_away:
            self.recover(name, failure)
        self.wait_ready()
        with suppress(api.StateError):  # The table shows what is missing.
            wait_until(lambda: successors(*NODES) == REPLACED, "all run again", 60 if self.own else 12)
        services = sorted(self.running(*NODES).values())
        assert not self.own or (self.states("done"), len(self.states("none"))) == (["Complete"], 1)
        self.docker("service", "rm", *SERVICES)
        for host in self.hosts if not self.own else ():  # Docker 20.10 lets the tasks of a removed job run on.
            host.docker("rm", "--force", *self.running(host.name), check=False)
        wait_until(lambda: not self.running(*NODES), "all have stopped")
        print(f"{'swarmlab' if self.own else 'Docker':8} {name:7} {failure:7} {seconds:4.1f} s", *services, flush=True)
        return services, seconds

    def measure_all(self):
        return {row: self.measure(*row) for row in product(NODES, FAILURES)}


def test_the_services_that_docker_swarm_brings_back_run_again():
    with EngineHosts(*NODES, programs=engine_programs()) as hosts:
        hosts.add_router()
        hosts.start_engines(*NODES)
        manager, worker = hosts
        manager.docker("swarm", "init", "--advertise-addr", manager.address)
        worker.docker(
            "swarm", "join", "--token", manager.docker("swarm", "join-token", "-q", "worker"), manager.address
        )
        stock = FailingCluster(hosts).measure_all()
        for host in (worker, manager):
            host.docker("swarm", "leave", "--force")
        cluster = NodeCluster(hosts)
        cluster.create()
        own = FailingCluster(hosts, cluster).measure_all()
    for row, (services, seconds) in own.items():
        print(*row, f"{seconds / stock[row][1]:.2f} of Docker's time")
        assert services == REPLACED, row
        assert set(stock[row][0]) <= set(services), row
