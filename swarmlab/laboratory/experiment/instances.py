"""Finds the instance files of an A/B test whose workload or cluster has `{seed}`, and checks that they differ."""

import glob
import hashlib
import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from swarmlab import api
from swarmlab.edges.recording_file import is_recording
from swarmlab.framework.file_presence import describe_missing
from swarmlab.laboratory.experiment.runs import SEED, fill_seed
from swarmlab.laboratory.traces.files.directories import list_files
from swarmlab.laboratory.traces.files.text_files import open_content
from swarmlab.laboratory.traces.generation.generators import GENERATORS
from swarmlab.laboratory.traces.sources import path_of, split_workload

_SHAPE = re.compile(rf"(\d|{SEED.pattern})+x[^/]*cpu")


class InstanceSet(NamedTuple):
    """The seeds that have files."""

    seeds: range
    #: Whether the files differ. Otherwise they are one instance.
    is_varied: bool
    #: Number of further seeds with a file.
    unused: int


def find_instances(
    texts: Sequence[str], first: int | None, count: int | None, *, may_repeat: bool
) -> InstanceSet | None:
    """Return the instances of these workloads and clusters; None if they name no file with `{seed}`.

    By default, the seeds begin at 0 or 1, and end with the last file.

    Raises:
        NotFound: A seed has no file.
        InvalidSpec: Some instances are identical and others are not, unless they `may_repeat`.
    """
    patterns = {pattern: _list_seeds(pattern) for text in texts for pattern in _list_patterns(text)}
    if not patterns:
        return None
    if first is None:
        first = 0 if all(0 in found for found in patterns.values()) else 1
    last = max([first, *(seed for found in patterns.values() for seed in found)])
    seeds = range(first, first + count if count else last + 1)
    equals: dict[tuple[bytes, ...], list[int]] = {}
    for seed in seeds:
        equals.setdefault(tuple(_hash_instance(pattern, seed) for pattern in patterns), []).append(seed)
    if 1 < len(equals) < len(seeds) and not may_repeat:
        twins = next(group for group in equals.values() if len(group) > 1)
        one, other = (fill_seed(" with ".join(patterns), seed) for seed in twins[:2])
        raise api.InvalidSpec(
            f"{one} and {other} are identical, and so not independent samples; wanted: another instance for each seed"
        )
    return InstanceSet(seeds, len(equals) > 1, len(set().union(*patterns.values()).difference(seeds)))


def to_first_instance(text: str) -> str:
    """Return a workload or cluster with the lowest seed that has a file, for checks that need any one instance."""
    return fill_seed(text, max((min(_list_seeds(pattern), default=1) for pattern in _list_patterns(text)), default=1))


def _list_patterns(text: str) -> Iterator[str]:
    """Yield the paths with `{seed}`: of sources, and those values of settings that match a file."""
    if not SEED.search(text):
        return
    from swarmlab.laboratory.traces.formats.detection import FORMATS  # Generated workloads can save this import.

    for joint, piece in split_workload(text):
        word, _, settings = piece.partition(":")
        if joint == "+" and word not in GENERATORS and not _SHAPE.match(piece):
            path, _, settings = (settings if word in FORMATS else piece).partition("?")
            if SEED.search(path):
                yield path
        values = re.split("[=,&?]", settings)
        paths = (value for value in values if SEED.search(value) and not SEED.fullmatch(value))
        yield from filter(_list_seeds, paths)


def _list_seeds(pattern: str) -> set[int]:
    """Return the seeds for which the path exists, up to its first part with `{seed}`."""
    pattern = os.path.expanduser(pattern)  # noqa: PTH111
    before = SEED.split(pattern)[0]
    rest = pattern.removeprefix(before).partition("/")[0]
    paths = glob.glob(f"{glob.escape(before)}[0-9]*")  # noqa: PTH207
    numbers = {int(match[0]) for path in paths if (match := re.match("[0-9]+", path.removeprefix(before)))}
    return {seed for seed in numbers if _expand(fill_seed(before + rest, seed))}


def _expand(name: str) -> list[Path]:
    return [path] if (path := path_of(name)) else sorted(map(Path, glob.glob(name, recursive=True)))  # noqa: PTH207


def _hash_instance(pattern: str, seed: int) -> bytes:
    """Return a hash of the lines of a file or directory, without the white space at their ends.

    A compressed file is unpacked, since its header has a name and a time.
    """
    name, digest = fill_seed(pattern, seed), hashlib.sha256()
    if not (paths := _expand(name)):
        found = _list_seeds(pattern)
        hint = f"there are {len(found)}, from {min(found)} to {max(found)}" if found else "there is none"
        raise api.NotFound(
            f"{name}: {describe_missing(name)}, wanted: one for each seed; {hint}. "
            "--first-seed and --seeds select the seeds, and {seed:02d} adds leading zeros"
        )
    files = (file for path in paths for file in (list_files(path).files if path.is_dir() else [path]))
    for file in filter(Path.is_file, files):
        try:
            # A recording is compressed under any name.
            with file.open("rb") if is_recording(file) else open_content(file) as lines:
                for line in filter(None, map(bytes.rstrip, lines)):
                    digest.update(line + b"\n")
        except Exception as error:  # Each kind of archive has its own.
            if file in paths:  # A reader reports the files of a directory that it needs.
                raise api.InvalidSpec(f"{file} cannot be read: {error}") from error
    return digest.digest()
