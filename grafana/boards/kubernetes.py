"""Dashboard of `swarmlab attach --kube`: hints, bindings and the pods that wait for them."""

from grafana_foundation_sdk.builders.dashboard import Dashboard
from panels import lines, number

from boards.status import cluster_board

_ELSEWHERE = "only on Kubernetes"
_NOT_KUBERNETES = "Only 'swarmlab attach --kube' exports this."
_HINTS, _FOLLOWED = "swarmlab_kubernetes_hints_total{@}", 'swarmlab_kubernetes_hints_total{@,result="followed"}'


def create_board() -> Dashboard:
    """Return the dashboard."""
    return (
        cluster_board(
            "kubernetes",
            "Kubernetes",
            "Does a strategy place the pods that opt in, and does kube-scheduler follow its hints?",
            "No panel applies to it.",
            "All panels apply.",
        )
        .with_panel(
            number(
                "Followed hints",
                "Share of the hinted pods that kube-scheduler put on the hinted node, since the start of the process.",
                "percentunit",
                f"sum({_FOLLOWED}) / (sum({_HINTS}) > 0)",
                ((None, "red"), (0.9, "yellow"), (0.99, "green")),
                width=6,
                empty="no hint yet",
            )
        )
        .with_panel(
            number(
                "Acting instances",
                "Scraped instances that hold the Lease. Without one, pods that opt in wait, unless another one runs.",
                "short",
                "sum(swarmlab_kubernetes_acting{@})",
                ((None, "yellow"), (1, "green")),
                width=6,
                empty=_ELSEWHERE,
            )
        )
        .with_panel(
            number(
                "Pods at the gate",
                "Pods that wait at the scheduling gate swarmlab.io/placement now.",
                "short",
                'max(swarmlab_kubernetes_waiting_pods{@,for="hint"})',
                width=6,
                empty=_ELSEWHERE,
            )
        )
        .with_panel(
            number(
                "Pods without a binding",
                "Pods with 'schedulerName: swarmlab' that have no node now.",
                "short",
                'max(swarmlab_kubernetes_waiting_pods{@,for="binding"})',
                width=6,
                empty=_ELSEWHERE,
            )
        )
        .with_panel(
            lines(
                "Share of followed hints",
                "A low share means that kube-scheduler overrules the strategy; 'swarmlab explain POD' names the hint.",
                "percentunit",
                (f"sum(rate({_FOLLOWED}[$window])) / sum(rate({_HINTS}[$window]))", "followed"),
                empty="No hint was given in this time range.",
            )
        )
        .with_panel(
            lines(
                "Placed pods",
                "Hints by their result, and bindings.",
                "ops",
                (f"sum by (result) (rate({_HINTS}[$window]))", "hint {{result}}"),
                ("sum(rate(swarmlab_kubernetes_bindings_total{@}[$window]))", "bound"),
                stacked=True,
                empty=_NOT_KUBERNETES,
            )
        )
        .with_panel(
            lines(
                "Pending pods",
                "Pods that wait for a hint or a binding.",
                "short",
                ("max by (for) (swarmlab_kubernetes_waiting_pods{@})", "for a {{for}}"),
                empty=_NOT_KUBERNETES,
            )
        )
        .with_panel(
            lines(
                "Gates opened without a hint",
                "kube-scheduler alone places these pods: no node had capacity, the deadline passed or the hint failed.",
                "ops",
                ("sum by (reason) (rate(swarmlab_kubernetes_unhinted_pods_total{@}[$window]))", "{{reason}}"),
                empty=_NOT_KUBERNETES,
            )
        )
    )
