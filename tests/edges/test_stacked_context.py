"""A shutdown ends, also if it is cancelled again. In a process of its own, since a failure is an endless loop."""

import subprocess
import sys
from pathlib import Path

import pytest

import swarmlab

PROGRAM = """
import asyncio
from swarmlab.edges.stacked_context import StackedContext

async def cancel():
    asyncio.current_task().cancel()
    await asyncio.sleep(0)

class Worker(StackedContext):
    async def _start(self, stack):
        group = await stack.enter_async_context(asyncio.TaskGroup())
        group.create_task(asyncio.Event().wait())
        stack.push_async_callback(cancel)

class Daemon(StackedContext):
    async def _start(self, stack):
        stack.callback(print, "closed")
        await stack.enter_async_context(Worker())

async def main():
    try:
        async with Daemon():
            await cancel()
    except asyncio.CancelledError:
        print("cancelled")

asyncio.run(main())
"""


@pytest.mark.quick
def test_a_second_cancellation_during_a_shutdown_ends_it():
    assert subprocess.check_output([sys.executable, "-c", PROGRAM], text=True, timeout=30) == "closed\ncancelled\n"


def test_no_module_creates_the_stack_of_contextlib():
    files = Path(swarmlab.__file__).parent.rglob("*.py")
    assert [file.name for file in files if b"AsyncExitStack()" in file.read_bytes()] == []
