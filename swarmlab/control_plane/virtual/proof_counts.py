"""Counts the outcomes of the proofs in the log of a simulation."""

from collections import Counter
from collections.abc import Mapping
from typing import Any

from swarmlab.plugin import NOT_SEARCHED

_WORDS = {"optimal": "proven best", "better": "improved", "greedy": "not improved", NOT_SEARCHED: NOT_SEARCHED}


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
