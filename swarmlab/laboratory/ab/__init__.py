"""A/B comparisons of strategies, for `swarmlab ab`.

Duty: chooses the seeds of a comparison (`trial.py`), computes intervals (`intervals.py`), gates and the verdict
(`comparison.py`), finds what qualifies it (`caveats.py`, `chance.py`), states it (`summary.py`), and measures how often
verdicts are wrong (`calibration.py`).
Takes: arms, a workload, metrics and gates.
Gives: a verdict with the change and the interval of each metric.
Never: formats a report.
"""
