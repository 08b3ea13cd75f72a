"""Plugin `affinity`: affinity terms from the labels of services.

Each label `swarmlab.affinity.NAME` holds one term: "service!=db domain=rack", "node.labels.dc==1 else
node.labels.dc==2". An anti-affinity term applies to both services, whichever is placed later. 'swarmlab help affinity'
explains the terms.
"""

from swarmlab.plugin import AFFINITY_LABEL, Group, InvalidSpec, Term, Terms, affinity_terms, hookimpl

is_stateless = True
#: Lets the host skip this plugin for task groups without affinity labels. Only the built-in plugin can use this flag:
#: it has no effect in a copy of this file.
needs_labels = True


@hookimpl
def swarmlab_affinity(group: Group) -> Terms | None:
    """Return the terms in the labels of the group's service."""
    terms: list[Term] = []
    for label in sorted(group.labels):
        if label.startswith(AFFINITY_LABEL):
            try:
                terms += affinity_terms({label: group.labels[label]}).values()
            except InvalidSpec:
                # The API rejects invalid terms. Ignore a term that was stored anyway.
                continue
    return Terms(tuple(terms)) if terms else None
