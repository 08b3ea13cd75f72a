"""Flags of the service commands, named as docker's: those of the settings in `swarmlab.settings`, and others."""

import re

from swarmlab.cli.object_arguments import add_change, inspect_arguments, ls_arguments, ps_arguments, rm_arguments  # noqa: F401
from swarmlab.cli.parser import Parser, add_connection, add_waiting
from swarmlab.formats.notation.setting_parsers import PARSERS
from swarmlab.settings import SERVICE_SETTINGS, ServiceSetting, SettingType

CONVERGED = "all tasks run"


def create_arguments(parser: Parser) -> None:
    parser.value("--name", "NAME", "name of the service (default: a random name)")
    parser.value(
        "--mode",
        ("replicated", "global", "replicated-job", "global-job"),
        "replicated (--replicas tasks), global (a task on each node), or a job, whose tasks run once (default "
        "replicated)",
    )
    for setting in _LISTS:
        parser.many(setting.flag, setting.placeholder, setting.help)
    parser.many("--env-file", "FILE", "read environment variables from this file; may be repeated")
    for setting in _SINGLE:
        _declare(parser, setting, f" (default {setting.default})" if setting.default else "")
    _add_request(parser, CONVERGED)
    parser.argument("image", "IMAGE", "image of the containers")
    parser.argument(
        "arguments", "COMMAND ARG...", "command to run instead of that of the image, with its arguments", "..."
    )


def update_arguments(parser: Parser) -> None:
    """Settings without a flag stay as they are. If the settings of its tasks change, the service replaces them
    step by step, as the --update flags say.
    """
    for setting in SERVICE_SETTINGS:
        if setting.is_argument:
            _declare(parser, setting)
    parser.switch("--force", "replace all tasks even if no setting changes")
    parser.switch("--rollback", "restore the previous settings, as 'service rollback'")
    parser.many("--give-up-data", "SLOT", "let this replica, which waits for its local data, start on another node")
    parser.many("--data-node", "SLOT=NODE", "run this replica on this node, and take the data there for its own")
    for setting in _LISTS:
        parser.many(f"{setting.name}-add", setting.placeholder, f"add or replace: {setting.help}")
        parser.many(f"{setting.name}-rm", setting.removed, f"remove: {re.split('[;,]| [(]', setting.help)[0]}")
    for setting in _SINGLE:
        _declare(parser, setting)
    _add_request(parser, "the update is complete")
    parser.argument("service", "SERVICE", "name or id of a service")


_LISTS = tuple(setting for setting in SERVICE_SETTINGS if setting.removed)
#: Those that `service create` and `service update` have under one name.
_SINGLE = tuple(
    setting for setting in SERVICE_SETTINGS if setting.flag and not setting.removed and not setting.is_argument
)


def _declare(parser: Parser, setting: ServiceSetting, default: str = "") -> None:
    """Add the flag of a setting. `default` ends its help text."""
    what = setting.help + default
    if setting.type is SettingType.SWITCH:
        parser.switch(setting.flag, what)
    elif setting.type in (SettingType.CAPABILITIES, SettingType.OPTIONS):
        parser.many(setting.flag, setting.placeholder, what)
    else:
        parser.value(setting.flag, setting.words or setting.placeholder, what, PARSERS.get(setting.type, str))


def _add_request(parser: Parser, until: str) -> None:
    """Add what concerns the request, not the service. `until` ends --wait."""
    parser.switch("--with-registry-auth", "let the nodes pull the image with the credentials of docker login")
    parser.switch("--no-resolve-image", "keep the tag of the image, and request no digest from its registry")
    add_waiting(parser, until)


def logs_arguments(parser: Parser) -> None:
    add_connection(parser)
    parser.switch("-f, --follow", "then show new lines until Ctrl-C")
    parser.value("-n, --tail", "N|all", "only the last N lines of each task (default all)")
    parser.value("--since", "TIME", "only lines since this time: 10m (ago), or 2026-01-31T12:00:00Z")
    parser.switch("-t, --timestamps", "show the time of each line")
    parser.switch("--raw", "print the lines without the names of their tasks")
    parser.switch("--no-trunc", "do not shorten task ids")
    parser.switch("--no-task-ids", "omit task ids")
    parser.argument("source", "SERVICE|TASK", "name or id of a service or task, or SERVICE.SLOT")


def rollback_arguments(parser: Parser) -> None:
    add_change(parser, None)


def scale_arguments(parser: Parser) -> None:
    add_waiting(parser, CONVERGED)
    parser.argument("scales", "SERVICE=N", "name or id of a service, and its new number of tasks", "+")
