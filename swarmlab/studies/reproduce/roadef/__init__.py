"""The ROADEF challenge 2012 of Google: moves processes between machines to minimize cost.

Duty: reads instances, checks assignments and improves them.
Takes: the text of an instance and its initial assignment, a seed, and the used share of the time.
Gives: feasible assignments with their exact costs.
Never: opens a file, reads a clock, or reports an assignment as feasible that the solution checker would reject.
"""

from swarmlab.studies.reproduce.roadef.instance import (
    Instance,
    Ints64,
    assignment_text,
    parse_assignment,
    parse_instance,
)
from swarmlab.studies.reproduce.roadef.search import Search
from swarmlab.studies.reproduce.roadef.solution_checker import Cost, cost_of, violations

__all__ = [
    "Cost",
    "Instance",
    "Ints64",
    "Search",
    "assignment_text",
    "cost_of",
    "parse_assignment",
    "parse_instance",
    "violations",
]
