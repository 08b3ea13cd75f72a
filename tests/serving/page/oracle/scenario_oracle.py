"""The oracle for a scenario: its file as steps of the input, beside its decision log."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from task_log_oracle import Event, follow_task_log
from true_facts import SECOND, Resources, TrueFacts

_UNITS = {"": 1, "ms": SECOND // 1000, "s": SECOND, "m": 60 * SECOND, "MiB": 2**20, "GiB": 2**30}
#: {action on a node: its effect}
_NODE_ACTIONS: dict[str, dict[str, Any]] = {
    **{action: {"answers": False} for action in ("stop", "kill", "partition")},
    **{action: {"answers": True} for action in ("start", "revive", "heal")},
    "drain": {"availability": "drained"},
    "pause": {"availability": "paused"},
    "activate": {"availability": "ready"},
    "remove-node": {"status": "gone"},
}


def follow_scenario(scenario: Mapping[str, Any], log: list[Event], strategy: str) -> list[TrueFacts]:
    """Return the facts of a run of the scenario."""
    steps = [*_add_nodes(0, scenario["nodes"]), *_put_services(0, scenario["services"])]
    if "managers" in scenario:
        steps += (_switch_manager(0, f"m{number}", is_on=True) for number in range(1, scenario["managers"] + 1))
    for event in scenario["events"]:
        steps += _to_steps(event, log)
    return follow_task_log([*steps, *log], strategy)


def _to_steps(event: Mapping[str, Any], log: list[Event]) -> Iterator[Event]:
    at = _parse_amount(event["at"])
    for action, value in event.items():
        if action in _NODE_ACTIONS and " " not in value:  # A partition with sides names several machines.
            yield _change_node(at, value, **_NODE_ACTIONS[action])
        elif action == "flap":
            period = _parse_amount(event["every"])
            for turn in range(2 * event["times"]):
                yield _change_node(at + turn * period // 2, value, answers=turn % 2 == 1)
        elif action in ("manager-down", "manager-up"):
            yield _switch_manager(at, value, is_on=action == "manager-up")
        elif action == "promote":  # Its node exists at once, but it starts only when the leader has admitted it.
            yield _change_node(at, value, status="ready", availability="agentless")
            start = next(line["at"] for line in log if line["at"] >= at and line["component"] == f"raft/{value}")
            yield _switch_manager(start, value, is_on=True)
        elif action == "kill-leader":
            for turn in range(event.get("times", 1)):
                yield from _kill_leader(at + turn * _parse_amount(event.get("every", "0")), _parse_amount(value), log)
        elif action == "remove":
            yield {"at": at, "event": "input-removal", "name": value}
        elif action == "join":
            yield from _add_nodes(at, [value])
        elif action == "label":
            yield from ({"at": at, "event": "input-labels", "name": name, "labels": value[name]} for name in value)
        elif action in ("deploy", "update"):
            yield from _put_services(at, value)


def _kill_leader(at: int, duration: int, log: list[Event]) -> Iterator[Event]:
    *_, election = (line for line in log if line["event"] == "leading" and line["at"] <= at)
    name = election["component"].removeprefix("raft/")
    yield _switch_manager(at, name, is_on=False)
    yield _switch_manager(at + duration, name, is_on=True)


def _switch_manager(at: int, name: str, *, is_on: bool) -> Event:
    return {"at": at, "event": "input-manager", "name": name, "is_on": is_on}


def _add_nodes(at: int, groups: list[Mapping[str, Any]]) -> Iterator[Event]:
    for group in groups:
        capacity = Resources(group.get("cpus", 4), _parse_amount(group.get("memory", "8GiB")))
        for number in range(1, group["count"] + 1) if "count" in group else [""]:
            yield _change_node(at, f"{group['name']}{number}", capacity=capacity, labels=group.get("labels", {}))


def _change_node(at: int, name: str, **changes: Any) -> Event:
    return {"at": at, "event": "input-node", "name": name, "changes": changes}


def _put_services(at: int, services: Mapping[str, Mapping[str, Any]]) -> Iterator[Event]:
    for name, service in services.items():
        reservation = Resources(service.get("cpus", 0), _parse_amount(service.get("memory", "0")))
        is_global = service.get("mode", "").startswith("global")
        yield {"at": at, "event": "input-service", "name": name, "reservation": reservation, "is_global": is_global}


def _parse_amount(text: str) -> int:
    """Return a duration in nanoseconds, or a size in bytes."""
    return sum(int(number) * _UNITS[unit] for number, unit in re.findall(r"(\d+)(\D*)", text))
