"""Keeps the DaemonSets of manifests from the machines that their selectors and tolerations exclude.

The orchestrator of a global service reads only constraints. So such machines get a label, and the service a constraint.
"""

import numpy as np
from msgspec.structs import replace

from swarmlab.formats.kubernetes.rules import pod_rules
from swarmlab.laboratory.traces.nodes.machines import to_labelled_node
from swarmlab.laboratory.traces.trace import Trace, is_global, join_names, with_columns, with_note
from swarmlab.laboratory.traces.usage_curves import NO_CURVE
from swarmlab.scheduling.facts.constraint import NODE_LABELS
from swarmlab.scheduling.scheduler.columns.node_traits import TraitColumns


def with_daemon_nodes(trace: Trace) -> Trace:
    """Return the trace in which each DaemonSet has tasks only on its own nodes."""
    daemons = {place: pod_rules(kind.labels) for place, kind in enumerate(trace.kinds) if is_global(kind)}
    if not any(daemons.values()):
        return trace
    kinds, machines = list(trace.kinds), list(trace.machines)
    traits = TraitColumns([to_labelled_node(machine) for machine in machines])
    #: Kinds for which no machine gets a pod, and none was measured.
    unused: list[int] = []
    for place, rules in daemons.items():
        excluded = np.flatnonzero(~traits.allowed(rules.nodes).allowed).tolist() if rules else []
        if not excluded:
            continue
        if len(excluded) == len(machines) and (trace.curve[trace.kind == place] == NO_CURVE).all():
            unused.append(place)
            continue
        label = f"daemonset.{kinds[place].name}"
        kinds[place] = replace(kinds[place], constraints=(f"{NODE_LABELS}{label} != excluded",))
        for at in excluded:
            machines[at] = replace(machines[at], labels={**machines[at].labels, label: "excluded"})
    trace = replace(trace, kinds=tuple(kinds), machines=tuple(machines))
    if not unused:
        return trace
    names = join_names(kinds[place].name for place in unused)
    trace = with_note(trace, f"DaemonSets without pods, since they allow none of the machines: {names}")
    return with_columns(trace, tasks=np.flatnonzero(~np.isin(trace.kind, unused)))
