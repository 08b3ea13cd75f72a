"""Shell completion: the scripts that shells load, and the candidates for a command line.

Names come from the file that a running cluster keeps beside its socket (`names.py`), so that completion
needs no connection.
"""

import argparse
import re
import shlex
from itertools import pairwise

from swarmlab.cli.commands import BY_WORDS, FIRST_WORDS, Command, find, split_socket, verbs
from swarmlab.cli.connection.kube_flag import KUBE
from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.parser import Parser
from swarmlab.formats.notation.errors import UsageError

SCRIPTS = {
    "bash": """\
_swarmlab_complete() {
    local IFS=$'\\n' words=("${COMP_WORDS[@]:1:COMP_CWORD}")
    local line="${COMP_LINE:0:COMP_POINT}" current="${COMP_WORDS[COMP_CWORD]}"
    COMPREPLY=($(swarmlab __complete "${words[@]}" 2>/dev/null))
    if [[ ${#COMPREPLY[@]} -eq 1 && ${COMPREPLY[0]} == *= ]]; then compopt -o nospace 2>/dev/null; fi
    if [[ ${#COMPREPLY[@]} -eq 0 ]]; then COMPREPLY=($(compgen -f -- "$current")); fi
}
complete -F _swarmlab_complete swarmlab
""",
    "zsh": """\
#compdef swarmlab
_swarmlab() {
    local -a found
    found=("${(@f)$(swarmlab __complete "${words[@]:1:$((CURRENT-1))}" 2>/dev/null)}")
    found=(${found:#})
    if (( ${#found} )); then compadd -Q -- "${found[@]}"; else _files; fi
}
compdef _swarmlab swarmlab
""",
    "fish": """\
function __swarmlab_complete
    set -l words (commandline -opc) (commandline -ct)
    swarmlab __complete $words[2..-1] 2>/dev/null
end
complete -c swarmlab -a '(__swarmlab_complete)'
""",
}


def completion(options: argparse.Namespace) -> int:
    """Print the completion script."""
    print(SCRIPTS[options.shell], end="")
    return Exit.OK


def complete(words: list[str]) -> int:
    """Print the candidates for the last of `words`, one a line."""
    for word in candidates(words or [""]):
        print(word)
    return Exit.OK


def candidates(words: list[str]) -> list[str]:
    """Return the candidates for the last of `words`, sorted; none if it is a file name or free text."""
    typed, current = words[:-1], words[-1]
    if current == "=":  # bash splits words at "=", and the cursor is directly after it
        typed, current = words, ""
    if typed == ["help"]:
        from swarmlab.cli.help_topics import list_topics

        return sorted(word for word in (*FIRST_WORDS, *list_topics()) if word.startswith(current))
    socket = ""
    for word, following in pairwise([*typed, ""]):
        if word.startswith("--socket"):
            socket = word.partition("=")[2] or following
    try:
        command, group, rest = find(split_socket(typed)[1])
    except UsageError:
        return []
    if command is None and not group and (rest or current.startswith("-")):
        command = BY_WORDS["run"]
    found = (
        _arguments(command, rest, current, socket) if command is not None else verbs(group) if group else FIRST_WORDS
    )
    return sorted(word for word in found if word.startswith(current))


def _arguments(command: Command, rest: list[str], current: str, socket: str) -> list[str]:
    parser = Parser(f"swarmlab {command.words}", command.summary)
    command.declare(parser)
    flag, sign, _ = current.partition("=")
    if flag.startswith("-") and sign:
        return [f"{flag}={word}" for word in _values(parser, flag, socket)]
    previous = rest[-1] if rest else ""
    if previous == "=":
        previous = rest[-2] if len(rest) > 1 else ""
        if not previous.startswith("-"):
            return []
    action = parser._option_string_actions.get(previous)
    # The value of --kube is optional.
    if action is not None and action.nargs != 0 and not (previous == KUBE and current.startswith("-")):
        return _values(parser, previous, socket)
    if current.startswith("-"):
        return [flag for flag in parser.flags() if flag.startswith("--")]
    positional = next((action for action in parser._actions if not action.option_strings and action.choices), None)
    if positional is not None:
        return [str(choice) for choice in positional.choices or ()]
    if not command.completes:
        return []
    names = [name for name in _names(command.completes, socket) if name not in rest]
    return [f"{name}=" for name in names] if command.words == "service scale" else names


#: Flags whose candidates are the names of objects, and those with the names of strategies.
_OBJECT_FLAG = re.compile("--(secret|config|network)(-add|-rm)?")
_STRATEGY_FLAGS = ("--strategy", "--strategies", "--baseline", "--candidate")


def _values(parser: Parser, flag: str, socket: str) -> list[str]:
    action = parser._option_string_actions.get(flag)
    if action is None:
        return []
    if action.choices:
        return [str(choice) for choice in action.choices]
    if flag == KUBE:
        return _contexts()
    if flag in _STRATEGY_FLAGS:
        return _names("strategy", socket)
    named = _OBJECT_FLAG.fullmatch(flag)
    return _names(named[1], socket) if named else []


def _contexts() -> list[str]:
    """Return the contexts of the kubeconfig that a shell takes as they are."""
    from swarmlab.edges.kubernetes import KubernetesError, list_contexts

    try:
        return [name for name in list_contexts() if shlex.quote(name) == name]
    except KubernetesError:  # The command itself reports it.
        return []


def _names(kind: str, socket: str) -> list[str]:
    from swarmlab.cli.completion.names import read_names

    names = read_names(kind, socket)
    if kind == "strategy" and not names:  # No cluster runs. Those installed here are known without one.
        from swarmlab.cli.strategy.commands import installed

        names = sorted(one.name for one in installed(()))
    return names
