"""The guards, which refuse the moves that could do harm.

Duty: says which tasks may move (`rules.py`) and where to (`hard_rules.py`), and checks a single move (`move_checks.py`)
and a whole plan (`vetting.py`). `bystanders.py` and `mount_order.py` know what a Docker Swarm would also restart.
Takes: proposed moves, the cluster, and the settings and past moves of the rebalancer.
Gives: the allowed moves, and a reason for each other one.
Never: proposes a move.
"""
