"""The names of a node label: that of Kubernetes, that of a Docker constraint, and the key under which a node has it."""

from collections.abc import Mapping
from functools import lru_cache

#: Label of Kubernetes whose key is `zone`.
KUBERNETES_ZONE = "topology.kubernetes.io/zone"


@lru_cache(1024)
def to_label_key(name: str) -> str:
    """Return the key under which a node has the label that a constraint, or Kubernetes, calls so."""
    name = name.removeprefix("node.labels.")
    return "zone" if name == KUBERNETES_ZONE else name.replace("/", ".")


def with_label_keys[Value](labels: Mapping[str, Value]) -> dict[str, Value]:
    """Return the labels under their keys, and under the names as written, which plugins may read.

    Of several names of one label, the key itself takes precedence, and then the first in alphabetical order.
    """
    found = dict(labels)
    for name in sorted(labels):
        found.setdefault(to_label_key(name), labels[name])
    return found
