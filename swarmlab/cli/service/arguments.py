"""Flags of the service commands, named as docker's: those of the settings in `swarmlab.settings`, and others."""

import argparse
import re
import sys

from swarmlab.cli.object_arguments import add_change, inspect_arguments, ls_arguments, ps_arguments, rm_arguments  # noqa: F401
from swarmlab.cli.parser import Parser, add_connection, add_waiting
from swarmlab.formats.notation.setting_parsers import PARSERS
from swarmlab.settings import SERVICE_SETTINGS, ServiceSetting, SettingType

CONVERGED = "all tasks are running"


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
    parser.argument("image", "IMAGE", "container image")
    parser.argument(
        "arguments",
        "COMMAND ARG...",
        "command and arguments that override the image's; flags after IMAGE go to the container",
        "...",
    )
    parser.checks.append(_warn_of_dry_run)


def _warn_of_dry_run(options: argparse.Namespace) -> None:
    """As in docker, all words after the image belong to the container, whose program may have this flag."""
    if any(word.partition("=")[0] == "--dry-run" for word in options.arguments):
        print(
            "Warning: --dry-run after the image is passed to the container, so the service is created; "
            "'swarmlab plan deploy FILE' is a dry run",
            file=sys.stderr,
        )


def update_arguments(parser: Parser) -> None:
    """Settings that you do not specify are unchanged. A change to the task settings starts a rolling update, which the
    --update-* flags control.
    """
    for setting in SERVICE_SETTINGS:
        if setting.is_argument:
            _declare(parser, setting)
    parser.switch("--force", "replace all tasks even if no setting changes")
    parser.switch("--rollback", "restore the previous settings, as 'service rollback'")
    parser.many(
        "--give-up-data", "SLOT", "abandon the local data of this pending replica, so that it can start on another node"
    )
    parser.many("--data-node", "SLOT=NODE", "run this replica on this node, using the local data there")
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
    parser.switch("--with-registry-auth", "send the registry credentials from 'docker login' to the nodes")
    parser.switch("--no-resolve-image", "do not query the registry to resolve the image tag to a digest")
    add_waiting(parser, until)


def logs_arguments(parser: Parser) -> None:
    add_connection(parser)
    parser.switch("-f, --follow", "follow the log until Ctrl-C")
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
    parser.argument("scales", "SERVICE=N", "service and its new number of replicas", "+")
