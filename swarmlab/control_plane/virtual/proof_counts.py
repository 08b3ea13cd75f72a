"""Counts the outcomes of the proofs in the log of a simulation."""

from collections import Counter
from collections.abc import Mapping
from typing import Any

from swarmlab.api.quantities import count_of
from swarmlab.plugin import NOT_SEARCHED

_WORDS = {"optimal": "proven best", "better": "improved", "greedy": "not improved", NOT_SEARCHED: NOT_SEARCHED}
#: {outcome other than "optimal": its part of a sentence}
_CLAUSES = {
    "better": "improved {:,} without a proof",
    "greedy": "kept the greedy result for {:,}",
    NOT_SEARCHED: "did not search {:,}",
}


class ProofCounter:
    """Reads the log of a run."""

    def __init__(self) -> None:
        self._counts = Counter[str]()

    def on_record(self, event: str, fields: Mapping[str, Any]) -> None:
        """Count an event of the log."""
        if event == "proof":
            self._counts[NOT_SEARCHED if fields["goal"] == NOT_SEARCHED else fields["outcome"]] += 1

    def describe(self) -> str:
        """Return the number of batches with each outcome; empty if no plan had a proof."""
        return ", ".join(f"{self._counts[outcome]:,} {words}" for outcome, words in _WORDS.items() if self._counts)

    def to_sentence(self) -> str:
        """Return the same for a reader of a report, without a final period."""
        counts = self._counts
        if not counts:
            return ""
        proven = f"The solver proved {counts['optimal']:,} of {count_of(counts.total(), 'placement plan')} optimal"
        others = [text.format(counts[outcome]) for outcome, text in _CLAUSES.items() if counts[outcome]]
        return f"{proven}; it {' and '.join(others)}" if others else proven
