"""`explain`: why a task is pending or runs on its node; summaries of services; moves; the last rebalance plans."""

import argparse
import time
from collections.abc import Sequence
from shutil import get_terminal_size
from textwrap import wrap

from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.connection.client import Client, connect, find_node, find_tasks, names_of
from swarmlab.cli.connection.kube_flag import with_kube_flag
from swarmlab.cli.diagnosis.arguments import NODES
from swarmlab.cli.diagnosis.docker_remedies import find_update_notes, with_docker_commands
from swarmlab.cli.diagnosis.move_plans import MOVE_FROM, MOVE_TO, RecordedMovePlan, plan_text, read_plans
from swarmlab.cli.diagnosis.pod_names import PodNames, read_pod_names
from swarmlab.cli.output.formats import show_data
from swarmlab.cli.output.table import on_terminal, uses_color
from swarmlab.cli.service.port_troubles import port_hints
from swarmlab.formats.notation.errors import UsageError
from swarmlab.formats.notation.terminal import printable_texts
from swarmlab.scheduling.facts.service_health import find_problems, slot_name

#: Argument for the last rebalance plans.
PLAN = "plan"

#: Result for one argument.
AnyExplanation = api.Explanation | api.ServiceExplanation | RecordedMovePlan


async def explain(options: argparse.Namespace) -> None:
    """Print an explanation of each task, service, move and plan that the arguments name."""
    tasks: dict[api.TaskId, api.Task] = {}
    explanations: list[AnyExplanation] = []
    async with connect(options) as client:
        services, status = await client.list_services(), await client.status()
        pods = await read_pod_names(client, options, services, options.tasks)
        for word in options.tasks:
            named = await _find_named(client, word, services, pods)
            if named is None:
                explanations += await read_plans(client)
            for one in named or ():
                if isinstance(one, api.Service) and not options.each:
                    explanations.append(await _explain_service(client, one))
                    continue
                for task in await find_tasks(client, api.name_of(one)) if isinstance(one, api.Service) else (one,):
                    if task.id not in tasks:
                        tasks[task.id] = task
                        explanations.append(await client.explain(task.id))
        if pods is not None and options.output in ("table", "wide"):
            explanations = [await _with_pod_names(client, one) for one in explanations]
    if not show_data(
        (one.task_id for one in explanations if isinstance(one, api.Explanation)), explanations, options.output
    ):
        limit = NODES if options.nodes is None else options.nodes
        tasks, explanations = printable_texts(tasks), printable_texts(explanations)
        text = "\n\n".join(_text(one, tasks, limit, wide=options.output == "wide") for one in explanations)
        text = with_docker_commands(with_kube_flag(text, options.kube), status)
        notes = find_update_notes(text, status, services, changes_spec=_has_suggestions(explanations))
        text = "\n\nnote: ".join((text, *notes))
        print(wrap_text(text, get_terminal_size().columns) if on_terminal() else text)


def _has_suggestions(explanations: Sequence[object]) -> bool:
    of_tasks = [one.suggestions for one in explanations if isinstance(one, api.Explanation)]
    services = (one for one in explanations if isinstance(one, api.ServiceExplanation))
    return any(of_tasks + [tasks.suggestions for one in services for tasks in one.waiting])


async def _find_named(
    client: Client, word: str, services: Sequence[api.Service], pods: PodNames | None
) -> Sequence[api.Service | api.Task] | None:
    """Return the services or tasks that an argument names; None for the last plans. `pods`: only on Kubernetes."""
    if pods is not None and (named := pods.find(word)):
        return named
    for service in services:
        if word in (service.id, service.spec.annotations.name):
            return (service,)
    if word == PLAN:
        return None
    try:
        return await _tasks(client, word)
    except api.NotFound:
        if pods is None or "=" in word:
            raise
        raise pods.not_found(word) from None


async def _explain_service(client: Client, service: api.Service) -> api.ServiceExplanation:
    """Explain a service; its problems, such as tasks that fail again and again, come first."""
    explanation = await client.explain_service(service.id)
    tasks = await client.list_tasks(api.Filters(service_ids=(service.id,)))
    nodes = await client.list_nodes()
    lost = {node.id for node in nodes if node.status.state is not api.NodeState.READY}
    problems = find_problems(service, tasks, api.Instant(time.time_ns()), lost)
    texts = [problem.detail for problem in problems if not problem.waits]
    return replace(explanation, summary="; ".join([*texts, explanation.summary, *port_hints(service, tasks, nodes)]))


async def _with_pod_names(client: Client, explanation: AnyExplanation) -> AnyExplanation:
    """Return the explanation with names for the uids of its waiting pods, since kubectl takes no uid."""
    if not isinstance(explanation, api.ServiceExplanation) or not explanation.waiting:
        return explanation
    names = await names_of(client, [one.task_id for one in explanation.waiting])
    waiting = tuple(replace(one, task_id=names[one.task_id]) for one in explanation.waiting)
    return replace(explanation, waiting=waiting)


async def _tasks(client: Client, word: str) -> Sequence[api.Task]:
    """Return the tasks that an argument names: as `find_tasks`, or those moved `from=NODE` or `to=NODE`."""
    side, sign, node_word = word.partition("=")
    if not sign:
        return await find_tasks(client, word)
    if side not in ("from", "to") or not node_word:
        raise UsageError(f"{word!r}, wanted: a task, a service, {PLAN}, from=NODE or to=NODE", "swarmlab explain")
    node = await find_node(client, node_word)
    everything = {task.id: task for task in await client.list_tasks()}

    # The tasks of an attached cluster have no labels of their moves.
    results = (result for plan in (await client.rebalance_status()).plans for result in plan.results)
    reported = {one.new_task for one in results if (one.target if side == "to" else one.source) == node.id}

    def counts(task: api.Task) -> bool:
        labels = task.annotations.labels
        if task.id in reported:
            return True
        if side == "to":
            return labels.get(MOVE_TO) == node.id
        old = everything.get(api.TaskId(labels.get(MOVE_FROM, "")))
        return old is not None and old.node_id == node.id

    moved = [task for _, task in sorted(everything.items()) if counts(task)]
    if not moved:
        raise api.NotFound(f"no tasks were moved {side} {node_word}, or the cluster has removed them")
    return moved


def wrap_text(text: str, width: int) -> str:
    """Wrap `text` at `width` columns; continuation lines are indented."""
    lines = []
    for line in text.splitlines():
        indent = " " * (len(line) - len(line.lstrip()) + 2)
        lines += wrap(line, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False) or [""]
    return "\n".join(lines)


def _text(found: AnyExplanation, tasks: dict[api.TaskId, api.Task], limit: int, *, wide: bool) -> str:
    if isinstance(found, api.Explanation):
        return explanation_text(found, slot_name(tasks[found.task_id]), colour=uses_color(), nodes=limit, wide=wide)
    if isinstance(found, api.ServiceExplanation):
        return service_text(found, nodes=limit, wide=wide)
    return plan_text(found)


def service_text(found: api.ServiceExplanation, nodes: int = NODES, *, wide: bool = False) -> str:
    """Return the explanation of a service as text: running and pending tasks, nodes, strategy; `wide`: its formula."""
    lines = [f"{found.service_name} {found.service_id}: {found.mode}", f"  {found.summary}"]
    for one in found.waiting:
        lines.append(f"  {one.tasks} {_to_word(one.verdict)}, for example {one.task_id}: {one.summary}")
        lines += [f"    {text}" for text in one.suggestions]
    if found.placement:
        rows = _aligned([(one.hostname or one.node_id, str(one.tasks)) for one in found.placement])
        lines += ["  tasks on each node:", *rows[:nodes]]
        left = len(found.placement) - nodes
        lines += [f"    and {left} more nodes"] if left > 0 else []
    lines += _refused_lines(found.refused)
    lines.append(f"  strategy: {found.strategy}")
    if wide and found.formula:
        lines.append(f"  order of nodes: {found.formula}")
    if wide and found.weights:
        weights = ", ".join(f"{name} x {weight:g}" for name, weight in sorted(found.weights.items()))
        lines.append(f"  score plugins: {weights}")
    return "\n".join(lines)


def _aligned(rows: Sequence[tuple[str | int, str]]) -> list[str]:
    """Return a line for each row, with the first column as wide as its longest value. Numbers end at the same place."""
    width = max((len(str(first)) for first, _ in rows), default=0)
    return [f"    {first:{width}}  {text}" for first, text in rows]


def _to_word(verdict: str) -> str:
    """Return a verdict as text. Nothing forbids a task that only lacks CPUs, but JSON keeps that released name."""
    return "unschedulable" if verdict == "forbidden" else verdict


def _refused_lines(refused: Sequence[api.RefusedNodes]) -> list[str]:
    rows = _aligned([(one.nodes, " and ".join(one.filters)) for one in refused])
    return ["  refused nodes, by their filters:", *rows] if rows else []


def explanation_text(
    explanation: api.Explanation, name: str, *, colour: bool, nodes: int = NODES, wide: bool = False
) -> str:
    """Return the explanation of a task as text: verdict, reasons, fixes, nodes, history; `wide`: the formula too."""
    mark = {"forbidden": "31", "throttled": "33", "pending": "33", "placed": "32", "ended": "2"}
    code = mark.get(explanation.verdict, "0")
    word = _to_word(explanation.verdict)
    verdict = f"\033[{code}m{word}\033[0m" if colour else word
    state = f"{explanation.state.name.lower()}, desired state {explanation.desired_state.name.lower()}"
    lines = [f"{name} {explanation.task_id}: {verdict} ({state})", f"  {explanation.summary}"]
    if explanation.shortages:
        lines.append("  refused by:")
        lines += _aligned([(one.nodes, f"{one.filter}: {one.text}") for one in explanation.shortages])
    if explanation.suggestions:
        lines.append("  suggested fixes:")
        lines += [f"    {text}" for text in explanation.suggestions]
    if len(explanation.refused) > 1 or any(len(one.filters) > 1 for one in explanation.refused):
        lines += _refused_lines(explanation.refused)
    lines += _node_lines(explanation, nodes)
    if wide and explanation.formula:
        lines.append(f"  order of nodes: {explanation.formula}")
    if explanation.how == "whole":
        lines.append("  the strategy planned all tasks together: the order of the nodes does not show the choice")
    if explanation.how == "steps":
        lines.append("  the tasks were placed one by one: these are the values before the first of them")
    if explanation.story:
        lines.append("  history:")
        lines += [f"    {text}" for text in explanation.story]
    return "\n".join(lines)


def _node_lines(explanation: api.Explanation, limit: int) -> list[str]:
    shown = explanation.nodes[:limit]
    if not shown:
        return []
    strategy = f"strategy {explanation.strategy}" if explanation.strategy else ""
    version = f"version {explanation.version}" if explanation.version else ""
    decision = ", ".join(filter(None, (strategy, version)))
    lines = [f"  nodes ({decision}):" if decision else "  nodes:"]
    lines += _aligned([(node.hostname or node.node_id, _verdict(node)) for node in shown])
    left = len(explanation.nodes) - len(shown) + explanation.nodes_left_out
    return [*lines, f"    and {left} more"] if left else lines


def _verdict(node: api.NodeVerdict) -> str:
    if node.refusals:
        return "no: " + "; ".join(f"{name}: {reason}" for name, reason in sorted(node.refusals.items()))
    said = [f"{name} {score:.3f}" for name, score in sorted(node.scores.items())]
    if node.room:
        said = [f"had {node.own} tasks of the service, {node.tasks} in all, capacity for {node.room}", *said]
        said += [f"recent failures: {node.failures}"] if node.failures else []
    placed = f"chosen for {node.placed}" if node.placed else "suitable"
    return f"{placed} ({', '.join(said)})" if said else placed
