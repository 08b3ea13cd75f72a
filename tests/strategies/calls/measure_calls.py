"""Compares the plugin `calls` with real containers: python measure_calls.py [SECONDS]. Needs root and two idle cores.

Two hosts with one core each have an overlay network, over a delayed link. Each stack file is simulated and deployed.
"""

import fcntl
import json
import os
import select
import struct
import sys
import time
from collections import deque
from pathlib import Path

from swarmlab.laboratory import run_workload
from swarmlab.studies.bench.engine_hosts import EngineHosts
from swarmlab.studies.bench.node_cluster import NodeCluster
from swarmlab.studies.bench.polling import wait_until

RTT_MS = 20
RATES = (10, 35)
#: {service: (CPU time of a call in ms, its callee)}
CHAIN = {"web": (4, "api"), "api": (8, "db"), "db": (8, "")}
#: {name: the nodes of each service}
PLACEMENTS = {"packed": ("a", "a", "a"), "split": ("a", "b", "b"), "spread": ("a", "ab", "ab")}
PROGRAM = Path(__file__).resolve().with_name("call_service.py")
COMMAND = (str(Path(sys.executable).resolve()), str(PROGRAM))
TUNSETIFF, IFF_TAP_NO_PI = 0x400454CA, 0x1002


def relay_frames():
    """Copy frames between the devices `near` and `far` with a delay, since not every kernel has netem."""
    near, far = taps = [os.open("/dev/net/tun", os.O_RDWR) for _ in range(2)]
    for tap, name in (near, b"near"), (far, b"far"):
        fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", name, IFF_TAP_NO_PI))
    os.nice(-20)
    frames = deque()
    while True:
        for tap in select.select(taps, [], [], max(0, frames[0][0] - time.monotonic()) if frames else None)[0]:
            frames.append((time.monotonic() + RTT_MS / 2000, far if tap == near else near, os.read(tap, 65536)))
        while frames and frames[0][0] <= time.monotonic():
            os.write(*frames.popleft()[1:])


def delay_second_host(hosts):
    switch = hosts.add_router()
    for words in (
        "tuntap add mode tap near",
        "tuntap add mode tap far",
        "link add remote up type bridge",
        "link set near master switch up",
        "link set far master remote up",
        "link set port2 master remote",
    ):
        switch.run("ip", *words.split())
    switch.start(sys.executable, __file__, "relay", log="relay.log")


def write_stack(path, placement, rate):
    python = str(Path(sys.base_prefix).resolve())  # `COMMAND` has no links either.
    mounts = sorted(one for one in {python, str(PROGRAM), "/lib", "/lib64"} if Path(one).exists())
    services = {}
    for (name, (work, callee)), nodes in zip(CHAIN.items(), placement, strict=True):
        labels = {"work_ms": work, "requests": rate * (name == "web"), **({f"talks.{callee}": rate} if callee else {})}
        constraints = [f"node.labels.zone!={zone}" for zone in "ab" if zone not in nodes]
        services[name] = {
            "image": "busybox",
            "command": [*COMMAND, "serve", str(work), callee],
            "environment": {"NODE": "{{.Node.Hostname}}"},
            "volumes": [f"{one}:{one}:ro" for one in mounts],
            "stop_signal": "SIGKILL",
            "deploy": {"replicas": len(nodes), "labels": labels, "placement": {"constraints": constraints}},
        }
    path.write_text(f"services: {json.dumps(services)}\n")
    return str(path)


def main(seconds="45"):
    machines = f"1x1cpu/1GiB@zone=a,rtt.b={RTT_MS}+1x1cpu/1GiB@zone=b,rtt.a={RTT_MS}"
    with EngineHosts("a", "b") as hosts:
        delay_second_host(hosts)
        hosts.start_engines("a", "b")
        cluster, file = NodeCluster(hosts), hosts["a"].home / "stack.yml"
        cluster.create()
        for zone in "ab":
            cluster.cli("node", "update", "--label-add", f"zone={zone}", zone)
        for name, placement in PLACEMENTS.items():
            cluster.cli("stack", "deploy", "--resolve-image", "never", "-c", write_stack(file, placement, 0), name)
            tasks = [cluster.wait_tasks(f"{name}_{one}", len(on)) for one, on in zip(CHAIN, placement, strict=True)]
            assert tuple("".join(task.host for task in own) for own in tasks) == placement
            for task in (task for own in tasks for task in own):
                wait_until(lambda task=task: ":7000" in cluster.exec(task, "netstat", "-ltn"), "the service listens")
            for rate in RATES:
                model = run_workload(write_stack(file, placement, rate), machines, plugins=["calls"]).metrics
                output = cluster.exec(tasks[0][0], *COMMAND, "load", str(rate), seconds, seconds=60 + int(seconds))
                response, remote = map(float, output.split())
                print(
                    f"{name} at {rate}/s: remote calls {model['remote_calls']:.1%} (real: {remote:.1%}), response time "
                    f"{model['response_ms']:.1f} ms (real: {response:.1f}, {model['response_ms'] / response - 1:+.0%})",
                    flush=True,
                )
            cluster.cli("stack", "rm", name)


if __name__ == "__main__":
    relay_frames() if sys.argv[1:] == ["relay"] else main(*sys.argv[1:])
