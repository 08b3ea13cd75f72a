"""Fault injection in clusters of 1 to 9 members: safety at every step, and convergence after the faults."""

import pytest
from fault_injection import run_seed

STEPS = 350


@pytest.mark.search(60)
def test_clusters_stay_safe_under_faults_and_recover(seed: int) -> None:
    """Checks election safety, leader append-only, log matching, leader completeness, state machine safety and reads.

    `run_seed(seed, STEPS, print)` prints the transcript.
    """
    run_seed(seed, STEPS)
