"""The flag `--kube [CONTEXT]`, whose optional value must not take an argument of the command."""

import re
import shlex
from functools import partial

from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import quote

KUBE = "--kube"
#: The commands that take the flag.
_WORDS = r"attach|status|explain|top|doctor|plugin (?:ls|disable|enable)|rebalance \w+"
#: One of them in quotes: its words, and the rest.
_COMMAND = re.compile(rf"'(swarmlab (?:{_WORDS}))((?: [^']*)?)'")


def with_kube_flag(text: str, context: str | None) -> str:
    """Return the text with this value of the flag in its quoted commands, so that they work as typed."""
    if context is None:
        return text
    flag = f"{KUBE}={shlex.quote(context)}" if context else KUBE
    return _COMMAND.sub(lambda command: f"'{command[1]}{command[2].replace(f' {KUBE}', '')} {flag}'", text)


def add_kube(parser: Parser, what: str = "use", *, beside_arguments: bool = False) -> None:
    """Add --kube. Its value is None without the flag, and empty for the current context.

    Args:
        parser: That of the command.
        what: What the command does with the cluster.
        beside_arguments: The command takes arguments together with the flag. The word after the flag then is its
            value only if the kubeconfig has such a context.
    """
    text = f"{what} the Kubernetes cluster of this kubeconfig context (default: the current one)"
    if beside_arguments:
        text += "; a word that names no context is an argument"
        parser.rewrites.append(partial(_separate_argument, parser))
    parser.add_argument(KUBE, nargs="?", const="", default=None, metavar="CONTEXT", help=text)


def _separate_argument(parser: Parser, words: list[str]) -> list[str]:
    """Return the words with an empty value of the flag if an argument follows it."""
    if KUBE not in words[:-1]:
        return words
    place = words.index(KUBE)
    word = words[place + 1]
    if word.startswith("-") and word != "-":
        return words
    from swarmlab.edges.kubernetes import list_contexts

    if word in list_contexts():
        parser.remark = f"{quote(word)} was read as a context of the kubeconfig; as an argument, put it before {KUBE}"
        return words
    parser.remark = f"{quote(word)} was read as an argument, since the kubeconfig has no such context"
    return [*words[:place], f"{KUBE}=", *words[place + 1 :]]
