"""The rows of the survey. Each uses one feature through one interface."""

from collections.abc import Iterator
from typing import NamedTuple

from swarmlab_strategies import STRATEGIES

from survey.inputs import KUBE_NODES
from survey.steps import Command, Idle, Script, StartCluster, Step, StopCluster

CLUSTER = "nodes, services"
#: Exit codes of `ab` for its verdicts.
VERDICTS = (0, 1, 3)


class Row(NamedTuple):
    name: str
    #: What is multiplied by the scale; empty if the row has only one size.
    grows: str
    #: The steps that are measured, and those before them.
    steps: tuple[Step, ...]
    setup: tuple[Step, ...] = ()

    @property
    def is_live(self) -> bool:
        """Whether a cluster runs during its steps."""
        steps = (*self.setup, *self.steps)
        return StopCluster() not in steps and any(isinstance(step, StartCluster) for step in steps)


def simulate(name: str, flags: str, grows: str = CLUSTER) -> Row:
    return Row(name, grows, (Command(f"sim run -q {flags}"),))


def compare(name: str, flags: str, grows: str = CLUSTER) -> Row:
    return Row(name, grows, (Command(f"ab -q --jobs 1 --no-cache {flags}", VERDICTS),))


SMALLEST_RUN = simulate("startup", "--workload poisson:tasks=1 --cluster 1x1cpu/4GiB")


def write_failures(nodes: int) -> str:
    """Return a transform under which the whole cluster has one outage per hour, whatever its size."""
    return f"failures:mtbf={nodes}h,mttr=20m,span=6h"


def write_stack_flags(source: str, scale: int) -> str:
    """Return the flags for a stack on ten nodes per scale, in two zones."""
    zone = f"{5 * scale}x4cpu/16GiB@zone="
    return f"--workload '{source} | {write_failures(10 * scale)}' --cluster '{zone}a + {zone}b'"


def write_kube_flags(file: str, scale: int) -> str:
    return f"--workload '{file} | {write_failures(KUBE_NODES * scale)}'"


def list_rows(scale: int) -> Iterator[Row]:
    """Yield all rows, for the files that `write_inputs` writes at this scale."""
    yield Row("help", "", (Command("--help"),))
    yield Row("start", "workers", (StartCluster(4 * scale),))
    yield from _list_strategy_rows(scale)
    yield from _list_arrival_rows(scale)
    yield from _list_plugin_rows(scale)
    yield from _list_workload_rows(scale)
    yield from _list_experiment_rows(scale)
    yield from _list_live_rows(scale)


def _list_strategy_rows(scale: int) -> Iterator[Row]:
    stack, kube = write_stack_flags("./shop.yml", scale), write_kube_flags("./app.yaml", scale)
    for source, flags in {"stack": stack, "kube": kube, "scenario": "--scenario ./outage.yml"}.items():
        for strategy in "spread", "binpack", "rebalance", "optimal":
            yield simulate(f"{source}-{strategy}", f"{flags} --strategy {strategy}")
    yield simulate("kube-kube", f"{kube} --strategy kube")
    yield simulate("kube-no-rules", f"{write_kube_flags('./no-rules.yaml', scale)} --strategy kube")
    yield simulate("kube-skip-estimates", f"{kube} --strategy kube --skip-estimates")
    reboots = "--workload './app.yaml | failures:mtbf=8h,mttr=10m'"
    yield simulate("kube-reboots", f"{reboots} --strategy rebalance --skip-estimates", f"{CLUSTER}, failures")
    yield simulate("full-stack-rebalance", f"{write_stack_flags('./full.yml', scale)} --strategy rebalance")
    yield simulate("zone-terms-rebalance", f"{write_stack_flags('./zone-terms.yml', scale)} --strategy rebalance")
    yield simulate("zone-pairs-rebalance", f"{write_stack_flags('./zone-pairs.yml', scale)} --strategy rebalance")


def _list_arrival_rows(scale: int) -> Iterator[Row]:
    """Yield a row for each built-in strategy: virtual machines arrive one by one, and fill 60 % of the CPUs."""
    sizes = "cpu=choice:1:2:4:8,memory=choice:2GiB:4GiB:8GiB:16GiB:32GiB"
    arrivals = f"poisson:rate={100 * scale}/h,tasks={400 * scale},lifetime=exponential:1h,{sizes}"
    nodes = f"{20 * scale}x32cpu/128GiB"
    gpus = "/".join(f"gpu_{number}=1000" for number in range(4))
    for strategy, module in STRATEGIES.items():
        if module.startswith("gpu."):
            flags = f"--workload {arrivals},generic=gpu_any=460 --cluster {nodes}/{gpus}"
        else:
            flags = f"--workload {arrivals} --cluster {nodes}"
        yield simulate(f"arrivals-{strategy}", f"{flags} --strategy {strategy}", "nodes, tasks")


def _list_plugin_rows(scale: int) -> Iterator[Row]:
    stack = write_stack_flags("./shop.yml", scale)
    yield simulate("full-stack-refill", f"{write_stack_flags('./full.yml', scale)} --plugin ./refill.py")
    yield simulate("kube-refill", f"{write_kube_flags('./app.yaml', scale)} --plugin ./refill.py")
    yield simulate("mover-refill", f"{stack} --plugin ./refill.py")
    yield simulate("mover-even-tasks", f"{stack} --plugin ./even_tasks.py")
    yield simulate("own-strategy", f"{stack} --strategy ./fewest_replicas.py")
    yield simulate("filter", f"{stack} --plugin ./few_alike.py")
    yield simulate("score-other-nodes", f"{stack} --plugin ./emptiest_zone.py")
    yield simulate("soft-zones", f"{stack} --plugin ./soft_zones.py")
    yield simulate("soft-zones-rebalance", f"{stack} --plugin ./soft_zones.py --strategy rebalance")
    yield simulate("score-rebalance", f"{stack} --plugin ./roomy.py --strategy rebalance")
    yield simulate("own-metric", f"{stack} --plugin ./fullest.py")
    yield simulate("scale-down", "--scenario ./scale-down.yml --plugin ./roomy.py", "nodes, replicas")
    yield Row("plugin-check", "", (Command("plugin check ./refill.py"),))


def _list_workload_rows(scale: int) -> Iterator[Row]:
    yield simulate("drain", "--scenario ./drain.yml --strategy rebalance")
    yield simulate("scenario-hours", "--scenario ./hours.yml", "simulated time")

    services = f"services:count=5,replicas={30 * scale},cpu=0.1,memory=256MiB | {write_failures(10 * scale)}"
    flags = f"--workload '{services}' --cluster {10 * scale}x4cpu/16GiB --strategy rebalance"
    yield simulate("replicas", flags, "nodes, replicas")

    days = f"./stack.yml | failures:mtbf=10h,mttr=20m,span={scale}d"
    yield simulate("days", f"--workload '{days}' --cluster 10x4cpu/16GiB --strategy rebalance", "simulated time")

    # These tasks need about twice the cluster's capacity.
    tasks = f"poisson:rate=8/m,tasks={300 * scale},cpu=uniform:0.5:4,memory=uniform:1GiB:8GiB"
    backlog = f"--workload {tasks} --cluster 10x8cpu/32GiB"
    yield simulate("backlog", backlog, "tasks")
    yield simulate("backlog-score", f"{backlog} --plugin ./roomy.py", "tasks")

    usage = write_stack_flags("./shop.yml | usage:cpu=uniform:0.5:4,span=6h", scale)
    yield simulate("usage-spread", usage)
    yield simulate("usage-rebalance", f"{usage} --strategy rebalance")
    yield simulate("usage-mover", f"{usage} --plugin ./relieve.py")

    arrivals = f"poisson:rate=12/h,tasks={1000 * scale},batch=choice:1:1:2:4:16,lifetime=exponential:1h"
    jobs = f"--workload '{arrivals} | jobs:request=uniform:1:3,users=10' --cluster 8x8cpu/32GiB"
    for queue in "easy", "conservative":
        yield simulate(f"queue-{queue}", f"{jobs} --queue {queue}", "jobs")


def _list_experiment_rows(scale: int) -> Iterator[Row]:
    stack, kube = write_stack_flags("./shop.yml", scale), write_kube_flags("./app.yaml", scale)
    yield simulate("sim-explain", f"{stack} --explain shop_app1")
    yield compare("ab-default", "--candidate binpack", grows="")
    arms = "--candidate rebalance --seeds 2"
    yield compare("ab-stack", f"{stack} {arms}")
    yield compare("ab-html", f"{stack} {arms} --html report.html")
    yield compare("ab-grafana", f"{stack} {arms} --grafana")
    yield compare("ab-kube", f"{kube} {arms}")
    yield compare("ab-kube-json", f"{kube} {arms} --json report.json")
    for name in "run_workload", "compare", "gym":
        yield Row(f"api-{name.replace('_', '-')}", "nodes, tasks", (Script(f"call_{name}.py", scale),))


def _list_live_rows(scale: int) -> Iterator[Row]:
    start = StartCluster(5 * scale)
    deploy = Command("stack deploy -c ./live.yml --wait --timeout 2m -q shop")
    record = Command("record --for 5s -f live.rec -q")
    yield Row("live-deploy", CLUSTER, (deploy,), setup=(start,))
    after_deployment: dict[str, tuple[Step, ...]] = {
        "service-ls": (Command("service ls"),),
        "explain": (Command("explain shop_app1"),),
        "rest": (Idle(10),),
        "metrics": (Idle(10, is_scraped=True),),
        "rejoin": (Command("node stop --wait w2"), Command("node start --wait w2")),
        "plan": (Command("rebalance plan"),),
        "plan-spare": (Command("rebalance plan --spare"),),
        "record": (record,),
    }
    for name, steps in after_deployment.items():
        yield Row(f"live-{name}", CLUSTER, steps, setup=(start, deploy))
    replay = Command("replay live.rec --strategy binpack")
    yield Row("live-replay", CLUSTER, (replay,), setup=(start, deploy, record, StopCluster()))
