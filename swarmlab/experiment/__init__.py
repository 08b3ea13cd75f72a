"""Experiments: run workloads, compare strategies, and reproduce published results.

Duty: single runs with their metrics (`simulate.py`, `runs.py`, `results.py`, `python_run.py`); comparisons of arms with
paired seeds, verdicts and reports (`trial.py`, `comparison.py`, `statistics.py`); published experiments
(`openb_experiment.py`).
Takes: workloads, clusters, names of strategies, seeds.
Gives: results that depend only on the run's settings, not on the process or machine; verdicts with intervals.
Never: places a task without a strategy that users can select.
"""
