"""Tasks as plain processes of this machine.

Duty: the executor for machines without a container engine. Each task is a process with a session and a directory of its
own, with environment, secrets, health check, logs, stop signal and grace period.
Takes: the operations of the agent, through `executors/controller_driver.py`.
Gives: exit codes, output, host ports. No process of a task is left running, even after a kill -9 of the worker.
Never: isolates. A task shares the file system, network and users of the machine. Linux only.
"""

from swarmlab.own_cluster.executors.process.executor import ProcessExecutor

__all__ = ["ProcessExecutor"]
