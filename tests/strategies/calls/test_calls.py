"""Plugin `calls`, against calculations by hand, the queueing simulator Ciw, and a published placement."""

import gzip
import importlib
import json
import random
import shutil
import subprocess
import sys

import numpy as np
import pytest
from support.suite.environment import installer_environment
from swarmlab_plugins.calls import CallModel

from swarmlab import api
from swarmlab.cli.laboratory.data_folder import find_data
from swarmlab.laboratory import run_workload
from swarmlab.laboratory.experiment.runs import CandidateLimits, Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import hookimpl

ZONES = "2x1cpu/8GiB@zone=a,rtt.a=2,rtt.b=20+1x2cpu/8GiB@zone=b,rtt.a=30,speed=2"
PAIR = {"web": "requests=10|from=a|talks.api=100", "api": "work_ms=5"}
M3 = find_data() / "affinity"
#: The nodes of the chains that Ciw plays, and its result for each seed. `make long` computes these again.
CORES, RTT_MS = (1, 2, 4), 3
CIW_RESPONSE_MS = (23.285, 30.268, 19.680, 35.281, 31.208, 43.806, 36.191, 47.359, 28.030, 41.648, 39.721, 42.130)


@pytest.fixture
def run(tmp_path):
    def run(services, cluster=ZONES, plugins=("calls",), late=(), **more):
        rows = (f"{10 * (name in late)},{name},0.01,{labels}\n" for name, labels in services.items())
        (tmp_path / "app.csv").write_text("arrival,service,cpus,labels\n" + "".join(rows))
        return run_workload(tmp_path / "app.csv", cluster, plugins=plugins, skip_estimates=True, **more)

    return run


@pytest.fixture
def measure(run):
    """Return a function that measures {service: the numbers of its nodes}."""

    def measure(services, placement, cluster=ZONES, **options):
        @hookimpl
        def swarmlab_metrics(view):
            model = CallModel(view, **options)
            counts, columns = 0 * model.counts, np.argsort(view.nodes.hostnames)
            for name, nodes in placement.items():
                np.add.at(counts[model.rows[view.services[name].id]], columns[nodes], 1)
            return model.measure(counts)

        metrics = run(services, cluster, [swarmlab_metrics]).metrics
        return [metrics[name] for name in ("response_ms", "network_ms", "remote_calls", "saturated_calls")]

    return measure


@pytest.mark.parametrize(
    ("web", "callee", "routing", "on_node", "network", "remote"),
    [
        ([0], [0], "overlay", 5 / 0.5, 2, 0),
        ([0], [1], "overlay", 5 / 0.5, 2 + 10 * 2, 1),
        ([0], [2], "overlay", 2.5 / (1 - 0.125**2), 2 + 10 * 20, 1),
        ([2], [0], "local", 5 / 0.5, 30 + 10 * 30, 1),
        ([0, 1], [0, 1], "overlay", 5 / 0.75, 2 + 5 * 2, 0.5),
        ([0, 1], [0, 1], "local", 5 / 0.75, 2, 0),
        ([0, 2], [0, 1], "local", 5 / 0.75, 16 + 5 * 30, 0.5),
    ],
)
def test_the_formulas_for_one_and_two_servers(measure, web, callee, routing, on_node, network, remote):
    found = measure(PAIR, {"web": web, "api": callee}, routing=routing)
    assert found == pytest.approx([10 * on_node + network, network, remote, 0])


def test_saturated_and_unplaced_services_time_out(measure):
    busy = PAIR | {"api": "work_ms=11"}
    assert measure(busy, {"web": [0], "api": [0]}, timeout_ms=100) == pytest.approx([1002, 2, 0, 100 / 110])
    assert measure(PAIR, {"web": [0]}) == pytest.approx([100_002, 2, 1, 100 / 110])


def test_without_requests_and_zones_a_call_is_measured(measure):
    services = {"web": "talks.api=50", "api": "work_ms=5"}
    assert measure(services, {"web": [0], "api": [1]}, "2x0.5cpu/1GiB") == pytest.approx([20.5, 0.5, 1, 0])
    assert measure(services, {"web": [0], "api": [0]}, "1x1.4cpu/1GiB")[0] > 5
    assert measure(services, {"web": [0], "api": [1]}, "2x512cpu/1GiB", rtt_ms=3) == pytest.approx([8, 3, 1, 0])


@pytest.mark.parametrize(
    ("labels", "more", "message"),
    [
        ("talks.apo=1", {}, "the label talks.apo of web names no service, wanted: one such as api"),
        ("talks.api=-1", {}, "the label talks.api of web is '-1', wanted: a number from 0"),
        ("talk.api=1", {}, "web has the label talk.api, wanted: talks.NAME"),
        ("requests=nan", {}, "the label requests of web is 'nan'"),
        ("work_ms=4ms", {}, "the label work_ms of web is '4ms'"),
        ("from=c", {}, "lacks the label rtt.c, .* web has the label from=c"),
        ("talks.api=1", {"cluster": ZONES.replace(",rtt.b=20", "")}, "lacks the label rtt.b"),
        ("talks.api=1", {"cluster": ZONES.replace("rtt.a=2,", "")}, "lacks the label rtt.a"),
        ("talks.api=1", {"cluster": ZONES + "+1x1cpu/1GiB"}, "lacks the label zone"),
        ("talks.api=1", {"cluster": ZONES.replace("speed=2", "speed=0")}, "label speed .* above 0"),
        ("talks.api=1", {"parameters": {"calls.routing": "near"}}, "calls.routing is 'near'"),
    ],
)
def test_errors_name_the_label(run, labels, more, message):
    with pytest.raises(api.PluginError, match=message):
        run(PAIR | {"web": labels}, **more)


def test_only_the_response_time_is_an_objective_and_absent_labels_cause_no_note(run):
    result = run(PAIR)
    assert ([name for name, better in result.directions.items() if better], result.notes) == (["response_ms"], ())
    assert "calls has measured nothing" in " ".join(run({"web": ""}).notes)


def test_services_may_arrive_later(run):
    assert run(PAIR, late=["api"]).series["remote_calls"][-1] == 1
    series = run(PAIR | {"more": "requests=80|work_ms=5"}, "1x1cpu/1GiB@rtt.a=0", late=["more"]).series["response_ms"]
    assert (series[0], series[-1]) == pytest.approx((100, 180 * 50 / 90))


def run_rows(tmp_path, *rows, plugin="calls"):
    (tmp_path / "app.csv").write_text("\n".join(["arrival,lifetime,service,labels", "0,999,db,requests=1", *rows]))
    limits, workload = CandidateLimits(in_process=plugin == "calls"), str(tmp_path / "app.csv")
    fields = {"cluster": "2x8cpu/8GiB", "plugins": (plugin,), "horizon": api.seconds(60), "metrics": ("remote_calls",)}
    return simulate(Run(workload=workload, strategy="spread", limits=limits, **fields))


@pytest.mark.parametrize("times", ["10,999", "0,20", "10,20"], ids=["late caller", "ended caller", "both"])
def test_a_misspelled_service_fails_the_run_although_other_samples_have_values(tmp_path, times):
    with pytest.raises(api.PluginError, match=r"talks\.bd of web names no service"):
        run_rows(tmp_path, f"{times},web,talks.bd=5")


def test_a_service_that_has_ended_before_its_caller_arrives_has_no_traffic(tmp_path):
    result = run_rows(tmp_path, "0,5,api,", "10,999,web,talks.api=5")
    assert (result.metrics["remote_calls"], result.notes) == (0, ())


def test_a_copy_in_the_plugin_process_also_waits_for_a_service(tmp_path):
    (tmp_path / "mine.py").write_text("from swarmlab_plugins.calls import Calls")
    rows = "0,999,web,talks.api=5", "10,999,api,"
    result = run_rows(tmp_path, *rows, plugin=f"{tmp_path}/mine.py:Calls")
    assert result.series["remote_calls"] == run_rows(tmp_path, *rows).series["remote_calls"]


def test_another_error_of_a_custom_metric_is_not_skipped(run):
    @hookimpl
    def swarmlab_measure(view):
        return {"count": {each.name: each.replicas for each in view.services.values()}["api"]}

    with pytest.raises(api.PluginError, match="api"):
        run(PAIR, plugins=[swarmlab_measure], late=["api"])


def test_only_services_that_stay_pending_time_out(tmp_path):
    def run(*rows):
        lines = (f"{row},requests=1|work_ms=10\n" for row in rows)
        (tmp_path / "app.csv").write_text("arrival,lifetime,service,cpus,labels\n" + "".join(lines))
        return run_workload(tmp_path / "app.csv", "1x8cpu/8GiB", plugins=["calls"], horizon="10s").metrics

    assert run(*(f"{at},3,s{at},1" for at in range(7)))["response_ms"] == pytest.approx(10)
    assert run("0,99,a,5", "0,99,b,5")["saturated_calls"] == pytest.approx(0.5)
    assert run("0,99,a,5", "5,99,b,5")["saturated_calls"] == pytest.approx(0.25, abs=0.02)


def test_pods_have_the_labels_with_a_prefix(tmp_path):
    (tmp_path / "app.yml").write_text(
        "".join(
            f"---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {name}}}\nspec:\n"
            f"  selector: {{matchLabels: {{app: {name}}}}}\n  template:\n"
            f"    metadata: {{labels: {{app: {name}, swarmlab.{key}: '5'}}}}\n"
            "    spec: {containers: [{name: c, image: x}]}\n"
            for name, key in (("web", "talks.api"), ("api", "work_ms"))
        )
    )
    result = run_workload(tmp_path / "app.yml", "1x8cpu/8GiB", plugins=["calls"])
    assert result.metrics["response_ms"] == pytest.approx(5)


def test_a_short_name_means_the_service_of_the_same_stack(tmp_path):
    for stack, work in ("one", 1), ("two", 100):
        (tmp_path / f"{stack}.yml").write_text(
            f"services:\n  web: {{image: x, deploy: {{labels: {{talks.api: {int(stack == 'one')}}}}}}}\n"
            f"  api: {{image: x, deploy: {{labels: {{work_ms: {work}}}}}}}\n"
        )
    result = run_workload(f"{tmp_path}/two.yml + {tmp_path}/one.yml", "1x8cpu/8GiB", plugins=["calls"])
    assert result.metrics["response_ms"] == pytest.approx(1)


@pytest.fixture(scope="module")
def ciw(tmp_path_factory):
    """It is no dependency, since its wheel has a package `tests` that would hide ours."""
    target = tmp_path_factory.mktemp("ciw")
    words = ["install", "--quiet", "--no-deps", "--no-compile", "--target", target, "ciw==3.2.7", "networkx", "tqdm"]
    subprocess.run([sys.executable, "-m", "pip", *words], check=True, env=installer_environment())
    shutil.rmtree(target / "tests")
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(target)
        yield importlib.import_module("ciw")


def draw_chain(rng):
    """Return the work and the nodes of four services, and the rate at which the busiest node is 60 % utilized."""
    work = [rng.choice([2, 4, 8]) for _ in range(4)]
    placement = [rng.choices(range(3), k=rng.choice([1, 1, 2])) for _ in work]
    demand = sum(ms * np.bincount(nodes, minlength=3) / len(nodes) for ms, nodes in zip(work, placement, strict=True))
    return work, placement, 600 / (demand / CORES).max()


@pytest.mark.live
@pytest.mark.long
@pytest.mark.parametrize("seed", range(12))
def test_the_stored_response_times_are_those_of_ciw(ciw, seed):
    """Ciw plays each request through the chain."""
    rng = random.Random(seed)
    work, placement, rate = draw_chain(rng)

    class Work(ciw.dists.Distribution):
        def sample(self, t=None, ind=None):
            return ind.work.pop(0) * rng.uniform(0.5, 1.5)

    def route(request, _simulation):
        nodes = [rng.choice(own) for own in placement]
        request.work, request.network = list(work), RTT_MS * np.count_nonzero(np.diff(nodes))
        return [node + 2 for node in nodes]

    ciw.seed(seed)
    network = ciw.create_network(
        arrival_distributions=[ciw.dists.Exponential(rate / 1000), None, None, None],
        service_distributions=[ciw.dists.Deterministic(0), Work(), Work(), Work()],
        number_of_servers=[float("inf")] * 4,
        ps_thresholds=[1, *CORES],
        routing=ciw.routing.ProcessBased(route),
    )
    simulation = ciw.Simulation(network, node_class=[ciw.Node] + [ciw.PSNode] * 3)
    simulation.simulate_until_max_customers(12_000)
    done = simulation.nodes[-1].all_individuals
    played = np.mean([one.data_records[-1].exit_date - one.data_records[0].arrival_date + one.network for one in done])
    assert played == pytest.approx(CIW_RESPONSE_MS[seed], abs=0.001)


@pytest.mark.parametrize("seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(4, 12))])
def test_ciw_gives_the_same_response_time(measure, seed):
    work, placement, rate = draw_chain(random.Random(seed))
    played = CIW_RESPONSE_MS[seed]
    services = {
        f"s{at}": f"work_ms={ms}|requests={rate * (at == 0)}" + f"|talks.s{at + 1}={rate}" * (at < 3)
        for at, ms in enumerate(work)
    }
    cluster = "+".join(f"1x{count}cpu/1GiB" for count in CORES)
    computed = measure(services, dict(zip(services, placement, strict=True)), cluster, rtt_ms=RTT_MS)[0]
    print(f"error: {computed / played - 1:+.1%}")
    assert computed == pytest.approx(played, rel=0.05)


@pytest.mark.slow
@pytest.mark.skipif(not M3.is_dir(), reason=f"{M3}: no such directory; set SWARMLAB_DATA to its parent")
@pytest.mark.parametrize(("routing", "local"), [("local", 0.849), ("overlay", 0.439)])
def test_the_published_placement_of_m3(measure, routing, local):
    data, best = (
        json.loads(gzip.decompress((M3 / f"{one}.json.gz").read_bytes())) for one in ("M3", "M3-best-placement")
    )
    nodes = {container: at for at, containers in enumerate(best.values()) for container in containers}
    placement = {one["Service"]: [nodes[each] for each in one["ContainerList"]] for one in data["ServiceList"]}
    services = {
        name: "|".join(
            f"talks.{one['Service2']}={one['Traffic']}" for one in data["TrafficList"] if one["Service1"] == name
        )
        for name in placement
    }
    assert round(1 - measure(services, placement, "96x8cpu/8GiB", routing=routing)[2], 3) == local
