"""Explanations of the scheduler's decisions.

Duty: says why a task is on its node or has none, and which change would let it fit.
Takes: views of the cluster, and the history of decisions.
Gives: the answers of `swarmlab explain`.
Never: changes a task.
"""

from swarmlab.scheduling.scheduler.explain.explain import explain_observed_task, explain_service, explain_task

__all__ = ["explain_observed_task", "explain_service", "explain_task"]
