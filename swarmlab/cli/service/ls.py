"""Lists of services, for `service ls` and `stack services`."""

import argparse
from collections.abc import Sequence
from typing import NamedTuple

from swarmlab import api
from swarmlab.cli.connection.client import Client, connect, image_of
from swarmlab.cli.output.filters import OBJECT_FILTERS, enum_filter, filtered
from swarmlab.cli.output.formats import format_labels, plain, show_list
from swarmlab.cli.output.table import Column
from swarmlab.formats.notation.ports import format_ports
from swarmlab.scheduling.facts.pending_causes import describe_blocked
from swarmlab.scheduling.facts.service_health import FAILED_UPDATES, counts_completions
from swarmlab.scheduling.facts.task_states import is_updating

#: Ends of the column REPLICAS after a failed or blocked update.
_FAILED_UPDATE_ENDS = tuple(f"{text})" for text in (*FAILED_UPDATES.values(), "blocked"))


class ServiceRow(NamedTuple):
    """A service with its status."""

    service: api.Service
    status: api.ServiceStatus
    #: Why a replica waits for its data, or a new task of an update finds no node; empty if none does.
    blocked: str = ""


def _replicas(row: ServiceRow) -> str:
    """Return `RUNNING/DESIRED`, with the limit per node, or the completed tasks of a job, as docker does."""
    spec, status = row.service.spec, row.status
    text = f"{status.running_tasks}/{status.desired_tasks}"
    mode = api.mode_of(spec)
    if mode is api.Mode.REPLICATED and spec.task.placement is not None and spec.task.placement.max_replicas:
        text += f" (max {spec.task.placement.max_replicas} per node)"
    if counts_completions(row.service) and spec.replicated_job is not None:
        text += f" ({status.completed_tasks}/{spec.replicated_job.total_completions} completed)"
    if mode is api.Mode.GLOBAL_JOB:
        text += f" ({status.completed_tasks}/{status.desired_tasks + status.completed_tasks} completed)"
    update = FAILED_UPDATES.get(row.service.update_status.state) if row.service.update_status is not None else None
    if row.blocked and is_updating(row.service):
        update = "update blocked"
    elif row.blocked:
        update = f"{update}, blocked" if update else "blocked"
    return text if update is None else f"{text} ({update})"


def _replicas_style(text: str) -> str:
    running, _, desired = text.split(" ")[0].partition("/")
    return "green" if running == desired and not text.endswith(_FAILED_UPDATE_ENDS) else "yellow"


def _ports(row: ServiceRow) -> str:
    ports = row.service.endpoint.ports if row.service.endpoint is not None else ()
    return format_ports(port for port in ports if port.publish_mode is api.PublishMode.INGRESS)


def _update(row: ServiceRow) -> str:
    status = row.service.update_status
    return status.state.name.lower().replace("_", " ") if status is not None else ""


COLUMNS: tuple[Column[ServiceRow], ...] = (
    Column("ID", lambda row: row.service.id, id=True),
    Column("NAME", lambda row: api.name_of(row.service)),
    Column("MODE", lambda row: api.mode_of(row.service.spec).value.replace("-", " ")),
    Column("REPLICAS", _replicas, style=_replicas_style),
    Column("IMAGE", lambda row: image_of(row.service.spec.task)),
    Column("PORTS", _ports),
    Column("UPDATE", _update, wide=True),
    Column("LABELS", lambda row: format_labels(row.service.spec.annotations.labels), wide=True),
)

_FILTERS = {**OBJECT_FILTERS, "mode": enum_filter(lambda service: api.mode_of(service.spec), api.Mode)}


async def ls(options: argparse.Namespace) -> None:
    """List services by name."""
    async with connect(options) as client:
        await show_services(client, await client.list_services(), options)


async def show_services(client: Client, services: Sequence[api.Service], options: argparse.Namespace) -> None:
    """Print the services that match --filter."""
    kept = sorted(filtered(services, options.filter, _FILTERS), key=lambda service: (api.name_of(service), service.id))
    ids = [] if options.quiet else [one.id for one in kept]
    statuses = {status.service_id: status for status in await client.list_service_statuses(ids)} if ids else {}
    rows = [ServiceRow(service, statuses.get(service.id, api.ServiceStatus(service_id=service.id))) for service in kept]
    reasons = await _find_blocked(client, rows) if ids else {}
    show_list(
        [row._replace(blocked=reasons.get(row.service.id, "")) for row in rows], COLUMNS, options, document=_to_document
    )


def _to_document(row: ServiceRow) -> dict[str, object]:
    return {
        **plain(row.service),
        "service_status": plain(row.status),
        **({"blocked": row.blocked} if row.blocked else {}),
    }


async def _find_blocked(client: Client, rows: Sequence[ServiceRow]) -> dict[api.ServiceId, str]:
    """Return `ServiceRow.blocked` by service."""
    updating = {row.service.id for row in rows if is_updating(row.service)}
    mounting = {
        row.service.id for row in rows if row.service.spec.task.container and row.service.spec.task.container.mounts
    }
    if not (ids := tuple(sorted(updating | mounting))):
        return {}
    wanted = api.Filters(
        service_ids=ids, desired_states=(api.TaskState.READY, api.TaskState.RUNNING, api.TaskState.COMPLETE)
    )
    return describe_blocked(await client.list_tasks(wanted), updating)
