"""Consolidation: a strategy that empties the least loaded nodes, and a plugin that switches empty nodes off."""

from swarmlab.plugin import Move, Moves, PowerPlan, Scores, Strategy, hookimpl


class Consolidate(Strategy):
    name, aim = "consolidate", "pack"

    def score(self, group, nodes, view):
        return Scores(nodes.usage("cpu"))

    def rebalance(self, view, trigger, stays=True):  # Calls itself for the next node; a task's last move counts.
        load, ids, moves, then = view.nodes.usage("cpu") * (view.nodes.tasks > 0), view.nodes.label("node.id"), (), view
        tasks = [t for s in view.services.values() if not s.is_node_bound for t in view.movable_tasks(s.id, trigger)]
        source = min(sorted(t.node_id for t in tasks), key=lambda node: load[view.nodes.index(node)], default="")
        for task in (leaving := [task for task in tasks if task.node_id == source]):
            if (fit := load * (stays := stays & (ids != source)) * then.capacity(view.group_of(task.service))).any():
                then = view.after(Moves(moves=(moves := (*moves, Move(task.id, ids[fit.argmax()], "empties a node")))))
        moves = moves + self.rebalance(then, trigger, stays).moves if 0 < len(moves) == len(leaving) else ()
        return Moves(moves=tuple({move.task: move for move in moves}.values()), imbalance_before=view.nodes.ready.sum())


@hookimpl
def swarmlab_power(power):
    return PowerPlan(on=power.needed, off=power.idle & ~power.needed)
