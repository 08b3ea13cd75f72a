"""What the dashboards of one cluster share: the choice of the cluster, and the line that says whether it is scraped."""

from collections.abc import Sequence

from grafana_foundation_sdk.builders import heatmap
from grafana_foundation_sdk.builders.dashboard import Dashboard, QueryVariable
from panels import CLUSTER_TAG, board, node_picture, ordered_variable, sentences, window_variable
from promql import ALWAYS, IS_SCRAPED, any_of, first_of, fresh, number_sentence, peak, sentence, unless_any

_UP = 'up{job="swarmlab",@}'
TARGETS = fresh(_UP)
#: Text of panels that are empty for an attached cluster and for other reasons.
NOT_ATTACHED = "Not measured in this time range. An attached cluster does not export it."


def cluster_board(
    uid: str,
    title: str,
    about: str,
    attached: str,
    kubernetes: str,
    variables: Sequence[QueryVariable] = (),
    note: str = "",
) -> Dashboard:
    """Return a dashboard with the choice of the cluster and its status.

    Args:
        uid: End of its id.
        title: Its title.
        about: The question that it answers.
        attached: Says what it shows of an attached swarm.
        kubernetes: Says what it shows of a Kubernetes cluster.
        variables: Its further variables.
        note: A sentence that replaces the status of a healthy cluster, if it has a value.
    """
    # Each start of a local cluster may have a new id. So clusters that answer come first, and of them the newest.
    started = 'max by (cluster) (last_over_time(process_start_time_seconds{job="swarmlab"}[$__range]))'
    answers = f"2 * {started} and on (cluster) " + fresh('up{job="swarmlab"}') + " == 1"
    others = (
        f"group by (cluster) (last_over_time({name}[$__range]))" for name in ('up{job="swarmlab"}', "swarmlab_services")
    )
    clusters = ordered_variable("cluster", "Cluster", f"sort_desc({any_of(answers, started, *others)})", "cluster")
    status = sentences(
        "Status",
        "Whether Prometheus receives the series of this cluster, at the end of the time range.",
        *_status(attached, kubernetes, note),
    )
    return board(uid, title, about, [clusters, *variables, window_variable()], CLUSTER_TAG).with_panel(status)


def gauge_picture(title: str, about: str, selector: str, unit: str = "percentunit") -> heatmap.Panel:
    """Return the picture of a gauge of each node, with gaps while the node is down."""
    expr = f"max by (hostname) ({selector} unless on (node) swarmlab_node_down{{@}} == 1)"
    return node_picture(title, about, unit, expr, peak(selector))


def task_picture() -> heatmap.Panel:
    """Return the picture of the tasks on each node."""
    about = "A node that rejoins stays idle until tasks start on it, or rebalancing moves some there."
    return gauge_picture("Tasks on each node", about, "swarmlab_node_tasks{@}", "short")


def _status(attached: str, kubernetes: str, note: str) -> list[str]:
    """Return queries of which exactly one has sentences."""
    down = f"count({TARGETS} == 0)"
    # After a restart, Prometheus has no targets of a cluster that has ended.
    was_target = f"last_over_time({_UP}[$__range])"
    silent = unless_any(was_target, f"{TARGETS} == 1")
    connected, acting = "swarmlab_attach_connected{@}", "swarmlab_kubernetes_acting{@}"
    leaderless = unless_any(TARGETS, IS_SCRAPED)
    has_problem = any_of(silent, f"{connected} == 0", down, leaderless)
    ended = any_of(
        sentence(silent, "red", "This cluster does not answer. The graphs show its past."),
        sentence(
            silent,
            "red",
            "If it still runs, check its --metrics address and the firewall. Otherwise choose another cluster.",
        ),
    )
    problem = first_of(
        sentence(
            f"{connected} == 0 and on () last_over_time({acting}[$__range])",
            "red",
            "'swarmlab attach' runs, but the API server of Kubernetes does not answer. 'swarmlab doctor' shows why.",
        ),
        sentence(
            f"{connected} == 0",
            "red",
            "'swarmlab attach' runs, but its Docker Swarm does not answer. Check 'docker node ls' on that manager.",
        ),
        number_sentence(
            down, "red", "Targets that are down: $1. The dashboard 'Cluster and control plane' names them."
        ),
        sentence(leaderless, "red", "No leader is scraped, so the cluster's state is unknown."),
    )
    notes = [note] if note else []
    special = first_of(
        *notes,
        sentence(acting, "blue", f"An attached Kubernetes cluster. {kubernetes}"),
        sentence(connected, "blue", f"An attached Docker Swarm. {attached}"),
    )
    healthy = number_sentence(f"count({TARGETS})", "green", "All targets answer: $1.")
    without_targets = first_of(
        sentence('swarmlab_nodes{@,run!=""}', "blue", "A simulated run, in its virtual time."),
        sentence(IS_SCRAPED, "yellow", "The series do not come from the job 'swarmlab', so its targets are unknown."),
        any_of(
            sentence(
                ALWAYS,
                "red",
                "Prometheus reaches no cluster. Start one with 'swarmlab', or 'swarmlab attach --metrics bridge'. "
                "Stored runs are on 'Compare placements'.",
            ),
            sentence(
                ALWAYS,
                "red",
                "If one runs: let the firewall pass port 9377 from Docker, or add its /sd to prometheus.yml. "
                "Rootless Docker and Podman need --metrics 0.0.0.0 and SWARMLAB_HOST=ADDRESS for Compose.",
            ),
        ),
    )
    is_special = any_of(*notes, acting, connected)
    return [
        ended,
        unless_any(problem, silent),
        unless_any(special, has_problem),
        unless_any(healthy, has_problem, is_special),
        unless_any(without_targets, was_target, TARGETS, is_special),
    ]
