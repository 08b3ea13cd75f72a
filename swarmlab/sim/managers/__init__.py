"""Several simulated managers with Raft.

Duty: runs replicated managers on models of their network and their disks.
Takes: a simulated cluster, and the models.
Gives: managers that can crash, lose their disks and be partitioned.
Never: opens a real file or connection.
"""
