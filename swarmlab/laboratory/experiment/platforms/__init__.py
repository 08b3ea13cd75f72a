"""Platforms: the rules of Docker Swarm and Kubernetes in a simulation.

Duty: decides who places tasks, when they fail over, and what blocks a move.
Takes: a trace, the settings of its run, and its virtual cluster.
Gives: the profile of the platform; the commits that its controllers and its mover would make.
Never: contacts a cluster, or copies a check that a real mover has.
"""
