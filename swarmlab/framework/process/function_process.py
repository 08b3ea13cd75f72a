"""Calls a function in a process of its own."""

import json
from pathlib import Path
from typing import Any

from swarmlab.framework.process import message_socket
from swarmlab.framework.process.message_socket import MessageSocket, time_limit
from swarmlab.framework.process.owned_process import OwnedProcess, Program


class FunctionProcess:
    """Calls a function of a Python file in a process of its own, so that it cannot block, crash or slow down this one.

    The process starts at once, runs the file as a program, and serves one call at a time. Arguments and results are
    JSON values. What the function prints goes to standard error. The process ends with this object, and with this
    process. The next call after a failure, or in a fork, starts a new one.

    Args:
        file: The Python file.
        function: Name of the function. It takes one argument.
        python: The interpreter; "": that of this process.

    Raises:
        OSError: The process cannot be started.
    """

    def __init__(self, file: Path, function: str, python: str = "") -> None:
        self.file = file
        words = message_socket.__file__, str(file), function
        # A strategy in a simulation cannot leave its group.
        self._program = Program(words, python, group="inherited")
        self._start()

    def call(self, argument: Any, seconds: float | None = None) -> Any:
        """Return the result of the function. `seconds`: time limit; None: none.

        Raises:
            RuntimeError: The function raised an exception.
            TimeoutError: It gave no result in this time. The process was ended.
            EOFError: The process ended.
        """
        if not self._process.is_running:
            self._start()
        process = self._process
        limit = None if seconds is None else time_limit(seconds)
        try:
            self._messages.send(json.dumps(argument, separators=(",", ":")).encode(), seconds)
            data = self._messages.receive(limit)
        except TimeoutError:
            process.end()
            raise TimeoutError(f"nothing came for {seconds:g} s") from None
        except ConnectionError:
            data = None
        if data is None:
            process.wait(1.0)  # It has closed the connection, and may be about to end.
            process.end()
            raise EOFError(f"it ended with exit code {process.wait(0)}")
        answer = json.loads(data)
        if "error" in answer:
            raise RuntimeError(answer["error"])
        return answer["result"]

    def close(self) -> None:
        """End the process."""
        self._process.end()

    def _start(self) -> None:
        self._process = OwnedProcess(self._program.start)
        self._messages = MessageSocket(self._process.connection)
