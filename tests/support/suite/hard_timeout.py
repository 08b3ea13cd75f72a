"""Ends the process of a test that outlasts its timeout, and prints the stacks of its threads.

pytest-timeout raises an exception, so that fixtures can clean up. But an exit stack or an event loop can swallow that.
"""

import faulthandler
import os
import sys
from functools import partial

import pytest

#: Longest time for the cleanup after a timeout.
GRACE_SECONDS = 60
_STDERR, _SECONDS = pytest.StashKey[int](), pytest.StashKey[float]()


def pytest_sessionstart(session):
    session.stash[_STDERR] = os.dup(sys.__stderr__.fileno())  # That of a test is captured.
    session.config.add_cleanup(partial(os.close, session.stash[_STDERR]))


def _start_timer(node):
    if _SECONDS in node.stash and not node.config.option.usepdb:
        faulthandler.dump_traceback_later(node.stash[_SECONDS], exit=True, file=node.session.stash[_STDERR])


@pytest.hookimpl(tryfirst=True)
def pytest_timeout_set_timer(item, settings):
    item.stash[_SECONDS] = settings.timeout + min(settings.timeout, GRACE_SECONDS)
    _start_timer(item)


@pytest.hookimpl(trylast=True)
def pytest_exception_interact(node):
    """Limit the teardown of a failed test, for which pytest has cancelled all timers."""
    _start_timer(node)


def pytest_runtest_logfinish():
    faulthandler.cancel_dump_traceback_later()
