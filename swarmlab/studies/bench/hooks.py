"""Plugin that implements all hooks, for benchmarks of their cost."""

from swarmlab.plugin import Decision, NodeTable, Refusals, Scores, Term, Terms, hookimpl, read_only


class AllHooks:
    """Minimal implementation of each hook."""

    is_static = True

    def __init__(self) -> None:
        #: Number of observed tasks.
        self.observed = 0

    @hookimpl
    def swarmlab_filter(self, nodes: NodeTable) -> Refusals:
        """Refuse nodes that were lost too often."""
        return Refusals(nodes.suspect, "was lost too often")

    @hookimpl
    def swarmlab_score(self, nodes: NodeTable) -> Scores:
        """Prefer nodes with much memory."""
        return Scores(read_only(nodes.memory_total / nodes.memory_total.max(initial=1)))

    @hookimpl
    def swarmlab_affinity(self) -> Terms:
        """Prefer the first zone."""
        return Terms((Term(node="node.labels.zone == z0", avoid=False, hard=False, weight=0.5),))

    @hookimpl
    def swarmlab_observe(self, decision: Decision) -> None:
        """Count the placed tasks."""
        self.observed += len(decision.placed)
