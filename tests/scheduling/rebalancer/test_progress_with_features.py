"""Search for progress with several features together: nodes fail and return, and then no useful move may be left.

`pytest tests/scheduling/rebalancer/test_progress_with_features.py --times 25` examines 300 seeds for each strategy.
"""

import random
from collections import Counter
from math import ceil
from types import SimpleNamespace

import numpy as np
import pytest
from long_cluster import LongCluster, silent_agents  # noqa: F401
from msgspec.structs import replace
from progress_judge import ProgressJudge
from support.suite.size_limits import SAMPLES, SHORTCUTS, with_tiny

from swarmlab import api
from swarmlab.framework.component.virtual_time import RandomDuration
from swarmlab.plugin import Refusals, Sample, Samples, Scores, hookimpl
from swarmlab.plugin_host.host import Host
from swarmlab.sim.checkers import running_by_node
from swarmlab.sim.scenarios.expectations import find_service
from swarmlab.sim.scenarios.scenario import TaskEntry, UpdateEntry

FEATURES = (
    *("zone-plugin", "zone-preference", "zone-term", "max-per-node", "constraint", "quota", "gang"),
    *("together", "together-in-zone", "rather-together", "no-reservations", "stop-first", "long-monitor"),
    *("global-service", "crashing-service", "pending-service", "slow-nodes", "own-filter", "own-score"),
    *("update-meanwhile", "elections"),
)
#: {strategy: features of which a third of its seeds has one}
OWN_FEATURES = {"rebalance": ("usage", "high-usage"), "optimal-moves": ("price-goal", "noise-goal", "crowd-goal")}
#: {feature: cost of a node from its price and the tasks of each app}, for numbers and for arrays
GOALS = {
    "price-goal": lambda price, tasks: price * (sum(tasks) > 0),
    "noise-goal": lambda _, tasks: 10 * tasks[0] * tasks[-1],
    "crowd-goal": lambda price, tasks: price * sum(tasks) ** 2,
}
#: {feature: (the judge's key, options of the term)}
TIES = {
    "together": ("node_with", ""),
    "together-in-zone": ("zone_with", " domain=zone"),
    "rather-together": ("rather_with", " weight=5"),
}
#: Minutes without a move after which `no-return` is over, and a plan has followed.
QUIET = 70


class RandomFeatures:
    """A random cluster. `nodes` and `services` describe it to the judge, and `entries` to swarmlab."""

    def __init__(self, strategy, seed):
        rng = self.rng = random.Random(seed)
        self.strategy, self.events = strategy, []
        self.features = set(rng.sample(FEATURES, rng.randint(2, 5)))
        self.features |= {
            each for each in ("unequal-nodes", rng.choice(OWN_FEATURES[strategy])) if rng.random() < 1 / 3
        }
        self.goal = next((GOALS[each] for each in self.features & GOALS.keys()), None)
        self.has_usage = bool(self.features & {"usage", "high-usage"})
        self.draw_nodes()
        self.apps = [f"app{number}" for number in range(rng.randint(2, 6))]
        self.services, self.entries = {}, {}
        most = rng.choice([3, len(self.nodes), 2 * len(self.nodes)])
        for name in self.apps:
            self.draw_app(name, rng.randint(1, most))
        self.draw_amounts()
        self.add_other_services()
        self.cluster = LongCluster(self.create_host(), seed)

    def draw_nodes(self):
        rng = self.rng
        self.zones = dict(zip("abc", rng.choice([(2, 2), (3, 3), (2, 1), (3, 1), (2, 2, 2), (3, 2, 1)]), strict=False))
        sizes = [(4, 8), (8, 16), (8, 64), (32, 64)] if "unequal-nodes" in self.features else [(8, 16)]
        self.nodes = {
            f"{zone}{number + 1}": {"zone": zone, "size": rng.choice(sizes), "price": rng.choice([2, 4, 10])}
            for zone, count in self.zones.items()
            for number in range(count)
        }

    def draw_app(self, name, replicas):
        """Draw the rules of a service. The first two have all features, and each further one has some."""
        rng, number = self.rng, self.apps.index(name)
        features = {each for each in sorted(self.features) if number < 2 or rng.random() < 0.6}
        labels = {"swarmlab.rebalance.allow": "one-replica"}
        update = UpdateEntry(
            order="stop-first" if "stop-first" in features else "start-first",
            monitor=rng.choice(["30s", "3m"]) if "long-monitor" in features else "5s",
        )
        service = self.services[name] = {"replicas": replicas}
        entry = self.entries[name] = {"replicas": replicas, "labels": labels, "update": update}
        in_zone = ceil(replicas / len(self.zones))
        if "zone-plugin" in features:
            service["has_zone_plugin"], labels["swarmlab.zone"] = True, "true"
        if "zone-preference" in features:
            service["prefers_zones"], entry["spread_over"] = True, ("node.labels.zone",)
        if "zone-term" in features:
            service["max_per_zone"] = in_zone + rng.randint(0, 1)
            labels["swarmlab.affinity.zone"] = f"service!=self domain=zone max={service['max_per_zone']}"
        if "max-per-node" in features:
            most = ceil(replicas / (len(self.nodes) - 1)) + rng.randint(0, 1)
            service["max_per_node"] = entry["max_replicas_per_node"] = most
        if "constraint" in features:
            service["refused"], entry["constraints"] = ("a2",), ("node.hostname!=a2",)
        if "own-filter" in features:
            service["refused"], labels["refused"] = ("a2",), "a2"
        if "own-score" in self.features:
            service["prefers_free_memory"] = True
        if "quota" in features:
            labels["team"] = "a"
        if "gang" in features:
            labels["swarmlab.gang"] = "true"
        for feature, (key, options) in TIES.items():
            if feature in features and number % 2:
                service[key] = self.apps[number - 1]
                labels[f"swarmlab.affinity.{feature}"] = f"service=={service[key]}{options}"

    def draw_amounts(self):
        """Draw what the tasks reserve and use, from the shares of the cluster that they take together."""
        shares = {} if "no-reservations" in self.features else {"reserves": [self.rng.choice([0.1, 0.25, 0.4])] * 2}
        if self.has_usage:
            shares["uses"] = self.rng.sample([0.7 if "high-usage" in self.features else 0.3, 0.2], 2)
        sizes = np.array([node["size"] for node in self.nodes.values()])
        replicas = [self.services[name]["replicas"] for name in self.apps]
        for kind, share in shares.items():
            weights = np.array([self.rng.choices([1, 2, 5], k=2) for _ in self.apps])
            most = sizes.min(axis=0) * (0.8 if kind == "uses" else 0.25)
            amounts = np.minimum(weights / (replicas @ weights) * share * sizes.sum(axis=0), most)
            # Sixteenths are exact as floats, as nano-CPUs and as MiB.
            for name, (cpus, gib) in zip(self.apps, (np.ceil(amounts * 16) / 16).tolist(), strict=True):
                self.services[name][kind] = cpus, gib
                if kind == "reserves":
                    self.entries[name] |= {"cpus": cpus, "memory": f"{gib * 1024:.0f}MiB"}

    def add_other_services(self):
        for name, entry in {"global": {"mode": "global"}, "crashing": {}, "pending": {"cpus": 100}}.items():
            if f"{name}-service" in self.features:
                self.entries[name], self.services[name] = entry, {"is_fixed": True, "is_global": name == "global"}

    def create_host(self):
        def refuse(group, nodes):
            return Refusals(np.array([each == group.labels.get("refused") for each in nodes.hostnames], bool), "closed")

        def score(nodes):
            return Scores((nodes.memory_free / nodes.memory_total.clip(1)).clip(0, 1))

        def compute_cost(contents, nodes):
            prices = np.array([float(each or 0) for each in nodes.label("node.labels.price")])
            return self.goal(prices[contents.node], contents.tasks_of(self.apps))

        def measure(now):
            return self.create_samples(now)

        hooks = {
            "swarmlab_filter": "own-filter" in self.features and refuse,
            "swarmlab_score": "own-score" in self.features and score,
            "swarmlab_cost": self.goal and compute_cost,
            "swarmlab_usage": self.has_usage and measure,
        }
        names = [each.removesuffix("-plugin") for each in ("zone-plugin", "quota", "gang") if each in self.features]
        parameters = (
            {"effort": 0.002} if self.strategy == "optimal-moves" else {"usage": "on"} if self.has_usage else {}
        )
        shipped = Host.load(self.strategy, ["affinity", *names], parameters)
        plugins = dict(shipped.hooks.plugins)
        plugins |= {name[9:]: SimpleNamespace(**{name: hookimpl(hook)}) for name, hook in hooks.items() if hook}
        quota = sum(each["replicas"] for each in self.entries.values() if "team" in each.get("labels", ()))
        options = {"quota.limits": f"a tasks={quota}"} if quota else {}
        return Host(shipped.strategy, plugins, parameters=options, strict=True)

    def create_samples(self, now):
        """Return three minutes of samples, as if the tasks had always run on their present nodes."""
        placement = self.read_placement()
        uses = {name: np.array(each.get("uses", (0, 0))) * (10**9, 2**30) for name, each in self.services.items()}
        rows = [({"service": name}, amounts) for name, amounts in uses.items()]
        rows += [({"node": node}, sum(placement[name, node] * uses[name] for name in uses)) for node in self.nodes]
        samples = (
            Sample(at=now - age * api.MINUTE, nano_cpus=int(cpus), memory_bytes=int(memory), **subject)
            for age in (2, 1, 0)
            for subject, (cpus, memory) in rows
        )
        return Samples(samples=tuple(samples), interval=api.MINUTE)

    def read_placement(self):
        running = running_by_node(self.cluster.view)
        return Counter({(name, node): count for name in running for node, count in running[name].items()})

    def play(self):
        self.start()
        for _ in range(self.rng.randint(1, 3)):
            at_return = self.play_outage()
        self.wait_until_converged()
        updating = set()
        for name in self.apps:
            # The rebalancer leaves a service alone while it is being updated, or if it lacks tasks and stops first.
            status = find_service(self.cluster.view, name).update_status
            if status and status.state in (api.UpdateState.UPDATING, api.UpdateState.PAUSED):
                updating.add(name)
            lacks_tasks = sum(self.cluster.counts(name)) < self.services[name]["replicas"]
            if name in updating or (lacks_tasks and self.entries[name]["update"].order == "stop-first"):
                self.services[name]["is_fixed"] = True
        judge = ProgressJudge(self.nodes, self.services, self.goal and self.compute_cost, self.strategy == "rebalance")
        # An outage can part tied tasks, and `zone` allows more tasks in each zone while one is down.
        excused = {key: n for key, n in judge.find_violations(at_return).items() if key[0] in ("tie", "zone plugin")}
        broken = judge.find_violations(self.read_placement()) - Counter(excused)
        # A task that an update replaces runs on, but no longer counts for a term.
        self.reject("broken rules", [key for key in broken if key[1] not in updating])
        self.reject("missed moves", judge.find_missed_moves(self.read_placement())[:5])

    def compute_cost(self, node, tasks):
        return self.goal(self.nodes[node]["price"], [tasks[name] for name in self.apps])

    def start(self):
        cluster, models = self.cluster, self.cluster.models
        for name, node in self.nodes.items():
            labels = {"zone": node["zone"], "price": str(node["price"])}
            cluster.join(name, cpus=node["size"][0], memory=f"{node['size'][1]}GiB", labels=labels)
        crashes = TaskEntry(run="2m", exit_code=1).model()
        models.tasks = replace(models.tasks, versions={("crashing", "app:1"): crashes})
        if "slow-nodes" in self.features:
            models.network = replace(models.network, delay=RandomDuration.parse("600ms"))
        for name, entry in self.entries.items():
            cluster.deploy(name, **entry)
        self.wait(1)

    def play_outage(self):
        """Let a node or a zone fail and return. Return the placement at the end of the outage."""
        rng, cluster = self.rng, self.cluster
        lost = rng.choice([*self.nodes, *self.zones])
        names = [name for name in self.nodes if name.startswith(lost)]
        self.events.append(f"{lost} fails at {cluster.elapsed // api.SECOND}s")
        cluster.stop(*names)
        self.wait(rng.choice([1, 3]))
        if "update-meanwhile" in self.features:
            cluster.deploy("app1", image=f"app:{len(self.events) + 1}")
        self.wait(0.1)
        placement = self.read_placement()
        for name in names:
            cluster.start_worker(name)
        if "elections" in self.features:
            self.wait(rng.choice([0.02, 0.05, 0.2]))
            cluster.elect()
        self.wait(rng.choice([2, 7, 15]))
        return placement

    def wait(self, minutes):
        self.cluster.wait(minutes)
        state = self.cluster.state
        self.reject("halted", state.halted)
        # Only the crashing service has tasks that fail, and it may not move.
        self.reject("failed moves", state.failures + state.retried)

    def wait_until_converged(self):
        moves = [self.cluster.moves]
        while moves.count(moves[-1]) <= QUIET // 10:
            self.reject("still moves; total after each ten minutes", len(moves) > 4 * QUIET // 10 and moves)
            self.wait(10)
            moves.append(self.cluster.moves)

    def reject(self, fault, found):
        """Fail with a description of the cluster, unless `found` is empty."""
        if found:
            lines = [
                f"{fault}: {found}",
                f"{self.strategy} with {', '.join(sorted(self.features))}",
                f"{', '.join(self.events)}; {self.cluster.moves} moves",
                *(f"{name}: {node}" for name, node in self.nodes.items()),
                f"tasks on {', '.join(self.nodes)}:",
                *(f"{name:8} {self.cluster.counts(name)} {service}" for name, service in self.services.items()),
            ]
            pytest.fail("\n".join(lines), pytrace=False)


@pytest.mark.long
@pytest.mark.search(12)
@pytest.mark.parametrize("strategy", OWN_FEATURES)
@with_tiny(SHORTCUTS, SAMPLES)
def test_no_useful_move_is_left(strategy, seed):
    RandomFeatures(strategy, seed).play()
