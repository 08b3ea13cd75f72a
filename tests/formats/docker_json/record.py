"""Records what a Docker Engine answers about a swarm, for `test_recorded_engines.py`.

    .venv/bin/python tests/formats/docker_json/record.py [SUITE]

The Engine is that of this machine, or of a Debian suite such as "unstable". It runs on a host of its own, as root. The
file is named after its version.
"""

import json
import sys
from pathlib import Path

import docker

FOLDER = Path(__file__).parent
sys.path.append(str(FOLDER.parents[1]))

from interop.hosts import Host, Hosts, unpack_engine, until  # noqa: E402

PATHS = ("nodes", "services", "tasks", "networks", "swarm", "secrets", "configs", "info")
#: `/info` has also facts of the machine, which are not read.
INFO = ("ID", "Name", "ServerVersion", "Swarm")
COMMANDS = """
swarm init --advertise-addr 127.0.0.1 --default-addr-pool 10.20.0.0/16
network create --driver overlay --label use=test --subnet 10.30.0.0/24 --ip-range 10.30.0.0/25 back
secret create --label use=test key /etc/hostname
config create --label use=test settings /etc/hostname
node update --label-add zone=a engine
service create --detach --no-resolve-image --name web --label team=blue --container-label part=front
    --replicas 2 --network back --publish published=8080,target=80 --env A=1 --hostname h --user 5:6
    --secret key --config source=settings,target=/settings,mode=0400 --constraint node.labels.zone==a
    --placement-pref spread=node.labels.zone --replicas-max-per-node 4 --reserve-cpu .01 --reserve-memory 4m
    --limit-cpu 1 --limit-memory 64m --limit-pids 100 --restart-condition on-failure --restart-delay 1s
    --restart-max-attempts 3 --restart-window 1m --update-parallelism 2 --update-delay 1s --update-monitor 10ms
    --update-order start-first --update-failure-action rollback --update-max-failure-ratio .5
    --rollback-parallelism 1 --rollback-monitor 1s --stop-grace-period 1s --stop-signal SIGKILL --init --read-only
    --mount type=tmpfs,target=/t,tmpfs-size=4096,tmpfs-mode=1777 --mount type=volume,source=vol,target=/v,volume-nocopy
    --mount type=bind,source=/usr,target=/b,readonly,bind-propagation=rprivate --health-cmd true --health-interval 1s
    --health-timeout 1s --health-retries 2 --health-start-period 1s --host a:10.1.1.1 --dns 10.1.1.2 --dns-search s
    --dns-option debug --cap-add NET_ADMIN --cap-drop CHOWN --ulimit nofile=1024:2048 --sysctl net.core.somaxconn=99
    --log-driver json-file --log-opt max-size=1m busybox sleep 1000
service create --detach --no-resolve-image --name agent --mode global --endpoint-mode dnsrr
    --publish published=9090,target=90,mode=host busybox sleep 1000
service create --detach --no-resolve-image --name lost --constraint node.id==none busybox sleep 1000
service create --detach --no-resolve-image --name once --mode replicated-job --replicas 1 busybox true
"""
LATER = """
service update --detach --no-resolve-image --env-add B=2 web
service update --detach --no-resolve-image --args false --restart-max-attempts 1 --restart-delay 0s agent
"""


def run(host: Host, commands: str) -> None:
    """Run these commands of docker."""
    for command in commands.replace("\n    ", " ").strip().splitlines():
        host.docker(*command.split())


def record(host: Host) -> None:
    """Set up a swarm, and write the answers."""
    client = docker.APIClient(base_url=host.docker_host, version="auto")

    def wait(number: int, *states: str) -> None:
        until(lambda: sum(task["Status"]["State"] in states for task in client.tasks()) >= number, what=str(states))

    try:
        run(host, COMMANDS)
        wait(4, "running", "complete")
        run(host, LATER)
        wait(2, "failed")
        wait(2, "running")
        answers = {path: client._result(client._get(client._url(f"/{path}")), json=True) for path in PATHS}
    finally:
        client.close()
    answers["info"] = {key: answers["info"][key] for key in INFO}
    answers["networks"] = [network for network in answers["networks"] if network["Scope"] == "swarm"]
    path = FOLDER / f"engine-{answers['info']['ServerVersion'].partition('+')[0]}.json"
    path.write_text(json.dumps(answers, indent=1) + "\n")
    print(f"{path}: {path.stat().st_size} bytes, API {client.api_version}")


def main(suite: str = "") -> None:
    """Start the Engine, and record it."""
    with Hosts("engine") as hosts:
        if suite:
            hosts["engine"].programs = unpack_engine(suite, hosts["engine"].home / "programs")
        hosts.start_engines("engine")
        record(hosts["engine"])


if __name__ == "__main__":
    main(*sys.argv[1:])
