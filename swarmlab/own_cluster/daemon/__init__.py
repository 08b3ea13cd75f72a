"""Daemon: the process of one node, inside or outside a swarm.

Duty: create, join and leave swarms; run the worker, and the manager while the certificate has that role; renew the
certificate; serve the local socket.
Takes: a configuration, a state directory, requests on the local socket.
Gives: `Daemon`, an async context; the runtimes on which workers run tasks.
Never: makes a decision of a manager's or a worker's component, or stops a task because the node's role changes.
"""

from swarmlab.own_cluster.daemon.config import DaemonConfig
from swarmlab.own_cluster.daemon.daemon import Daemon

__all__ = ["Daemon", "DaemonConfig"]
