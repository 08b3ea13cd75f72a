"""A/B comparisons of strategies, for `swarmlab ab`.

Duty: chooses the seeds of a comparison (`trial.py`) and its aim (`aims.py`), computes the change of each metric
(`metric_changes.py`), checks gates (`gates.py`), decides the verdict (`verdict_rule.py`), finds what qualifies it
(`caveats.py`, `chance.py`), states it (`summary.py`), and measures how often verdicts are wrong (`calibration.py`).
Takes: arms, a workload, metrics and gates.
Gives: a verdict with the change and the interval of each metric.
Never: formats a report.
"""
