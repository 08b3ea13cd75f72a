"""Servers and clients on the overlay networks of a `NodeCluster`."""

import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from datetime import datetime

from swarmlab.framework.process.message_socket import MessageSocket
from swarmlab.studies.bench.engine_hosts import EngineHosts
from swarmlab.studies.bench.node_cluster import NodeCluster, TaskContainer
from swarmlab.studies.bench.ports import connection_load
from swarmlab.studies.bench.ports.hosts import find_tool
from swarmlab.studies.bench.ports.hosts_cluster import ANSWER_SECONDS, LoadRun, start_clients

_HAPROXY = """global
  nbthread 1
  maxconn 4000
frontend web
  mode http
  timeout client 30s
  bind :80
  http-request return status 200 content-type text/plain string "ok\\n"
"""
#: Shell command of a server at port 80, in an image with haproxy. After SIGUSR1 it ends with its last connection.
WEB_SERVER = f"printf %s '{_HAPROXY}' > /tmp/web.cfg && exec haproxy -db -f /tmp/web.cfg"
#: Flags of a service whose tasks are clients. Without the sysctl they would run out of ports.
CLIENT_FLAGS = ("--sysctl", "net.ipv4.tcp_tw_reuse=1", "--stop-signal", "SIGKILL")
#: Command of such a task.
IDLE = ("sleep", "86400")


def start_in_task(
    cluster: NodeCluster[EngineHosts], task: TaskContainer, *program: str
) -> AbstractContextManager[MessageSocket]:
    """Run a Python file with the network and the name server of a task, whose image needs no Python."""
    host = cluster.hosts[task.host]
    pid, servers = host.docker("inspect", "--format", "{{.State.Pid}}\n{{.ResolvConfPath}}", task.container).split("\n")
    network = (find_tool("nsenter"), f"--net=/proc/{pid}/ns/net")
    files = (find_tool("unshare"), "--mount", "--propagation", "slave")
    mount = ("sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"', servers)
    return start_clients(host, *program, wrapper=(*network, *files, *mount))


@contextmanager
def send_load(
    cluster: NodeCluster[EngineHosts], task: TaskContainer, addresses: Sequence[str], rate: float
) -> Iterator[LoadRun]:
    """Send requests from a task to each HOST:PORT in turn, over `rate` new connections a second in total."""
    arguments = ("tcp", ",".join(addresses), str(rate), str(ANSWER_SECONDS))
    with start_in_task(cluster, task, connection_load.__file__, *arguments) as messages:
        yield LoadRun(messages)


def find_virtual_address(cluster: NodeCluster[EngineHosts], service: str) -> str:
    """Return the virtual address of a service that is on one network; empty if it has none."""
    template = "{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}"
    return cluster.docker("service", "inspect", "--format", template, service).partition("/")[0]


def to_monotonic(timestamp: str) -> float:
    """Convert a time in the output of a command to the monotonic clock, which requests have."""
    return datetime.fromisoformat(timestamp).timestamp() - time.time() + time.monotonic()
