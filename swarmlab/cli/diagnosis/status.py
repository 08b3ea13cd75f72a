"""`status`: a summary of the cluster."""

import argparse

from swarmlab import api
from swarmlab.cli.connection.client import connect
from swarmlab.cli.output.formats import count_text, print_line, show_data
from swarmlab.cli.shadow.commands import moved_share


async def status(options: argparse.Namespace) -> None:
    """Print the id, strategy, version, nodes, services and tasks of the cluster."""
    async with connect(options) as client:
        found = await client.status()
        nodes = await client.list_nodes()
        services = await client.list_services()
        statuses = await client.list_service_statuses([service.id for service in services])
        shadows = await client.shadows()
    if show_data([found.cluster_id], found, options.output):
        return
    ready = sum(node.status.state is api.NodeState.READY for node in nodes)
    running, desired = sum(one.running_tasks for one in statuses), sum(one.desired_tasks for one in statuses)
    rows = {
        "cluster": found.cluster_id,
        "strategy": found.strategy,
        "version": str(found.version),
        "nodes": f"{ready} of {len(nodes)} ready",
        "services": str(len(services)),
        "tasks": f"{running} of {desired} running",
    }
    if found.kubernetes is not None:
        rows |= _kubernetes_rows(found, found.kubernetes)
    elif found.attached:
        rows["strategy"] = f"{found.strategy}, for moves and forecasts; Docker places tasks"
        rows["managers"] = f"Docker's, at {found.attached}"
    else:
        rows["executor"] = ", ".join(sorted({worker.executor for worker in found.workers}))
        rows["state"] = found.state_dir or "not stored; lost when the cluster stops"
    if found.page:
        rows["page"] = found.page
    if shadows:
        rows["shadow"] = ", ".join(f"{one.strategy} ({moved_share(one)} elsewhere)" for one in shadows)
    for name, value in rows.items():
        print_line(f"{name + ':':<10} {value}")
    stopped = [worker.name for worker in found.workers if not worker.running]
    if stopped:
        print_line(f"{'stopped:':<10} {', '.join(stopped)}")


def _kubernetes_rows(found: api.LabStatus, status: api.KubernetesStatus) -> dict[str, str]:
    from swarmlab.cli.diagnosis.kubernetes_checks import followed_text, lease_text

    use = "for moves, and for the pods that opt in" if status.acts else "for plans; this process only reads"
    context = f", context {status.context}" if status.context else ""
    rows = {
        "strategy": f"{found.strategy}, {use}",
        "server": f"Kubernetes {status.version} at {found.attached}{context}",
        "lease": lease_text(status),
        "waiting": f"{count_text(status.gated_count, 'pod')} at the gate, {status.unbound_count} for a binding",
        "hints": followed_text(status) if status.hints else "",
        "bound": count_text(status.bindings, "pod") if status.bindings else "",
        "error": status.watch_error or status.write_error,
    }
    return {name: text for name, text in rows.items() if text}
