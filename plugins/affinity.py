"""Plugin `affinity`: affinity terms from the labels of services.

Each label `swarmlab.affinity.NAME` holds one term: "service!=db domain=rack", "node.labels.dc==1 else
node.labels.dc==2". A term to keep apart applies to both services, whichever is placed later.
'swarmlab help affinity' explains the terms.
"""

from swarmlab.plugin import AFFINITY_LABEL, Group, InvalidSpec, Term, Terms, affinity_terms, hookimpl

is_stateless = True
#: The host need not call it for a group without affinity labels. In a copy of this file, that has no effect.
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
                # Requests with invalid terms are rejected. If one is stored all the same, it has no effect.
                continue
    return Terms(tuple(terms)) if terms else None
