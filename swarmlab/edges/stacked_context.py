"""Base class of async contexts that start several things and end them in reverse order."""

from abc import ABC, abstractmethod
from contextlib import AsyncExitStack
from typing import Self


class StackedContext(ABC):
    """An async context. On exit, and if its start fails, all that `_start` put on the stack ends in reverse order."""

    _stack: AsyncExitStack

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as stack:
            await self._start(stack)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *failure: object) -> None:
        await self._stack.aclose()

    @abstractmethod
    async def _start(self, stack: AsyncExitStack) -> None:
        """Start, and put on the stack all that must end."""
