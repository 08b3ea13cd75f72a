"""Random searches for faults, as `sim soak` runs them.

Duty: draws scenarios, faults of managers and actions of operators, runs them, and checks the cluster afterwards.
Takes: a seed.
Gives: the failures of that seed, and what repeats them.
Never: uses a random generator that is not derived from the seed.
"""
