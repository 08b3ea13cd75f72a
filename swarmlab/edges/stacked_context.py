"""Async contexts that start several things and end them in reverse order."""

from abc import ABC, abstractmethod
from contextlib import AsyncExitStack
from typing import Any, Self


class CleanupStack(AsyncExitStack):
    """An `AsyncExitStack` whose errors have no cycle in their chain of `__context__`.

    If a second cancellation interrupts an exit, a `TaskGroup` raises it again, and contextlib makes it its own context.
    An outer stack would follow that chain forever.
    """

    async def __aexit__(self, *failure: Any) -> bool | None:
        try:
            return await super().__aexit__(*failure)
        except BaseException as error:
            chain = [error]
            while (context := chain[-1].__context__) is not None and context not in chain:
                chain.append(context)
            chain[-1].__context__ = None
            raise


class StackedContext(ABC):
    """An async context. On exit, and if its start fails, all that `_start` put on the stack ends in reverse order."""

    _stack: AsyncExitStack

    async def __aenter__(self) -> Self:
        async with CleanupStack() as stack:
            await self._start(stack)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *failure: object) -> None:
        await self._stack.aclose()  # Without the failure, which a `TaskGroup` would wrap.

    @abstractmethod
    async def _start(self, stack: AsyncExitStack) -> None:
        """Start, and put on the stack all that must end."""
