"""Splits a `slurm.conf`, or the output of `scontrol show`, into records, and expands lists of hosts."""

import math
import re
from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import NamedTuple

from swarmlab import api
from swarmlab.api.text_encoding import decode_text
from swarmlab.formats.notation.file_reads import report_read
from swarmlab.framework.file_presence import find_stat_error, may_be_file
from swarmlab.laboratory.traces.files.text_files import read_text
from swarmlab.laboratory.traces.nodes.machines import MAX_MACHINES

#: A blank may stand on both sides of "=", and a value may be empty.
_PAIR = re.compile(r'(?<!\S)([A-Za-z][\w/\[\]]*)\s*=(?:\s+(?![A-Za-z]\w*=))?("[^"]*"|\S*)')
#: A line of `scontrol show config`, whose value may have "=" and blanks.
_SHOWN_SETTING = re.compile(r"(\w+)\s+= (.*)")
#: A list of scheduling whose further items would be lost.
_SPLIT_LIST = re.compile(r'((?:Priority|Sched|Select|AccountingStorageE)\w*)=\s*[^\s"]+(,\s|\s+,)', re.IGNORECASE)
_INCLUDE = re.compile(r"include\s+(.+)", re.IGNORECASE)
_TEMPLATE = re.compile(r"\{\{|\{%|<%")
_SHOWN = re.compile(r"^Configuration data as of|\b(CPUTot|TotalCPUs)=", re.MULTILINE)
_NO_VALUES = ("(null)", "N/A")
#: First keys of the lines that describe an object, not the whole cluster.
OBJECTS = ("nodename", "partitionname", "nodeset", "downnodes", "frontendname")
_OBJECT = re.compile(rf"\s*({'|'.join(OBJECTS)})=", re.IGNORECASE)
#: Maximum number of includes, at all depths together.
MAX_INCLUDES = 1000


class ConfRecord(NamedTuple):
    """The pairs of a line, with the lines that continue it."""

    #: FILE:LINE
    where: str
    #: {key in lower case: value}
    values: dict[str, str]

    @property
    def kind(self) -> str:
        """The first key."""
        return next(iter(self.values))

    @property
    def is_shown(self) -> bool:
        """Whether it is a node or partition that `scontrol` has printed."""
        return "cpualloc" in self.values or "totalcpus" in self.values


def read_records(path: Path) -> list[ConfRecord]:
    """Return the records of a file and of those that it includes. Raises NotFound and InvalidSpec."""
    records: list[ConfRecord] = []
    included: list[Path] = []

    def read(file: Path, parents: tuple[Path, ...]) -> None:
        report_read(file)
        text = _read_included(file) if parents else read_text(file, note=lambda _: None)
        is_shown = _SHOWN.search(re.sub("#.*", "", text)) is not None
        for number, line in _join_lines(text, is_shown=is_shown):
            where = f"{file}:{number}"
            if include := _INCLUDE.fullmatch(line):
                for other in _find_includes(include[1].strip('"'), file, records, where):
                    included.append(other)
                    if other.resolve() in (*parents, file.resolve()):
                        raise api.InvalidSpec(f"{where}: {other} includes itself")
                    if len(included) > MAX_INCLUDES:
                        raise api.InvalidSpec(f"{where}: too many includes, wanted: at most {MAX_INCLUDES:,}")
                    read(other, (*parents, file.resolve()))
            elif values := _parse_line(line, where, is_shown=is_shown):
                records.append(ConfRecord(where, values))

    read(path, ())
    return records


def _read_included(file: Path) -> str:
    """Return the text of an included file. It may be empty, and its comments may have any bytes."""
    try:
        return decode_text(file.read_bytes(), file, strict=False)
    except OSError as error:
        raise api.InvalidSpec(f"{file}: {error.strerror}") from error


def _join_lines(text: str, *, is_shown: bool) -> Iterator[tuple[int, str]]:
    """Yield whole lines without comments. A backslash continues a line.

    In the output of `scontrol`, all pairs up to the next object or empty line do: pasted text may lack its indents.
    """
    first, parts, continues = 0, list[str](), False
    for number, raw in enumerate(text.splitlines(), 1):
        line = raw if is_shown else re.split(r"(?<!\\)#", raw, maxsplit=1)[0].rstrip()
        if is_shown and not continues:
            line = "" if line.lstrip().startswith("#") else f" {line.strip()}"
            is_further = raw[:1].isspace() or re.match(r"\w+=", raw)
            continues = bool(parts and is_further and _OBJECT.match(parts[0]) and not _OBJECT.match(line))
        if not continues:
            yield first, "".join(parts).strip()
            first, parts = number, []
        continues = line.endswith("\\")
        parts.append(line.removesuffix("\\"))
    yield first, "".join(parts).strip()


def _parse_line(line: str, where: str, *, is_shown: bool) -> dict[str, str]:
    """Return the pairs of a line. Errors do not quote it, since it may have a password."""
    if not is_shown and _TEMPLATE.search(line):
        raise api.InvalidSpec(f"{where}: a placeholder of a template, wanted: the file that Slurm reads")
    setting = _SHOWN_SETTING.fullmatch(line)
    pairs = [(setting[1], setting[2].strip())] if setting and setting[1].lower() not in OBJECTS else _PAIR.findall(line)
    if not is_shown and line and not _PAIR.match(line):
        raise api.InvalidSpec(f"{where}: no setting, wanted: KEY=VALUE or Include FILE")
    if not is_shown and pairs and pairs[0][0].lower() in OBJECTS and (rest := _PAIR.sub("", line).split()):
        raise api.InvalidSpec(f"{where}: {rest[0][:40]!r}, wanted: KEY=VALUE, and lists without blanks")
    if not is_shown and (split := _SPLIT_LIST.match(line)):
        raise api.InvalidSpec(f"{where}: {split[1]} has a blank beside a comma, wanted: a list without blanks")
    values: dict[str, str] = {}
    for key, value in pairs:
        # Free texts, such as the reason of a drain, come last in the output of `scontrol`.
        if not is_shown or key.lower() not in values:
            values[key.lower()] = "" if value in _NO_VALUES else value.strip('"')
    return values


def _find_includes(name: str, file: Path, records: list[ConfRecord], where: str) -> list[Path]:
    """Return the files of an include. A copy beside `file` comes first, since a site is often read elsewhere."""
    if "%c" in name:
        clusters = [record.values["clustername"] for record in records if "clustername" in record.values]
        name = name.replace("%c", clusters[-1]) if clusters else name
    named = Path(name)
    tails = [Path(*named.parts[cut:]) for cut in range(1, len(named.parts))] if named.is_absolute() else []
    for path in (file.parent / tail for tail in (*tails, named)):
        if "*" in path.name and (files := list(filter(may_be_file, sorted(path.parent.glob(path.name))))):
            return files
        if path.is_file():
            return [path]
    problem = f"cannot be examined: {reason}" if (reason := find_stat_error(file.parent / named)) else "does not exist"
    raise api.NotFound(f"{where}: includes {name}, which {problem}; copy it into the directory of {file}")


def expand_hosts(hosts: str) -> list[str]:
    """Return the names of a list such as `c[01-03,7],rack[1-2]n[1-4]`. Raises ValueError with what is wanted."""
    wanted = "names such as c[01-04,09],gpu1"
    if re.search(r"[\[\]]", re.sub(r"\[[^\[\]]*\]", "", hosts)):
        raise ValueError(wanted)
    names: list[str] = []
    for host in re.findall(r"(?:[^,\s\[]|\[[^\]]*\])+", hosts):
        pieces = re.split(r"[\[\]]", host)
        #: For each pair of brackets: (width, numbers) of its ranges.
        brackets: list[list[tuple[int, range]]] = []
        for inside in pieces[1::2]:
            brackets.append([])
            for part in inside.split(","):
                span = re.fullmatch(r"([0-9]{1,18})(?:-([0-9]{1,18}))?", part)
                if span is None or not (numbers := range(int(span[1]), int(span[2] or span[1]) + 1)):
                    raise ValueError(wanted)
                brackets[-1].append((len(span[1]), numbers))
        if len(names) + math.prod(sum(len(numbers) for _, numbers in spans) for spans in brackets) > MAX_MACHINES:
            raise ValueError(f"at most {MAX_MACHINES:,} nodes")
        choices = [[piece] for piece in pieces]
        choices[1::2] = [[f"{n:0{width}}" for width, numbers in spans for n in numbers] for spans in brackets]
        names += map("".join, product(*choices))
    return names
