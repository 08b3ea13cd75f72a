"""Flags of the stack commands."""

from swarmlab.cli.object_arguments import KINDS, add_names, ls_arguments, ps_arguments, rm_arguments  # noqa: F401
from swarmlab.cli.parser import Parser, add_listing, add_waiting
from swarmlab.cli.service.arguments import CONVERGED


def add_image_flags(parser: Parser) -> None:
    """Add the flags about registries, which a deployment and its prediction share."""
    parser.switch("--with-registry-auth", "send the registry credentials from 'docker login' to the nodes")
    parser.value(
        "--resolve-image",
        ("always", "changed", "never"),
        "when to resolve image tags to digests; changed means a new name or tag (default always)",
    )


def deploy_arguments(parser: Parser) -> None:
    parser.many(
        "-c, --compose-file",
        "FILE",
        "Compose file, or - for standard input; if repeated, later files override earlier ones",
    )
    parser.switch("--prune", "remove services of the stack that are not in the file")
    add_image_flags(parser)
    add_waiting(parser, CONVERGED)
    add_names(parser, None)


def services_arguments(parser: Parser) -> None:
    add_listing(parser, KINDS["service"].filters)
    add_names(parser, None)
