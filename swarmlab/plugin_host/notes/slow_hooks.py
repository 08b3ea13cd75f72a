"""Finds the lines that keep filters and scores from their shortcuts, if that has slowed a run down."""

from collections.abc import Callable

from swarmlab.plugin_host.hooks.hook_implementations import HookFunction

#: The hooks that have shortcuts.
TIMED_HOOKS = ("score", "swarmlab_filter", "swarmlab_score")
#: They are slow if they take more than these seconds, and more than this share of a run.
SLOW_SECONDS, SLOW_SHARE = 2.0, 1 / 3


class SlowHooks:
    """The real time of an author's filters and scores, and the doubts about them. No decision depends on it."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._seconds = 0.0
        #: {(function, its hook): why it is not pure, if a ladder has shown that}
        self._doubts: dict[tuple[HookFunction, str], str] = {}
        #: Whether any ladder was computed. Only that shows a doubt, so the first one need not save time.
        self.has_ladder = False

    def call[T](self, function: HookFunction, hook: str, work: Callable[[], T]) -> T:
        """Return the result of `work`, which calls the function."""
        self._doubts.setdefault((function, hook), "")
        began = self._clock()
        result = work()
        self._seconds += self._clock() - began
        return result

    def add_doubt(self, function: HookFunction, hook: str, doubt: str) -> None:
        """Store why a function is not pure."""
        self._doubts[function, hook] = doubt

    def describe(self, run_seconds: float) -> tuple[str, ...]:
        """Return a sentence for each function without a shortcut; none if the run was fast, or slow for other work."""
        if self._seconds <= max(SLOW_SECONDS, SLOW_SHARE * run_seconds):
            return ()
        sentences = []
        for (function, hook), impurity in self._doubts.items():
            formulas = function.find_formulas()
            if doubt := impurity or (formulas and formulas.doubt):
                sentences.append(f"{hook} of {function.plugin} slows the run, as it is called for each task: {doubt}")
        return tuple(sentences)
