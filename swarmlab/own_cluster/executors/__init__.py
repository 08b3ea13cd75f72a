"""Executors: run tasks as containers or as plain processes.

Duty: the executors (`docker/`, `process/`), what they share, and the port that calls their controllers
(`controller_driver.py`).
Takes: the operations of the agent.
Gives: their results, the output of tasks, and descriptions of the node.
Never: decides what runs. Modelled tasks are in `sim`.
"""
