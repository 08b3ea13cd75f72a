"""The programs of swarmlab's own cluster, on real machines.

Duty: the process of a node (`daemon/`) or of a whole `local_cluster/`, tasks as containers and processes
(`executors/`), networks (`overlay/`), published ports (`relay/`), and the server of Docker's API (`docker_api/`).
Takes: the components of `swarmlab.control_plane`, and the adapters of `swarmlab.edges`.
Gives: running nodes and tasks.
Never: chooses a node for a task.
"""
