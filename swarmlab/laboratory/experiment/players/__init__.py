"""Players: they turn the rows of a trace into events of a simulated cluster.

Duty: arrivals, progress and ends of tasks and jobs, and the events of machines.
Takes: a trace, and the cluster or pool that it runs on.
Gives: changes of the cluster at their virtual times.
Never: chooses a node.
"""
