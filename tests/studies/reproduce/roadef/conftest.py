"""Compiles the kernel in one test process, while the others wait for it."""

import random

import pytest

from swarmlab.studies.reproduce.roadef.state import SearchState
from swarmlab.studies.reproduce.roadef.synthetic import synthetic_instance
from swarmlab.studies.reproduce.roadef_runs import compile_once


@pytest.fixture(scope="session", autouse=True)
def _compiled() -> None:
    with compile_once():
        SearchState(*synthetic_instance(4, 12, 0, resources=4), random.Random(0))
