"""Benchmarks on a Kubernetes control plane of their own.

Duty: measures `swarmlab attach --kube` as a process, beside the real kube-scheduler.
Takes: the folder of Kubernetes' programs, and sizes.
Gives: a mapping of plain values for each run.
Never: reads a user's kubeconfig, or listens anywhere but on the loopback.
"""
