"""Answers and errors of Docker's API."""

from typing import Any, NamedTuple

import msgspec
from aiohttp import web


class DockerAnswer(NamedTuple):
    """An answer: a status, and a value for `msgspec.json.encode`, or None for an empty body."""

    status: int = 200
    value: Any = None


class DockerError(Exception):
    """An error with the status and text of a Docker Engine, for requests that never reach the control API."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


def to_response(answer: DockerAnswer) -> web.Response:
    """Return the response with an answer."""
    if answer.value is None:
        return web.Response(status=answer.status)
    return web.Response(
        status=answer.status, body=msgspec.json.encode(answer.value) + b"\n", content_type="application/json"
    )
