"""The plugin host's side of a job queue.

Duty: calls a queue for each turn, or scheduling cycle (`queue_runner.py`), and tracks jobs and free resources.
Takes: waiting and running jobs, and the nodes.
Gives: the starts and preemptions that the queue has chosen, once they are validated.
Never: orders jobs: the queues in `strategies/queues` do.
"""
