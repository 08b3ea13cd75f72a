"""Client of a Kubernetes API server.

Duty: the only connection to Kubernetes: credentials, requests, watches and the Lease of the acting instance.
`local_plane.py` runs a control plane on this machine, for benchmarks and tests.
Takes: a context of the kubeconfig; without a kubeconfig, the service account of the pod.
Gives: objects as undecoded JSON; errors as `KubernetesError`s, which name cause and remedy.
Never: interprets pods or nodes; never puts a secret into a message.
"""

from swarmlab.edges.kubernetes.client import KubernetesClient, connect_kubernetes, list_contexts
from swarmlab.edges.kubernetes.errors import KubernetesError
from swarmlab.edges.kubernetes.lease import LeaderLease, LeaseTimes
from swarmlab.edges.kubernetes.watch import ListPage, WatchBatch, WatchBroken

__all__ = [
    "KubernetesClient",
    "KubernetesError",
    "LeaderLease",
    "LeaseTimes",
    "ListPage",
    "WatchBatch",
    "WatchBroken",
    "connect_kubernetes",
    "list_contexts",
]
