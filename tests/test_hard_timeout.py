"""No test can hang a whole run."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.waiting import PATIENCE_SECONDS

STUBBORN = """
import contextlib, time

def hang():
    while True:
        with contextlib.suppress(BaseException):
            time.sleep(9)

def test_it(request):
    {}
"""


@pytest.mark.long
@pytest.mark.parametrize("body", ["hang()", "request.addfinalizer(hang); assert False"])
def test_a_test_that_swallows_its_timeout_is_ended(tmp_path, body):
    (tmp_path / "test_it.py").write_text(STUBBORN.format(body))
    command = [sys.executable, "-m", "pytest", "-p", "timeout", "-p", "support.suite.hard_timeout", "--timeout=2"]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parent), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=PATIENCE_SECONDS
    )
    assert (done.returncode, " in hang" in done.stderr) == (1, True), done
