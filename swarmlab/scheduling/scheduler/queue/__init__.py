"""The scheduler's side of a job queue.

Duty: gives a queue plugin its turns, and has the strategies place the jobs that it starts.
Takes: the store's changes, views of the cluster, and the calls of a turn.
Gives: assignments and preemptions, and the place of each waiting job.
Never: chooses the order of the jobs.
"""
