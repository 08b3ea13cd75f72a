"""Reads the parameters of a user's function or class."""

import inspect
from annotationlib import Format
from collections.abc import Callable


def read_signature(function: Callable[..., object]) -> inspect.Signature:
    """Return the signature, also if an annotation has a name that only type checkers import."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)
