"""Tasks as containers of a local Docker Engine.

Duty: the executor for machines with an engine that is not in swarm mode: images, containers, their files, health, logs
and ports. It finds its containers again after a restart of the worker or the engine.
Takes: the operations of the agent, through `executors/controller_driver.py`.
Gives: exit codes, output, host ports, and the engine's description of its machine.
Never: touches a container without the label of its node; shows a secret to `docker inspect` or a log.
"""

from swarmlab.own_cluster.executors.docker.controller import ContainerEngine
from swarmlab.own_cluster.executors.docker.executor import DockerExecutor, containers, remove_containers

__all__ = ["ContainerEngine", "DockerExecutor", "containers", "remove_containers"]
