"""Network-aware placement: simulated annealing with the response time as its fitness function."""

import math

import numpy as np
from swarmlab_plugins.calls import CallModel

from swarmlab.plugin import SECOND, DeferredGroups, Placement, Plan, Strategy


class Anneal(Strategy):
    """Moves one task at a time, and accepts ever smaller losses."""

    name = "anneal"

    def __init__(self, steps=2000):
        self.steps, self.deadlines = steps, {}

    def plan_in_background(self, groups, view):
        """A live cluster gets the services of a stack one by one, so wait two seconds for the others."""
        self.deadlines = {group.id: self.deadlines.get(group.id, view.now + 2 * SECOND) for group in groups}
        wait = min(self.deadlines.values(), default=0) - view.now
        return DeferredGroups(tuple(self.deadlines), wait) if wait > 0 else None

    def place(self, groups, view):
        start = super().place(groups, view)  # Any plan that fits.
        if view.is_estimate or not start.placements or not all(group.service for group in groups):
            return start
        after, groups = view.after(start), {group.id: group for group in groups}
        model, free = CallModel(after), np.array([after.nodes.cpu_free, after.nodes.memory_free]).T
        capacity = {group.id: view.capacity(group) for group in groups.values()}  # 0 where a constraint fails.
        plan = {one.group: np.repeat(one.nodes, one.counts).tolist() for one in start.placements}
        tasks = [(groups[key], slot) for key, nodes in plan.items() for slot in range(len(nodes))]

        def move(group, slot, target):
            for node, sign in (plan[group.id][slot], -1), (target, 1):
                model.counts[model.rows[group.service], node] += sign
                free[node] -= sign * group.reservation.nano_cpus, sign * group.reservation.memory_bytes
            plan[group.id][slot] = target

        cost = model.measure(model.counts)["response_ms"]
        for step in range(self.steps):
            group, slot = view.rng.choice(tasks)
            source, target = plan[group.id][slot], view.rng.randrange(len(free))
            move(group, slot, target)
            fits = free[target].min() >= 0 and plan[group.id].count(target) <= capacity[group.id][target]
            new = model.measure(model.counts)["response_ms"] if fits else math.inf
            temperature = 0.2 * (1 - step / self.steps) ** 2
            if new <= cost * (1 + temperature * view.rng.expovariate(1)):
                cost = new
            else:
                move(group, slot, source)
        found = Plan(tuple(Placement.of(key, np.bincount(nodes, minlength=len(free))) for key, nodes in plan.items()))
        return start if view.why_infeasible(found) else found  # It may break a rule that the search does not model.
