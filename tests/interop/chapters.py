"""Chapters as cases of a test."""

from collections.abc import Callable, Sequence

import pytest


def parametrize_chapters(chapters: Sequence[Callable[..., None]], short: Sequence[str]) -> pytest.MarkDecorator:
    """Return the decorator that gives a test each chapter. Those that `short` does not name get the marker `long`."""
    names = [chapter.__name__ for chapter in chapters]
    assert set(short) <= set(names), f"no such chapters: {sorted(set(short) - set(names))}"
    cases = [
        pytest.param(chapter, id=name, marks=() if name in short else pytest.mark.long)
        for name, chapter in zip(names, chapters, strict=True)
    ]
    return pytest.mark.parametrize("chapter", cases)
