"""Machines that sleep in a run.

Duty: call `swarmlab_power` and switch the machines (`power_controller.py`); measure them (`power_meter.py`).
Takes: a virtual cluster, and the labels of its machines (`machine_labels.py`).
Gives: node hours, boots, cost, and the periods from which plugins compute energy.
Never: switches off a machine that a task uses.
"""
