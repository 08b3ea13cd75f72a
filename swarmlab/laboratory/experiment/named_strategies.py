"""Finds the strategies that a workload selects itself: by the labels of its services, or in its events."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from swarmlab import api
from swarmlab.laboratory.experiment.execution.candidate_process import are_built_in
from swarmlab.laboratory.traces.trace import Trace
from swarmlab.plugin_host.discovery.loading import is_file
from swarmlab.plugin_host.discovery.registry import STRATEGY_LABEL, parse_choice, upgrade_choice
from swarmlab.plugin_host.host import Host


def list_trace_strategies(trace: Trace) -> tuple[str, ...]:
    """Return `Run.named_strategies` for a trace."""
    return _without_built_in(_read_labels(kind.labels for kind in trace.kinds))


def list_scenario_strategies(path: str) -> tuple[str, ...]:
    """Return `Run.named_strategies` for a scenario file."""
    from swarmlab.sim import load_scenario  # Most runs can save this import.

    scenario = load_scenario(Path(path))
    services, specs = list(scenario.services.values()), list[str]()
    for event in scenario.events:
        services += (event.deploy or {}).values()
        services += (event.update or {}).values()
        if event.rebalance_plan:
            specs.append(event.rebalance_plan)
    specs += _read_labels(service.labels for service in services)
    return _without_built_in(specs)


def describe_ignored_labels(trace: Trace, host: Host) -> list[str]:
    """Return a sentence for each label whose strategy the host cannot create."""
    owners: dict[str, str] = {}
    for kind in trace.kinds:
        if text := kind.labels.get(STRATEGY_LABEL):
            owners.setdefault(text, kind.name)
    sentences = []
    for text, owner in owners.items():
        try:
            host.registry.get_or_create(upgrade_choice(text))
        except (api.InvalidSpec, api.PluginError) as error:
            sentences.append(f"The label {STRATEGY_LABEL} of {owner} has no effect: {error}")
    return sentences


def _read_labels(label_sets: Iterable[Mapping[str, str]]) -> Iterator[str]:
    """Yield the names that these labels select. The run reports an invalid label, and one that names a file."""
    for text in dict.fromkeys(labels.get(STRATEGY_LABEL, "") for labels in label_sets):
        with suppress(api.InvalidSpec):
            name = parse_choice(text).name
            if not is_file(name):
                yield name


def _without_built_in(specs: Iterable[str]) -> tuple[str, ...]:
    return tuple(spec for spec in sorted(set(specs)) if not are_built_in([spec]))
