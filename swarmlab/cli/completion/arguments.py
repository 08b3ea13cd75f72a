"""Flags of `completion`."""

from swarmlab.cli.parser import Parser

SHELLS = ("bash", "fish", "zsh")


def completion_arguments(parser: Parser) -> None:
    parser.explain(
        "Load it with:\n"
        "  bash:  source <(swarmlab completion bash)\n"
        "  zsh:   source <(swarmlab completion zsh)\n"
        "  fish:  swarmlab completion fish | source"
    )
    parser.add_argument("shell", metavar="SHELL", choices=SHELLS, help=", ".join(SHELLS))
