"""Experiments: run workloads in simulated clusters.

Duty: single runs (`simulate.py`, `runs.py`), which `players` feed with a trace and `meters` measure; runs of several
arms with the same seeds (`execution`); replays of recordings.
Takes: workloads, clusters, names of strategies, seeds.
Gives: results that depend only on the run's settings, not on the process or machine.
Never: places a task without a strategy that users can select.
"""
