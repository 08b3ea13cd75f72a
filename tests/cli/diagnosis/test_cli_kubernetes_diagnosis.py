"""The checks of `doctor` for Kubernetes, and the names that `explain` takes there."""

import pytest
from cli_harness import NOW, a_node, a_service, a_task
from msgspec.structs import replace

from swarmlab import api
from swarmlab.cli.connection.kube_flag import with_kube_flag
from swarmlab.cli.diagnosis.doctor_checks import ClusterFacts, Level, run_checks
from swarmlab.cli.diagnosis.kubernetes_checks import KUBERNETES_CHECKS
from swarmlab.cli.diagnosis.pod_names import PodNames
from swarmlab.formats.kubernetes.store_labels import WORKLOAD
from swarmlab.formats.notation.errors import CommandError

ACTING = api.KubernetesStatus(
    version="v1.34.3-eks", acts=True, is_acting=True, lease="ns/swarmlab", lease_holder="me", deadline=api.seconds(30)
)
READING = replace(ACTING, acts=False, is_acting=False, lease_holder="")
GATED = {"gated": ("a/w1", "a/w2", "a/w3", "a/w4"), "gated_count": 25}
HELD = {"held": {"b/w2": "zones", "a/w1": "region"}, "held_count": 22}
WARNING, ERROR = Level.WARNING, Level.ERROR


def problems(status: api.KubernetesStatus, **facts: object) -> list[tuple[str, Level, str]]:
    found = run_checks(ClusterFacts(now=NOW, kubernetes=status, **facts), KUBERNETES_CHECKS)
    assert not [one for one in found if "docker" in f"{one.text} {one.remedy}".lower()]
    return [(one.check, one.level, f"{one.text}: {one.remedy}") for one in found if one.level is not Level.OK]


@pytest.mark.parametrize(
    "status",
    [
        ACTING,
        READING,
        replace(ACTING, watchdog="missing"),
        replace(ACTING, watchdog="ready", gated_deployments=("a/w",)),
        replace(ACTING, **GATED, released=("a/w0",), hints=100, followed_hints=90),
        replace(ACTING, hints=3, followed_hints=2),
        replace(READING, **GATED, released=("a/w0",), lease_holder="other"),
        replace(READING, lease_error="lacks the RBAC permission to get leases"),
    ],
)
def test_all_is_well(status: api.KubernetesStatus) -> None:
    assert problems(status) == []


@pytest.mark.parametrize(
    ("status", "check", "level", "words"),
    [
        (
            replace(READING, **GATED, watch_error="refused"),
            "server",
            ERROR,
            "out of date, so nothing is placed or moved: refused",
        ),
        (replace(ACTING, watchdog="missing", gated_deployments=("a/w",)), "watchdog", WARNING, "as in a/w, stay"),
        (replace(ACTING, watchdog="missing", hints=1), "watchdog", WARNING, "'kubectl apply -f examples/"),
        (replace(ACTING, watchdog="unready", **GATED), "watchdog", WARNING, "'kubectl describe"),
        (replace(ACTING, write_error="patch failed"), "server", WARNING, "patch failed"),
        (replace(ACTING, version="v1.35.0"), "versions", WARNING, "v1.35.0 was not tested, only 1.31, 1.33, 1.34"),
        (replace(ACTING, version="v1.340.0"), "versions", WARNING, "was not tested"),
        (
            replace(ACTING, missing_rights=("patch pods",)),
            "rights",
            WARNING,
            "patch pods: grant them with the roles in",
        ),
        (replace(ACTING, is_acting=False, lease_error="403"), "lease", ERROR, "ns/swarmlab cannot be held: 403"),
        (replace(READING, **GATED), "gate", ERROR, "and no instance acts: a/w1, a/w2, a/w3 and 22 more"),
        (replace(READING, **GATED, lease_error="403"), "gate", WARNING, "perhaps no instance acts"),
        (replace(READING, **HELD), "held", WARNING, "(region, zones): a/w1, b/w2 and 20 more"),
        (replace(READING, **HELD), "held", WARNING, "more: 'kubectl annotate pods -A --field-selector spec.nodeName= "),
        (replace(ACTING, held={"a/w": "region"}, held_count=1), "held", WARNING, "1 pod is held"),
        (replace(ACTING, **HELD), "held", WARNING, "'kubectl describe pod w1 --namespace a' shows why"),
        (replace(ACTING, **HELD), "held", WARNING, "once attach has stopped, 'kubectl annotate pods"),
        (replace(READING, **HELD, lease_holder="other"), "held", WARNING, "'swarmlab plugin disable region'"),
        (replace(READING, unbound=("a/b",), unbound_count=1), "binding", ERROR, "1 pod waits for 'schedulerName"),
        (replace(ACTING, hints=1000, followed_hints=899), "hints", WARNING, "899 of 1000 hints (89 %)"),
        (
            replace(ACTING, late_gates=2),
            "hints",
            WARNING,
            "2 pods left the gate without a hint, at the deadline of 30s",
        ),
        (replace(ACTING, unmodelled={"a/db": "volumes"}), "unmodelled", WARNING, "can judge volumes: a/db"),
        (replace(ACTING, unlisted={"a.io/x": "a/db"}), "unmodelled", WARNING, "a/db request a.io/x, which no node"),
        (replace(ACTING, unlisted={"a.io/x": "a/db"}), "unmodelled", WARNING, "check the name, or add a node"),
        (replace(READING, open_hints=("a/w0",)), "hints", WARNING, "a/w0: 'swarmlab attach --kube' removes"),
        (replace(ACTING, unreadable={"pod a/w0": "why"}), "server", WARNING, "'kubectl get pod w0 --namespace a -o"),
        (replace(READING, lacking={"a/deployment/w": "quota"}), "created", ERROR, "a/deployment/w: quota"),
        (replace(READING, released=("a/w0",)), "released", WARNING, "a/w0: 'swarmlab rebalance apply --kube'"),
    ],
)
def test_a_problem_is_named_with_its_remedy(status: api.KubernetesStatus, check: str, level: Level, words: str) -> None:
    [found] = problems(status)
    assert found[:2] == (check, level)
    assert words in found[2]


@pytest.mark.parametrize(
    ("refusal", "command"),
    [
        ("exceeded quota: pods", "describe resourcequotas,limitranges --namespace a"),
        ("maximum cpu usage per Container is 1", "describe resourcequotas,limitranges --namespace a"),
        ('violates PodSecurity "restricted:latest"', "get namespace a --show-labels"),
        ("error looking up service account a/robot", "get serviceaccounts --namespace a"),
        ('admission webhook "x" denied the request: no quota left', "get validatingwebhookconfigurations"),
        ("ValidatingAdmissionPolicy 'x' denied request", "describe validatingadmissionpolicies"),
        ("no PriorityClass with name high was found", "get deployment/w --namespace a -o yaml"),
    ],
)
def test_the_remedy_for_a_refused_pod_fits_the_cause(refusal: str, command: str) -> None:
    [(_, _, text)] = problems(replace(READING, lacking={"a/deployment/w": refusal}))
    assert f"'kubectl {command}" in text


@pytest.mark.parametrize(("held", "end"), [({}, "opens the gates"), (HELD, "the pods that no plugin holds")])
def test_the_watchdog_is_no_remedy_for_held_pods(held: dict, end: str) -> None:
    assert problems(replace(READING, **GATED, **held))[0][2].endswith(end)


def test_a_node_that_is_not_ready_is_left_to_kubectl() -> None:
    node = replace(a_node("n1", api.NodeState.DOWN), id=api.NodeId("n1"))
    [(_, _, text)] = problems(ACTING, nodes=(node,))
    assert text == "1 of 1 nodes are not ready: n1: 'kubectl describe node n1' shows why"


@pytest.mark.parametrize(("gate", "levels"), [("kueue.x-k8s.io/admission", []), ("swarmlab.io/placement", [ERROR])])
def test_a_pod_at_the_gate_of_another_controller_is_no_problem(gate: str, levels: list[Level]) -> None:
    meta, service = api.Meta(created_at=api.Instant(NOW - api.seconds(600))), a_service("web")
    service = replace(service, meta=meta, spec=replace(service.spec, replicated=api.ReplicatedService(1)))
    task = replace(
        a_task(service, 1),
        meta=meta,
        status=api.TaskStatus(state=api.TaskState.NEW, cause=api.PendingCause("gates", (gate,))),
    )
    assert [level for _, level, _ in problems(ACTING, services=(service,), tasks=(task,))] == levels


def test_a_pod_with_two_gates_needs_an_instance_or_the_watchdog() -> None:
    status = api.TaskStatus(state=api.TaskState.NEW, err="waits at the scheduling gate kueue, swarmlab.io/placement")
    tasks = (replace(a_task(a_service("web"), 1), status=status),)
    assert [[check for check, _, _ in problems(each, tasks=tasks)] for each in (ACTING, READING)] == [[], ["gate"]]


def test_a_misspelt_gate_is_an_error() -> None:
    status = api.TaskStatus(state=api.TaskState.NEW, err="waits at the scheduling gate swarmlab.io/placment")
    [(check, level, text)] = problems(ACTING, tasks=(replace(a_task(a_service("web"), 1), status=status),))
    assert (check, level) == ("gate", ERROR)
    assert "the gate swarmlab.io/placment, which neither" in text


def test_remedies_have_the_flag_and_the_context_of_the_command() -> None:
    remedy = "'swarmlab explain a/w0', 'swarmlab attach --kube', 'swarmlab rebalance resume' or 'swarmlab events'"
    wanted = "'swarmlab explain a/w0 {0}', 'swarmlab attach {0}', 'swarmlab rebalance resume {0}' or 'swarmlab events'"
    assert with_kube_flag(remedy, "") == wanted.format("--kube")
    assert with_kube_flag(remedy, "prod") == wanted.format("--kube=prod")


def names(namespace: str) -> PodNames:
    workloads = {
        "web": "default/deployment/web",
        "web-new": "default/deployment/web",
        "shop_web": "shop/deployment/web",
        "shop_db": "shop/statefulset/db",
        "shop_db-job": "shop/job/db",
        "solo": "default/pod/solo",
    }
    services = [a_service(name, labels={WORKLOAD: workload}) for name, workload in workloads.items()]
    tasks = [a_task(services[0], 1, annotations=api.Annotations(name)) for name in ("default/solo", "shop/db-0")]
    return PodNames(services, tasks, namespace)


@pytest.mark.parametrize(
    ("word", "namespace", "found"),
    [
        *((word, "default", {"web", "web-new"}) for word in ("web", "deploy/web", "Deployments.apps/web")),
        *((word, "default", {"shop_web"}) for word in ("shop/web", "shop/deployment/web")),
        ("web", "shop", {"shop_web"}),
        ("sts/db", "default", {"shop_db"}),
        *((word, "default", {"shop/db-0"}) for word in ("db-0", "pod/db-0", "shop/db-0", "shop/po/db-0")),
        ("solo", "other", {"default/solo"}),
        *((word, "default", set()) for word in ("pod/web", "default/db-0", "a/b/c/web", "")),
    ],
)
def test_names_are_those_of_kubectl(word: str, namespace: str, found: set[str]) -> None:
    assert set(map(api.name_of, names(namespace).find(word))) == found


def test_an_ambiguous_or_unknown_name_lists_the_full_ones() -> None:
    with pytest.raises(CommandError, match="use one of these: default/deployment/web, shop/deployment/web"):
        names("other").find("web")
    with pytest.raises(CommandError, match="shop/job/db, shop/statefulset/db"):
        names("shop").find("db")
    assert str(names("shop").not_found("deploy/db")).endswith("there is shop/job/db, shop/statefulset/db")
    assert str(names("shop").not_found("wbe")).endswith('did you mean "web"?')


def test_a_workload_without_pods_has_the_same_names_as_others() -> None:
    services = [a_service("q_web", labels={WORKLOAD: "q/deployment/web"})]
    lacking = {"psa/deployment/web": "refused", "q/deployment/web": "one is missing"}
    default, psa, q = (PodNames(services, (), namespace, lacking) for namespace in ("default", "psa", "q"))
    with pytest.raises(CommandError, match="use one of these: psa/deployment/web, q/deployment/web"):
        default.find("deployment/web")
    with pytest.raises(api.NotFound, match="psa/deployment/web has no pod: refused"):
        psa.find("web")
    assert q.find("web") == services
    assert str(default.not_found("psa_web")) == "psa/deployment/web has no pod: refused"
