"""What the page in the browser shows of a running core."""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from swarmlab import api
from swarmlab.control_plane.node import DecisionCore
from swarmlab.edges.grpc.cluster_server import LogReader
from swarmlab.formats.kubernetes.store_labels import is_kubernetes
from swarmlab.framework.store import Committed, Snapshot
from swarmlab.scheduling.facts.service_health import is_pod, logs_command, slot_name
from swarmlab.serving.lab_service import LabService
from swarmlab.serving.page import CommitWatch, Detail, PageSource, find_waiting_moves, strategy_rule
from swarmlab.serving.page.placement_history import slot_label

#: Log lines that a task shows, and the time to wait for them.
LOG_LINES, LOG_SECONDS = 20, 1.0
#: States of a task, and reasons why tasks of a service wait, that are shown.
STATES, REASONS = 6, 3
_LOG_TITLE = "Last lines of its log"
#: In place of the log lines, for callers without the key.
_KEY_MISSING: Detail = _LOG_TITLE, "Only at the address that 'swarmlab status' shows", ""


def page_source(
    core: DecisionCore,
    lab_service: LabService,
    read_logs: LogReader,
    watch: Callable[[Callable[[Committed], None]], CommitWatch] | None = None,
    *,
    outage: Callable[[], str],
) -> PageSource:
    """Return the source of the page. `watch` replaces the subscription to `core`; `outage` is as in `PageSource`."""

    def strategy() -> tuple[str, str]:
        admin = core.plugin_admin
        name = admin.name_arm(core.view)
        rule = strategy_rule(admin.cluster_strategy_name(core.view), admin.proposer_names)
        return name, f"{rule} That holds for the pods that opt in." if is_kubernetes(core.view.cluster()) else rule

    async def details(kind: str, name: str, logs: bool) -> Sequence[Detail]:
        view = core.view
        service = view.by_name(api.Service, name if kind == "service" else name.rpartition(".")[0])
        if service is None or kind == "node":
            return ()
        if kind == "service":
            tasks = view.tasks_of(service.id)
            found = _about_service(core.explain_service(service.id))
            selector = api.LogSelector(service_ids=(service.id,))
        else:
            tasks = _tasks_of_slot(view, service, name.rpartition(".")[2])
            if not tasks:
                return ()
            newest = max(tasks, key=_rank_in_slot)
            # During a restart delay, the picture shows the task that ended.
            is_next = newest.desired_state == api.TaskState.READY and len(tasks) > 1
            found = _about_task(core.explain(newest.id), is_next=is_next)
            # Why a slot fails is in the log of its earlier tasks.
            selector = api.LogSelector(task_ids=tuple(task.id for task in tasks if task.node_id))
            found += [("Its pod", f"{slot_name(newest)}\n{logs_command(newest)}", "code")] if is_pod(newest) else []
        if any(task.node_id and not is_pod(task) for task in tasks):
            names = {task.id: slot_label(task, view) for task in tasks} if kind == "service" else {}
            found.append(await _last_lines(read_logs, selector, names) if logs else _KEY_MISSING)
        return found

    return PageSource(
        identity=core,
        view=lambda: core.view,
        watch=watch or (lambda deliver: core.store.watch(None, deliver)),
        strategy=strategy,
        details=details,
        forecast=lab_service.forecast,
        waiting_moves=lambda: lab_service.compute(partial(find_waiting_moves, history=core.failure_history)),
        shadows=lab_service.shadowing.strategies,
        frames=lambda: lab_service.record(False),
        outage=outage,
    )


def _about_service(explanation: api.ServiceExplanation) -> list[Detail]:
    found: list[Detail] = [("", f"{explanation.summary}.", "")]
    if waiting := explanation.waiting[:REASONS]:
        found.append(("Why tasks are pending", "\n".join(f"{one.tasks}: {one.summary}." for one in waiting), ""))
    return [*found, *_remedies(text for one in waiting for text in one.suggestions)]


def _about_task(explanation: api.Explanation, *, is_next: bool) -> list[Detail]:
    why, states = ("Its next task", "States of the next task") if is_next else ("Why", "Its states")
    found: list[Detail] = [(why, f"{explanation.summary}.", ""), *_remedies(explanation.suggestions)]
    if explanation.story:
        found.append((states, "\n".join(explanation.story[-STATES:]), "code"))
    return found


def _remedies(suggestions: Iterable[str]) -> list[Detail]:
    text = "\n".join(dict.fromkeys(suggestions))
    return [("What would help", text, "")] if text else []


def _tasks_of_slot(view: Snapshot, service: api.Service, slot: str) -> tuple[api.Task, ...]:
    """Return the tasks of a slot, which is a number or the name of a node."""
    name = f"{api.name_of(service)}.{slot}"
    return tuple(task for task in view.tasks_of(service.id) if slot_label(task, view) == name)


def _rank_in_slot(task: api.Task) -> tuple[bool, int]:
    """The newest task that should run serves a slot."""
    return task.desired_state <= api.TaskState.COMPLETE, task.meta.created_at or 0


async def _last_lines(read_logs: LogReader, selector: api.LogSelector, names: Mapping[api.TaskId, str]) -> Detail:
    """Return the last log lines of tasks in the order of time, as far as the nodes send them in time.

    With `names`, each line begins with that of its task.
    """
    messages: list[api.LogMessage] = []
    problem = "None"
    # Of many tasks, a few lines of each are enough.
    options = api.LogSubscriptionOptions(tail=-1 - max(2, min(LOG_LINES, 10 * LOG_LINES // max(1, len(names)))))
    try:
        async with asyncio.timeout(LOG_SECONDS):
            async for message in read_logs(selector, options):
                # What came before the time-out counts.
                messages += message.messages
    except TimeoutError:
        problem = "None has come in time"
    except api.SwarmlabError as error:
        problem = f"They cannot be read: {error}"
    lines = []
    for line in sorted(messages, key=lambda line: line.timestamp or 0)[-LOG_LINES:]:
        text = line.data.decode(errors="replace").rstrip("\r\n")
        lines.append(f"{names.get(line.context.task_id, line.context.task_id)} | {text}" if names else text)
    return _LOG_TITLE, "\n".join(lines) or problem, "code"
