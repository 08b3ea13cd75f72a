"""Writes the stack files, scenarios and Kubernetes manifests of the rows. JSON is valid YAML, and faster to write."""

import json
import random
import shutil
from pathlib import Path
from typing import Any, NamedTuple

USER_CODE = Path(__file__).with_name("user_code")
#: Nodes in the manifests, at the usual size.
KUBE_NODES = 18
ZONES = "abc"
HOSTNAME, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
#: A network has 254 addresses, so a large stack needs many.
SERVICES_PER_NETWORK = 5

Document = dict[str, Any]


class Application(NamedTuple):
    """A service or Deployment, with the reservations of one replica."""

    name: str
    replicas: int
    cpus: float
    memory_mib: int


def write_inputs(directory: Path, scale: int) -> None:
    """Write all files that rows read."""
    nodes, applications = 9 * scale, draw_applications(20 * scale)
    outage = [{"at": "2m", "stop": "a1"}, {"at": "4m", "start": "a1"}]
    drain = [{"at": "2m", "drain": "a1"}, {"at": "4m", "activate": "a1"}]
    scale_down = [{"at": "30s", "scale": {"web": 10 * scale}}]
    documents = {
        "shop.yml": to_stack(draw_applications(40 * scale)),
        "full.yml": to_full_stack(draw_applications(40 * scale)),
        "zone-terms.yml": to_stack_with_zone_terms(draw_applications(40 * scale)),
        "zone-pairs.yml": to_stack_with_zone_pairs(draw_applications(40 * scale)),
        "stack.yml": to_stack(draw_applications(40)),
        "live.yml": to_stack(applications),
        "outage.yml": to_scenario(nodes, applications, outage, "10m"),
        "drain.yml": to_scenario(nodes, applications, drain, "10m"),
        "hours.yml": to_scenario(9, draw_applications(20), outage, f"{scale}h"),
        "scale-down.yml": to_scenario(nodes, [Application("web", 100 * scale, 0.1, 128)], scale_down, "1m"),
    }
    for name, document in documents.items():
        (directory / name).write_text(json.dumps(document, indent=1))

    for name, has_rules in ("app.yaml", True), ("no-rules.yaml", False):
        objects = [to_kube_node(number) for number in range(KUBE_NODES * scale)]
        for number, application in enumerate(draw_applications(40 * scale)):
            rules = choose_pod_rules(application, number) if has_rules else {}
            objects.append(to_deployment(application, rules))
        (directory / name).write_text("".join(f"---\n{json.dumps(each)}\n" for each in objects))

    for path in USER_CODE.glob("*.py"):
        shutil.copy(path, directory)


def draw_applications(count: int) -> list[Application]:
    """Return mostly small applications, the same in each call."""
    rng, applications = random.Random(1), []
    for number in range(count):
        replicas = rng.choice([1, 2, 2, 3, 3, 4, 6, 10])
        cpus = rng.choice([0.05, 0.1, 0.25, 0.5])
        memory_mib = rng.choice([64, 128, 256, 512, 1024])
        applications.append(Application(f"app{number}", replicas, cpus, memory_mib))
    return applications


def to_scenario(nodes: int, applications: list[Application], events: list[Document], until: str) -> Document:
    size = {"count": nodes // len(ZONES), "cpus": 4, "memory": "16GiB"}
    services = {}
    for each in applications:
        services[each.name] = {"replicas": each.replicas, "cpus": each.cpus, "memory": f"{each.memory_mib}MiB"}
    groups = [{"name": zone, **size, "labels": {"zone": zone}} for zone in ZONES]
    return {"nodes": groups, "services": services, "events": events, "until": until}


def to_stack(applications: list[Application]) -> Document:
    """Return a stack without rules. Its reservations are halved, since it has twice as many services per node."""
    services, networks = {}, {}
    for number, each in enumerate(applications):
        network = f"net{number // SERVICES_PER_NETWORK}"
        networks[network] = {}
        reservations = {"cpus": str(each.cpus / 2), "memory": f"{each.memory_mib // 2}M"}
        deploy = {"replicas": each.replicas, "resources": {"reservations": reservations}}
        services[each.name] = {"image": "nginx", "networks": [network], "deploy": deploy}
    return {"version": "3.8", "services": services, "networks": networks}


def to_full_stack(applications: list[Application]) -> Document:
    """Return that stack with volumes, spread preferences, constraints and two global services."""
    stack, volumes = to_stack(applications), {}
    for number, each in enumerate(applications):
        service = stack["services"][each.name]
        if each.replicas == 1:
            volumes[each.name] = {}
            service["volumes"] = [f"{each.name}:/data"]
        elif number % 4 in (1, 3):
            service["deploy"]["update_config"] = {"order": "start-first"}
            service["deploy"]["placement"] = {"preferences": [{"spread": "node.labels.zone"}]}
        elif number % 4 == 2:
            service["deploy"]["placement"] = {"constraints": ["node.labels.zone==a"], "max_replicas_per_node": 3}
    for name in "logs", "metrics":
        stack["services"][name] = {"image": "agent", "deploy": {"mode": "global"}}
    return {**stack, "volumes": volumes}


def to_stack_with_zone_terms(applications: list[Application]) -> Document:
    """Return the stack without rules, but with a soft anti-affinity between zones for every second service."""
    stack = to_stack(applications)
    for each in applications[::2]:
        labels = {"swarmlab.affinity.zones": "service!=self domain=zone weight=10"}
        stack["services"][each.name]["deploy"]["labels"] = labels
    return stack


def to_stack_with_zone_pairs(applications: list[Application]) -> Document:
    """Return that stack, in which every fourth service also prefers the zones of the service before it."""
    stack = to_stack_with_zone_terms(applications)
    for partner, follower in zip(applications[::4], applications[1::4], strict=True):
        labels = {"swarmlab.affinity.partner": f"service=={partner.name} domain=zone weight=10"}
        stack["services"][follower.name]["deploy"]["labels"] = labels
    return stack


def to_kube_node(number: int) -> Document:
    name, resources = f"n{number}", {"cpu": "4", "memory": "16Gi", "pods": "110"}
    labels = {HOSTNAME: name, ZONE: ZONES[number % len(ZONES)], "kubernetes.io/os": "linux"}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": labels},
        "status": {
            "capacity": resources,
            "allocatable": resources,
            "conditions": [{"type": "Ready", "status": "True"}],
        },
    }


def to_deployment(application: Application, rules: Document) -> Document:
    labels = {"app": application.name}
    requests = {"cpu": str(application.cpus), "memory": f"{application.memory_mib}Mi"}
    containers = [{"name": "main", "image": "nginx", "resources": {"requests": requests}}]
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": application.name},
        "spec": {
            "replicas": application.replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": containers, **rules}},
        },
    }


def choose_pod_rules(application: Application, number: int) -> Document:
    """Return, in turn: no rule, preferred anti-affinity, required anti-affinity, and spread constraints."""
    selector = {"matchLabels": {"app": application.name}}
    by_node = {"labelSelector": selector, "topologyKey": HOSTNAME}
    by_zone = {"labelSelector": selector, "topologyKey": ZONE}
    match number % 4:
        case 1:
            terms = [{"weight": 100, "podAffinityTerm": by_node}]
            return {"affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}}
        case 2:
            return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [by_node]}}}
        case 3:
            required = {**by_zone, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
            preferred = {**by_node, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
            return {"topologySpreadConstraints": [required, preferred]}
    return {}
