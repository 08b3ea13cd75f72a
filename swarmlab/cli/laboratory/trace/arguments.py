"""Flags of the trace commands."""

from swarmlab.cli.parser import Parser, add_output
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.numbers import count

_WORKLOAD = (
    "WORKLOAD is a file or directory, FORMAT:PATH, or a generator such as poisson:rate=5/s,lifetime=10m. ' + ' joins\n"
    "several workloads; transforms follow after '|': 'azure:DIR | slice:0h-24h | thin:0.5'. 'swarmlab trace import'\n"
    "lists the formats, 'swarmlab trace generate' the generators and transforms. See also 'swarmlab help workloads'."
)


def import_arguments(parser: Parser) -> None:
    parser.explain(_WORKLOAD)
    parser.explain(
        "FILE is written as JSON (.json), as one table (.csv), or otherwise as a directory of tables. A further "
        "suffix such as .gz or .zst compresses the file."
    )
    _seed(parser)
    parser.switch("--strict", "write nothing if a row cannot be read; exit code 7")
    parser.argument("workload", "WORKLOAD", "workload to convert; without it, list the formats", "?")
    parser.argument("file", "FILE", "file or directory to write", "?")
    parser.checks.append(_both)


def generate_arguments(parser: Parser) -> None:
    """GENERATOR is NAME:KEY=VALUE,..., with transforms after '|'. The output is reproducible for a given seed. FILE is
    written as JSON (.json), as one table (.csv), or otherwise as a directory of tables. A further suffix such as .gz
    or .zst compresses the file.
    """
    _seed(parser)
    parser.argument("workload", "GENERATOR", "generator to use; without it, list generators and transforms", "?")
    parser.argument("file", "FILE", "file or directory to write", "?")
    parser.checks.append(_both)


def info_arguments(parser: Parser) -> None:
    _reading(parser)
    parser.value(
        "--cluster",
        "MACHINES",
        "compare the demand with these nodes, such as 100x16cpu/64GiB (default: the workload's)",
    )


def show_arguments(parser: Parser) -> None:
    _reading(parser)


def _reading(parser: Parser) -> None:
    parser.explain(_WORKLOAD)
    _seed(parser)
    add_output(parser)
    parser.argument("workload", "WORKLOAD", "workload to read")


def _seed(parser: Parser) -> None:
    parser.value("--seed", "N", "random seed (default 0)", count)


def _both(options: object) -> None:
    if getattr(options, "workload", "") and not getattr(options, "file", ""):
        raise UsageError(
            "FILE is missing after the workload; 'swarmlab trace info' shows a workload without writing a file"
        )
