"""What in the objects around a pod blocks its move, in a live cluster and in a simulation."""

from collections.abc import Iterable

from swarmlab.formats.kubernetes.controllers import TEMPLATE_HASH
from swarmlab.formats.kubernetes.objects import Labels
from swarmlab.formats.kubernetes.staying_pods import STATELESS
from swarmlab.formats.kubernetes.workload_objects import DisruptionBudget, KubernetesService, TemplateMeta
from swarmlab.plugin.move_rules import NODE_ADDRESS, MoveRules

#: Label of a pod that a move has taken out of its ReplicaSet.
RELEASED = "swarmlab.io/released"


def find_service_protection(
    services: Iterable[KubernetesService], new_labels: Labels, *, can_leave_address: bool
) -> str:
    """Return why one of a pod's Services would lose it in a move; else nothing. `new_labels`: of its template."""
    for service in services:
        name = service.metadata.name
        if TEMPLATE_HASH in service.spec.selector:
            return f"the Service {name} selects it by {TEMPLATE_HASH}, and would lose it during a move"
        if lacking := service.spec.selector.items() - new_labels.items():
            return f"the Service {name} selects it by {'='.join(min(lacking))}, which its pod template does not have"
        if service.spec.local_policy and not can_leave_address:
            return (
                f"the Service {name} has {service.spec.local_policy} Local, so it answers only on the nodes of its "
                f"pods; in the pod template, {MoveRules.ALLOW}={NODE_ADDRESS} lets it move"
            )
    return ""


def find_budget_protection(candidates: Iterable[DisruptionBudget], labels: Labels) -> str:
    """Return why the disruption budgets of a namespace never let a pod with these labels move; else nothing."""
    candidates = sorted(candidates, key=lambda each: each.metadata.name)
    budgets = [each for each in candidates if each.selects(labels)]
    released = {key: value for key, value in labels.items() if key != TEMPLATE_HASH} | {RELEASED: "true"}
    later = [each for each in candidates if each.selects(released)]
    if budgets != later:
        name = next(each.metadata.name for each in (*budgets, *later) if (each in budgets) != (each in later))
        return f"the disruption budget {name} selects by {TEMPLATE_HASH}, and would not hold during a move"
    if len(budgets) > 1:
        names = " and ".join(each.metadata.name for each in budgets[:2])
        return f"the disruption budgets {names} both select it, and Kubernetes evicts no such pod"
    for budget in budgets:
        if budget.spec.max_unavailable in (0, "0%") or budget.spec.min_available == "100%":
            return f"the disruption budget {budget.metadata.name} forbids all evictions"
    return ""


def find_misplaced_label(deployment: TemplateMeta, template: TemplateMeta) -> str:
    """Return a label about moves that the Deployment itself has, and its pods have not."""
    harmless = {(MoveRules.POLICY, "auto"), *((MoveRules.STATEFUL, word) for word in STATELESS)}
    for key, value in deployment.move_labels:
        if (key, value.lower()) not in harmless and (key, value) not in template.move_labels:
            return f"its Deployment says {key}={value}; labels about moves belong into the pod template"
    return ""
