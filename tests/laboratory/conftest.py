"""Fixtures of the tests of experiments."""

import pytest


@pytest.fixture
def table(tmp_path):
    """Return a function that writes lines to a file, and returns its path."""

    def write(*lines, name="tasks.csv"):
        (tmp_path / name).write_text("\n".join(lines) + "\n")
        return str(tmp_path / name)

    return write
