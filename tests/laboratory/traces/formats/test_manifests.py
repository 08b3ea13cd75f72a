"""Manifests of Kubernetes as a workload."""

import json
from pathlib import Path

import pytest
import yaml

from swarmlab.api import InvalidSpec, NotFound
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.laboratory.traces.cluster_fit import fit_to_machines
from swarmlab.laboratory.traces.sources import is_recorded, is_scenario, open_trace, with_cluster
from swarmlab.laboratory.traces.trace import SkippedRows
from swarmlab.plugin import MoveRules

MIB = 1 << 20


@pytest.fixture(autouse=True)
def in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def an_object(title, spec=None, **more):
    """Return the object "KIND NAME" or "KIND NAMESPACE/NAME"."""
    kind, name = title.split()
    namespace, _, name = name.rpartition("/")
    metadata = {"name": name, **({"namespace": namespace} if namespace else {}), **more.pop("metadata", {})}
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata, **({"spec": spec} if spec else {}), **more}


def a_controller(title, pod=None, annotations=None, metadata=None, **spec):
    pod = {"containers": [{"name": "main", "resources": {"requests": {"cpu": "100m"}}}], **(pod or {})}
    template = {"metadata": {"annotations": annotations}, "spec": pod}
    return an_object(title, {"template": template, **spec}, metadata=metadata or {})


def an_autoscaler(target, least, most):
    limits = {"scaleTargetRef": {"kind": "Deployment", "name": target}, "minReplicas": least, "maxReplicas": most}
    return an_object(f"HorizontalPodAutoscaler {target}", limits, apiVersion="autoscaling/v2")


def a_node(name, labels=None, **spec):
    status = {"allocatable": {"cpu": "4", "memory": "8Gi", "ephemeral-storage": "50Gi"}}
    return an_object(f"Node {name}", spec, status=status, metadata={"labels": labels})


def write(name, *objects):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(yaml.safe_dump_all(objects))
    return name


def read(*objects):
    return open_trace(write("app.yaml", *objects))


def numbers(trace):
    return {kind.name: int((trace.kind == place).sum()) for place, kind in enumerate(trace.kinds)}


def test_each_kind_gives_the_pods_of_its_controller():
    application = read(
        a_controller("Deployment web", replicas=4),
        a_controller("Deployment shop/web"),
        a_controller("Deployment off", replicas=0),
        a_controller("Deployment paused", paused=True),
        a_controller("StatefulSet db", replicas=3),
        a_controller("ReplicaSet old", replicas=2),
        a_controller("Job wide", parallelism=5, completions=3),
        a_controller("Job queue", parallelism=2),
        a_controller("Job later", suspend=True),
        a_controller("Job check", metadata={"annotations": {"helm.sh/hook": "test"}}),
        a_controller("Deployment gated", {"schedulingGates": [{"name": "swarmlab.io/placement"}]}),
        *(an_object(f"Pod {name}", {"containers": [{"name": "main"}]}) for name in ("one", "two")),
        an_object("CronJob nightly"),
        an_object("Service web"),
    )
    trace = open_trace("app.yaml?jobs=keep")
    assert numbers(trace).keys() - numbers(application).keys() == {"queue", "wide"}
    assert "unless you add ?jobs=keep: Job wide" in application.about["notes"][0]
    assert numbers(trace) == {
        "db": 3,
        "gated": 1,
        "old": 2,
        "one": 1,
        "queue": 2,
        "shop_web": 1,
        "two": 1,
        "web": 4,
        "wide": 3,
    }
    assert trace.about["notes"] == [
        "app.yaml: other kinds are passed over: 1 CronJob, 1 hook of Helm that no installation runs",
        "controllers without pods: later, off, paused",
        "Jobs whose pods stay to the end, since their running time is unknown: queue, wide",
    ]
    assert not is_scenario("app.yaml")
    assert not is_recorded("app.yaml")


def test_an_autoscaler_keeps_the_replicas_within_its_limits():
    given = {"unset": {}, "many": {"replicas": 9}, "fine": {"replicas": 4}, "off": {"replicas": 0}}
    controllers = [a_controller(f"Deployment {name}", **spec) for name, spec in given.items()]
    assert numbers(read(*controllers, *(an_autoscaler(name, 3, 5) for name in given))) == {
        "fine": 4,
        "many": 5,
        "unset": 3,
    }


@pytest.mark.parametrize(
    ("pod", "wanted"),
    [
        ({"containers": [{}, {}]}, (500, 128)),
        ({"containers": [{"resources": {"limits": {"cpu": 2}}}]}, (2000, 64)),
        ({"initContainers": [{"resources": {"requests": {"memory": "1Gi"}}}]}, (250, 1024)),
        ({"initContainers": [{"restartPolicy": "Always"}]}, (350, 128)),
    ],
)
def test_requests_follow_from_limits_and_defaults_of_the_namespace(pod, wanted):
    defaults = {"type": "Container", "default": {"cpu": 1, "memory": "64Mi"}, "defaultRequest": {"cpu": "250m"}}
    limits = an_object("LimitRange shop/usual", {"limits": [defaults]})
    elsewhere, web = read(a_controller("Deployment shop/web", pod), a_controller("Deployment other"), limits).kinds
    assert (web.resources.nano_cpus / 10**6, web.resources.memory_bytes / MIB) == wanted
    assert elsewhere.resources.memory_bytes == 0


def test_priorities_come_from_their_classes():
    classes = an_object("PriorityClass high", value=900), an_object("PriorityClass low", value=5, globalDefault=True)
    classes = [one | {"apiVersion": "scheduling.k8s.io/v1"} for one in classes]
    named = [a_controller(f"Deployment {name}", {"priorityClassName": name}) for name in ("high", "lost")]
    trace = read(*classes, *named, a_controller("Deployment usual"))
    assert [kind.labels.get("swarmlab.priority") for kind in trace.kinds] == ["900", None, "5"]
    assert trace.about["notes"] == ["pods with priority 0, since their PriorityClass is missing: lost"]


ON_SSD = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}]}]}


@pytest.mark.parametrize(
    ("pod", "count"),
    [
        ({}, 3),
        ({"tolerations": [{"operator": "Exists"}]}, 4),
        ({"nodeSelector": {"disk": "ssd"}}, 2),
        ({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": ON_SSD}}}, 2),
    ],
)
def test_a_daemon_set_has_a_task_on_each_of_its_nodes(pod, count):
    """It tolerates a cordon by itself, but no other taint."""
    ssd, taints = {"disk": "ssd"}, [{"key": "control-plane", "effect": "NoSchedule"}]
    write("nodes.yaml", a_node("a", ssd), a_node("b", ssd, unschedulable=True), a_node("c"), a_node("d", taints=taints))
    trace, _ = with_cluster(read(a_controller("DaemonSet logs", pod)), "nodes.yaml", 0)
    assert len(fit_to_machines(trace, SkippedRows())) == count
    metrics = simulate(Run(workload="app.yaml", cluster="nodes.yaml", strategy="spread", metrics=("placed",))).metrics
    assert (metrics["placed"], metrics["nodes_used"] <= count) == (count, True)


def test_a_request_of_ephemeral_storage_fits_on_other_machines():
    pod = {"containers": [{"resources": {"requests": {"ephemeral-storage": "1Gi"}}}]}
    assert read(a_controller("Deployment web", pod)).kinds[0].resources.generic == ()
    assert read(a_controller("Deployment web", pod), a_node("a")).kinds[0].resources.generic != ()


def mounting(volume):
    return {"volumes": [{"name": "v", **volume}], "containers": [{"volumeMounts": [{"name": "v", "mountPath": "/v"}]}]}


@pytest.mark.parametrize(
    ("controller", "why"),
    [
        (a_controller("Deployment web"), ""),
        (a_controller("StatefulSet web"), "it belongs to a StatefulSet"),
        (a_controller("ReplicaSet web"), "its ReplicaSet belongs to no Deployment"),
        (a_controller("Job web"), "it belongs to a Job"),
        (a_controller("Deployment web", mounting({"persistentVolumeClaim": {"claimName": "c"}})), "it has the claim c"),
        (a_controller("Deployment web", mounting({"nfs": {"server": "s", "path": "/"}})), "it can write to its nfs"),
        (a_controller("Deployment web", strategy={"type": "Recreate"}), "has the strategy Recreate"),
        (a_controller("Deployment web", None, {"karpenter.sh/do-not-disrupt": "true"}), "it has the annotation"),
        (
            a_controller(
                "Deployment web", None, {"swarmlab.rebalance.order": "start-first"}, strategy={"type": "Recreate"}
            ),
            "",
        ),
    ],
)
def test_a_pod_stays_if_it_would_in_a_cluster(controller, why):
    objection = read(controller).kinds[0].labels.get(MoveRules.OBJECTION, "")
    assert why in objection
    assert bool(why) == bool(objection)


def test_containers_may_mount_two_volumes_at_one_path():
    containers = [{"volumeMounts": [{"name": name, "mountPath": "/data"}]} for name in "ab"]
    read(a_controller("Deployment web", {"containers": containers, "volumes": [{"name": "a"}, {"name": "b"}]}))
    run = Run(workload="app.yaml", cluster="2x1cpu/1GiB", strategy="spread", metrics=("placed",))
    assert simulate(run).metrics["placed"] == 1


def test_a_daemon_set_for_other_machines_has_no_pod():
    trace = read(
        a_controller("DaemonSet arm", {"nodeSelector": {"kubernetes.io/arch": "arm64"}}), a_controller("Job a")
    )
    trace, _ = with_cluster(trace, "2x1cpu/1GiB", 0)
    assert numbers(trace) == {"a": 1}
    assert trace.about["notes"][-1] == "DaemonSets without pods, since they allow none of the machines: arm"


@pytest.mark.parametrize("start", ["---\n{\n  ", "{", "# rendered\n--- {"])
def test_yaml_may_have_braces(start):
    rest = 'kind: "Job", metadata: {name: a}, spec: {template: {spec: {containers: [{name: "main"}]}}}}'
    Path("a.yaml").write_text(f'{start}apiVersion: "v1", {rest}')
    assert numbers(open_trace("a.yaml")) == {"a": 1}


def test_an_export_with_controllers_counts_its_pods_once():
    owner = {"ownerReferences": [{"kind": "Deployment", "name": "web", "controller": True}], "uid": "2"}
    controllers = [
        a_controller("Deployment web", replicas=3, metadata={"uid": "1"}, strategy={"type": "Recreate"}),
        a_controller("ReplicaSet web-5d8f", replicas=3, metadata=owner),
    ]
    metadata = {"ownerReferences": [{"kind": "ReplicaSet", "name": "web-5d8f", "controller": True}], "uid": "3"}
    pod = an_object("Pod web-5d8f-x", metadata={**metadata, "labels": {"pod-template-hash": "5d8f"}})
    assert numbers(read({"kind": "List", "items": controllers})) == {"web": 3}
    trace = read({"kind": "List", "items": [*controllers, pod]}, a_controller("Deployment new", replicas=2))
    assert numbers(trace) == {"web": 1, "new": 2}
    assert "Recreate" in trace.kinds[0].labels[MoveRules.OBJECTION]


def test_files_folders_and_their_order_give_the_same_tasks():
    web, db = a_controller("Deployment web", replicas=2), a_controller("StatefulSet db")
    write("app/z/deep/db.yml", db)
    Path("app/empty.yaml").touch()
    Path("app/web.json").write_text(json.dumps(web, indent=1), "utf-16")
    write("app/.git/old.yaml", a_controller("Deployment old"))
    texts = "app", "app/web.json + app/z", "app/z + app/web.json", write("one.yaml", web, db)
    first, *others = ((trace.kinds, trace.kind.tolist(), trace.batch.tolist()) for trace in map(open_trace, texts))
    assert others == [first] * 3


def test_the_folder_of_an_inventory_may_have_a_chart_below_it():
    write("site/all.yaml", an_object("Node a"), a_controller("Deployment web"))
    write("site/chart/Chart.yaml", {"apiVersion": "v2", "name": "shop"})
    write("site/old/db.yaml", a_controller("StatefulSet db"))
    trace = open_trace("site")
    assert [kind.name for kind in trace.kinds] == ["web"]
    assert "count only if `+` adds them: site/chart, site/old" in " ".join(trace.about["notes"])


def test_usage_finds_the_pods_in_any_namespace():
    rows = ["NAMESPACE NAME CPU(cores) MEMORY(bytes)", "shop web-5d8f7b6c9d-x2k4p 700m 9Mi", "shop db-0 200m 9Mi"]
    Path("top.txt").write_text("\n".join(["1772442000", *rows, "1772442060", *rows]))
    write("app.yaml", a_controller("Deployment web"), a_controller("StatefulSet db"))
    trace = open_trace("app.yaml + top.txt")
    used = dict(zip(trace.usage.curve.tolist(), trace.usage.amounts[0].tolist(), strict=True))
    assert [used[curve] for curve in trace.curve] == [2 * 10**8, 7 * 10**8]


def test_pods_that_only_an_operator_creates_are_a_doubt():
    rollout = a_controller("Rollout shop")
    foreign = a_controller("StatefulSet db") | {"apiVersion": "apps.example.org/v1"}
    trace = read(rollout, foreign, a_controller("Deployment web"))
    assert numbers(trace) == {"web": 1}
    assert "the pods of Rollout shop, StatefulSet db are left out" in trace.about["doubts"][0]


@pytest.mark.parametrize(
    ("kind", "spec", "has_pods"),
    [
        ("Prometheus", {}, True),
        ("Cluster", {"instances": 3, "storage": {"size": "1Gi"}}, True),
        ("KafkaTopic", {"replicas": 3}, False),
    ],
)
def test_an_operator_needs_no_pod_template(kind, spec, has_pods):
    doubts = read(an_object(f"{kind} main", spec), a_controller("Deployment web")).about.get("doubts", [""])
    assert (f"'app.yaml?skip={kind}'" in doubts[0]) == has_pods
    assert "doubts" not in open_trace(f"app.yaml?skip={kind}").about


def test_an_autoscaler_that_kubernetes_refuses_has_no_effect():
    trace = read(a_controller("Deployment web"), an_autoscaler("web", 3, 5) | {"apiVersion": "v1"})
    assert numbers(trace) == {"web": 1}
    assert "whose apiVersion v1 Kubernetes refuses" in trace.about["notes"][0]


@pytest.mark.parametrize(
    ("file", "other"),
    [
        ("all.yaml", a_controller("Deployment web", replicas=5)),
        ("old.yaml", a_controller("ReplicationController web")),
        ("Chart.yaml", {"apiVersion": "v2"}),
        ("compose.yaml", {"services": {"web": {"image": "web"}}}),
    ],
)
def test_another_form_in_a_subdirectory_is_left_out(file, other):
    write("app/web.yaml", a_controller("Deployment web", replicas=2))
    write(f"app/other/{file}", other)
    assert numbers(open_trace("app")) == {"web": 2}


def test_each_chart_and_overlay_gets_its_command():
    for chart in "a", "a/charts/part", "b":
        write(f"site/{chart}/Chart.yaml", {"apiVersion": "v2"})
    for name, resource in ("base", "web.yaml"), ("dev", "../base"), ("prod", "../base"):
        write(f"site/{name}/kustomization.yaml", {"resources": [resource]})
    with pytest.raises(InvalidSpec) as error:
        open_trace("site")
    assert str(error.value).split("\n  ")[1:] == [
        "helm template site/a > app-1.yaml",
        "helm template site/b > app-2.yaml",
        "kubectl kustomize site/dev > app-3.yaml",
        "kubectl kustomize site/prod > app-4.yaml",
    ]


WEB = yaml.safe_dump(a_controller("Deployment web"))


@pytest.mark.parametrize(
    ("files", "workload", "message"),
    [
        ({"c/Chart.yaml": "apiVersion: v2", "c/templates/a.yaml": WEB}, "c", "as from: helm template c > app.yaml"),
        ({"k/kustomization.yaml": "resources: []", "k/a.yaml": WEB}, "k", "as from: kubectl kustomize k > app.yaml"),
        ({"a.yaml": "{{- if .Values.on }}\n" + WEB}, "a.yaml", "a.yaml:1: a template, wanted: the rendered"),
        ({"a.yaml": WEB.replace("web", "{{ .Release.Name }}")}, "a.yaml", "a.yaml:4: a template"),
        ({"a.yaml": WEB.replace("web", "${NAME}")}, "a.yaml", r"'\$\{NAME\}', wanted: a name"),
        ({"a.yaml": WEB + "  replicas: -1"}, "a.yaml", r"Deployment web: Expected `int` >= 0 - at `\$.spec.replicas`"),
        ({"a.yaml": WEB + "  replicas: 2000000000"}, "a.yaml", "2,000,000,000 pods, wanted: at most"),
        ({"a.yaml": WEB + "      volumes: [{name: []}]"}, "a.yaml", "a volume is .*, wanted: one with a name"),
        ({"a.yaml": WEB.split("spec:")[0]}, "a.yaml", "Deployment web has no containers"),
        ({"a.yaml": WEB.split("spec:")[0].replace("Deployment", "Service")}, "a.yaml", "no node and no pod.*1 Service"),
        (
            {"d/a.yaml": WEB, "d/b.yaml": WEB + "  replicas: 2"},
            "d",
            "d/a.yaml and d/b.yaml differ in the Deployment web",
        ),
        ({"a.yaml": WEB}, "a.yaml + a.yaml", "two sources have the workload web"),
        ({"a.yaml": WEB}, "a.yaml?default-spread=perhaps", "'perhaps', wanted: true or false"),
        (
            {"a.yml": "nodes: {w1: {}}\nservices:\n  web: {replicas: 3}"},
            "a.yml",
            "a scenario.*sim run --workload a.yml",
        ),
    ],
)
def test_what_cannot_be_read_is_refused(files, workload, message):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    with pytest.raises(InvalidSpec, match=message):
        open_trace(workload)


def test_one_file_in_two_namespaces():
    write("a.yaml", a_controller("Deployment web"))
    assert numbers(open_trace("a.yaml?namespace=x + a.yaml")) == {"web": 1, "x_web": 1}
    with pytest.raises(NotFound):
        open_trace("kubernetes:b.yaml")
