"""Traces: workloads over time, recorded, public or generated.

Duty: one data model (`trace.py`), readers for public and own formats, generators, transforms.
Takes: a text that names files, generators and transforms, and a seed.
Gives: `Trace`s, and each skipped row with its file, line and reason.
Never: repairs a row, skips one without a report, passes a part of a user's table for the whole, or places a task.
"""

from swarmlab.laboratory.traces.trace import ENDLESS, MachineEvent, TaskKind, Trace, TraceJob, TraceMachine

__all__ = ["ENDLESS", "MachineEvent", "TaskKind", "Trace", "TraceJob", "TraceMachine"]
