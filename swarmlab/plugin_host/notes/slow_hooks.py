"""Reports the source lines that prevent filters and scores from using a fast path, if they slowed the run."""

from collections.abc import Callable

from swarmlab.plugin_host.hooks.hook_implementations import HookFunction

#: The hooks that are timed. They have fast paths if their functions are pure.
TIMED_HOOKS = ("score", "swarmlab_filter", "swarmlab_score")
#: The hooks count as slow if their total time exceeds both this many seconds and this fraction of the run.
SLOW_SECONDS, SLOW_SHARE = 2.0, 1 / 3


class SlowHooks:
    """Measures the wall-clock time of the users' filters and scores, and stores why each has no fast path.

    No scheduling decision depends on it.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._seconds = 0.0
        #: {(function, hook name): why the function is not pure; empty until the placement look-ahead has found a
        #: reason}
        self._doubts: dict[tuple[HookFunction, str], str] = {}
        #: Whether a ladder (look-ahead results for several tasks per node) was computed yet. Only a ladder reveals why
        #: a function is not pure, so the first is computed even if it saves no time.
        self.has_ladder = False

    def call[T](self, function: HookFunction, hook: str, work: Callable[[], T]) -> T:
        """Run `work`, which calls the hook function, add its duration to the total, and return its result."""
        self._doubts.setdefault((function, hook), "")
        began = self._clock()
        result = work()
        self._seconds += self._clock() - began
        return result

    def add_doubt(self, function: HookFunction, hook: str, doubt: str) -> None:
        """Store why a function is not pure."""
        self._doubts[function, hook] = doubt

    def describe(self, run_seconds: float) -> tuple[str, ...]:
        """Return a sentence for each function without a fast path; none unless the hooks made the run slow."""
        if self._seconds <= max(SLOW_SECONDS, SLOW_SHARE * run_seconds):
            return ()
        sentences = []
        for (function, hook), impurity in self._doubts.items():
            formulas = function.find_formulas()
            if doubt := impurity or (formulas and formulas.doubt):
                sentences.append(f"{hook} of {function.plugin} slows the run, as it is called for each task: {doubt}")
        return tuple(sentences)
