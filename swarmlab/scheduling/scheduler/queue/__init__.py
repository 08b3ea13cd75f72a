"""The scheduler's side of a job queue.

Duty: gives a queue plugin its turns, and has the strategies place the jobs that it starts.
Takes: the store's changes, views of the cluster, and the calls of a turn.
Gives: assignments and preemptions, and the queue position of each pending job.
Never: chooses the order of the jobs.

A *turn* is one call of the queue plugin, in which it starts and preempts jobs. A *victim* is a preempted job. *Held
room* is capacity that is reserved for a job until its victims have stopped.
"""
