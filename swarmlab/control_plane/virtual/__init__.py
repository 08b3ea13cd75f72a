"""A manager in virtual time, with machines that only start and end tasks.

Duty: the cluster of forecasts, shadows and the laboratory's runs (`virtual_cluster.py`), and what observers read of it.
Takes: nodes, services and tasks, also those of a live cluster.
Gives: the decisions of the real scheduler and rebalancer.
Never: simulates single messages: `swarmlab.sim` does.
"""
