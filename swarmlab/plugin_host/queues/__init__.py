"""The host's side of a queue.

Duty: calls a queue with its turn (`queue_runner.py`), and keeps the jobs and the free resources over time.
Takes: waiting and running jobs, and the nodes.
Gives: the starts and preemptions that the queue has chosen, after their checks.
Never: orders jobs: the queues in `strategies/queues` do.
"""
