"""Results of the checks of strategies, plugins and queues, and their text."""

from swarmlab import api

#: The check whose failure is a warning, unless the checks are strict.
UNUSUAL = "unusual-clusters"


class Result(api.Value, frozen=True, kw_only=True):
    """Result of one check."""

    check: str
    #: What holds for a strategy that passes.
    promise: str
    #: What failed, in a sentence; "" if the check passed. `UNUSUAL` has a line for each kind of cluster.
    broken: str = ""
    #: Smallest cluster found that fails.
    case: str = ""
    #: Number of clusters tried.
    cases: int = 0
    #: Those of them that could not be checked, because of an error that another check reports.
    skipped: int = 0
    #: Whether the failure is allowed.
    allowed: bool = False

    def has_error_of(self, other: Result) -> bool:
        """Return whether `other` failed with the error of this result, which it may quote."""
        return self.broken != "" and self.broken in other.broken and self.allowed == other.allowed


class Report(api.Value, frozen=True, kw_only=True):
    """Results of all checks."""

    strategy: str
    plugins: tuple[str, ...] = ()
    queue: str = ""
    seed: int
    #: The clusters from a scenario or workload, in words; "" if the checks have used their own.
    clusters: str = ""
    results: tuple[Result, ...]
    #: Number of proposed moves that were checked.
    moves: int = 0
    #: For each filter and score, how often the host calls it, and why.
    calls: tuple[str, ...] = ()
    #: What is allowed, but probably a mistake, in one line or several; "" if there is nothing.
    warning: str = ""

    @property
    def passed(self) -> bool:
        """Whether no check failed, except for allowed failures."""
        return all(not result.broken or result.allowed for result in self.results)

    def __str__(self) -> str:
        """Return the results as text. An error that breaks several checks is shown once, with their names."""
        #: {check: later checks with its error}
        shared: dict[str, list[str]] = {}
        shown: list[Result] = []
        for result in self.results:
            if same := next((one for one in shown if one.has_error_of(result)), None):
                shared.setdefault(same.check, []).append(result.check)
            else:
                shown.append(result)
        lines = [f"{', '.join(filter(None, (self.queue, self.strategy, *self.plugins)))}: seed {self.seed}"]
        if self.clusters:
            lines.append(f"  clusters {self.clusters}")
        for result in shown:
            part = f" (on {result.cases - result.skipped} of {result.cases} clusters)" if result.skipped else ""
            lines.append(f"  {_to_mark(result):<8} {result.check}: {result.promise}{part}")
            details = [*result.broken.splitlines(), f"smallest case: {result.case}" if result.case else ""]
            if result.check in shared:
                details.append(f"the same error breaks: {', '.join(shared[result.check])}")
            lines += [f"           {detail}" for detail in details if detail]
        if self.moves:
            lines.append(f"  moves    {self.moves:,} were proposed and checked")
        lines += [f"  calls    {text}" for text in self.calls]
        if self.warning:
            lines.append("  warning  " + self.warning.replace("\n", "\n           "))
        return "\n".join(lines)


def _to_mark(result: Result) -> str:
    if not result.broken:
        return "untried" if result.skipped and result.skipped == result.cases else "ok"
    if not result.allowed:
        return "BROKEN"
    return "warning" if result.check == UNUSUAL else "allowed"
