"""Reads the options of Slurm's jobs from the column `SubmitLine`, and from the other columns that show them."""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import lru_cache
from itertools import compress

from swarmlab.laboratory.traces.notes import (
    NoteCode,
)
from swarmlab.laboratory.traces.tables.tables import TextTable

_SHORT = {"d": "dependency", "a": "array", "p": "partition", "C": "constraint", "G": "gpus"}
_SHORT |= {"w": "nodelist", "F": "nodefile", "x": "exclude", "L": "licenses", "n": "ntasks", "N": "nodes"}
_LONG = (*_SHORT.values(), "nice", "exclusive", "gres", "gpus-per-node", "gpus-per-task", "wrap")
#: Options that change where or when Slurm starts a job.
_NOT_MODELLED = (
    *("nodelist", "nodefile", "exclude", "licenses", "reservation", "time-min", "deadline", "contiguous", "switches"),
    *("prefer", "priority"),
)
#: Options that set the number of a job's nodes, or its share of each.
_PER_NODE = (
    *("nodes", "nodelist", "nodefile", "ntasks-per-node", "tasks-per-node", "ntasks-per-socket", "mincpus"),
    *("spread-job", "gres", "gpus-per-node"),
)
#: Options that the next word does not belong to.
_SWITCH = re.compile(
    r"-[HOQWEIKXZklsuv]+|--(parsable|hold|exclusive|nice|(no-)?requeue|wait|quiet|verbose|contiguous|overcommit|pty|x11"
    r"|oversubscribe|no-kill|no-shell|spread-job|use-min-nodes|get-user-env|ignore-pbs|reboot|propagate|label|unbuffered"
    r"|preserve-env|multi-prog|overlap|exact|(no-)?bell|immediate|kill-on-bad-exit|kill-command)"
)
_CONDITIONS = re.compile(r"((after(ok|any|notok|corr|burstbuffer)?(:[0-9_*]+(\+[0-9]{1,7})?)+|singleton)([,?]|$))+")
_GPU_KIND = re.compile(r"gpu:([^:=,]*[^:=,0-9][^:=,]*)")


def add_options(table: TextTable) -> None:
    """Add those of `DETAIL_COLUMNS` that the log has values for."""

    def add(column: str, cells: Sequence[str]) -> None:
        if any(cells):
            table.add_column(column, [own or cell for own, cell in zip(table.texts(column), cells, strict=True)])

    lines = table.texts("submitline")
    options = list(map(_read_options, lines))
    for column in ("dependencies", "throttle", "nice", "exclusive", "features", "gpu_kind"):
        add(column, [own[column] for own in options])
    # A plugin of the site, or an administrator, may have sent a job to another partition than those that it requested.
    pairs = zip((own["queues"] for own in options), table.peek("queue"), strict=True)
    add("queues", [asked if actual in ("", *asked.split(",")) else "" for asked, actual in pairs])
    if unused := Counter(name for own in compress(options, table.good.tolist()) for name in own["unused"].split()):
        counts = ", ".join(f"--{name} ({count:,})" for name, count in sorted(unused.items()))
        table.remark(f"options of jobs that are not modeled: {counts}", NoteCode.UNMODELED_INPUT)
    add("array", [job.partition("_")[0] if "_" in job else "" for job in table.texts("jobid")])
    # AllocTRES has the kind that a job got, even if any would have done.
    columns = ("reqtres",) if "reqtres" in table else ("reqgres", "alloctres")
    for column in columns:
        cells = zip(table.peek(column), options, strict=True)
        add("gpu_kind", ["" if own["gpu_kind"] else _find_gpu_kind(cell) for cell, own in cells])
    if "gpu_kind" in table:
        table.add_column("gpu_kind", [kind.strip("*") for kind in table.texts("gpu_kind")])
    add("queues", [cell if "," in cell else "" for cell in table.peek("queue")])


def allows_any_nodes(line: str) -> bool:
    """Return whether a submit line names a number of tasks, and nothing that fixes their nodes."""
    options = _split_options(line)
    return "ntasks" in options and options.keys().isdisjoint(_PER_NODE)


@lru_cache(1 << 10)
def _read_options(line: str) -> Mapping[str, str]:
    """Return {column: cell}, and the "unused" options. The kind of GPU is "*" if any kind will do."""
    options = _split_options(line)
    needs, nice = options.get("dependency", ""), options.get("nice", "0") or "100"
    if re.fullmatch("[0-9][0-9_,]*", needs):
        needs = "afterany:" + needs.replace(",", ":")
    throttle = options.get("array", "").partition("%")[2]
    gpus = ",".join(f"gpu:{value}" for name, value in options.items() if name.startswith("gpus"))
    gpus += "," + options.get("gres", "")
    unused = [name for name in _NOT_MODELLED if name in options]
    if options.get("exclusive") in ("user", "mcs", "topo"):
        unused.append(f"exclusive={options['exclusive']}")
    return {
        "unused": " ".join(unused),
        "dependencies": needs if _CONDITIONS.fullmatch(needs) else "",
        "throttle": throttle if throttle.isdecimal() else "",
        "nice": nice if re.fullmatch("[-+]?[1-9][0-9]*", nice) else "",
        "exclusive": "yes" if options.get("exclusive") == "" else "",
        "features": options.get("constraint", ""),
        "queues": options["partition"] if "," in options.get("partition", "") else "",
        "gpu_kind": _find_gpu_kind(gpus) or ("*" if "gpu" in gpus else ""),
    }


def _find_gpu_kind(text: str) -> str:
    kinds = set(_GPU_KIND.findall(text))
    return kinds.pop() if len(kinds) == 1 else ""


def _split_options(line: str) -> dict[str, str]:
    """Return {long name: value} of the options before the script, whose own arguments may look the same.

    Slurm drops the quotes around the command of `--wrap`. So after it, only `--NAME=VALUE` counts.
    """
    options: dict[str, str] = {}
    words = iter(line.split()[1:])
    for word in words:
        if "wrap" in options:
            name, sign, value = word.removeprefix("--").partition("=")
            if sign and word.startswith("--"):
                options.setdefault(name, value)
            continue
        if not word.startswith("-"):
            break
        if word.startswith("--"):
            name, sign, value = word[2:].partition("=")
            name = next((whole for whole in _LONG if whole.startswith(name) and len(name) > 2), name)
        else:
            name, sign, value = _SHORT.get(word[1:2], word), "", word[2:]
        options[name] = (value if sign or value or _SWITCH.fullmatch(word) else next(words, "")).strip("\"'")
    return options
