"""A seeded search for details that change a result although they must not. The page on metrics has the exceptions."""

import inspect
import random
from importlib import import_module

import pytest
from msgspec.structs import replace
from swarmlab_strategies.binpack import BinPack

from swarmlab.laboratory import compare, run_workload
from swarmlab.laboratory.ab.caveats import list_prices
from swarmlab.laboratory.experiment.execution import results
from swarmlab.laboratory.experiment.meters.measures import ADVISORY, ESTIMATES
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin import hookimpl

FORMS = ("tasks", "services", "jobs", "gangs", "elastic")
SHARES = ("use_", "allocation", "share_", "unfinished", "unplaced", "rejected", "packing", "fragmentation", "stranded")
SHARES += ("fairness", "exposed", "off_share", "unserved", "size_efficiency")


@hookimpl
def swarmlab_observe(decision):
    pass


@hookimpl
def swarmlab_measure(view):
    return {"fullest": float(view.nodes.tasks.max())}


def play(
    table,
    seed,
    *,
    column="",
    images=False,
    order=1,
    prefix="a",
    pace=1,
    size=1,
    origin=0,
    plugins=(),
    copy=False,
    skips=True,
):
    """Return the result of the seed's run. No other argument may matter."""
    rng, form = random.Random(seed), FORMS[seed % len(FORMS)]
    has_jobs = form not in ("tasks", "services")
    pace = pace if has_jobs else 1
    rows, at = [], origin
    for number in range(14):
        kind = rng.randrange(3)
        row = {"arrival": at, "lifetime": rng.randint(4, 900) / 8 * pace, "cpus": (1, 2, 1.5)[kind] * size}
        row["memory"] = f"{(1 + kind) * size}GiB"
        if form == "services":
            row["service"] = f"{prefix}{kind}"
        if has_jobs:
            row |= {"job": f"{prefix}{number:02}", "user": f"u{kind}", "count": 1 if form == "jobs" else 2}
        if images:
            row["image"] = f"app:{kind if form == 'services' else number}"
        if form == "elastic":
            row |= {"min_size": 1, "max_size": 3}
        rows.append({column: "x"} | row if column else row)
        at += rng.randint(1, 80) / 8
    watts = f"idle_watts={50 * size}"
    machines = [
        f"{prefix}{number},{rng.choice([2, 4]) * size},{8 * size}GiB,{rng.choice([0.5, 1, 4]) * pace},{watts}"
        for number in range(rng.randint(2, 3))
    ]
    strategy = rng.choice(["spread", "binpack"])
    if copy:
        source = inspect.getsource(import_module(f"swarmlab_strategies.{strategy}"))
        strategy = table(source.replace(f'name = "{strategy}"', 'name = "mine"'), name="mine.py")
    workload = table(*(",".join(map(str, [*cells][::order])) for cells in (rows[0], *map(dict.values, rows))))
    return run_workload(
        workload + rng.choice(["", "", " | failures:mtbf=2m,mttr=20s,span=2m"]),
        table("name,cpus,memory,speed,labels", *machines, name="nodes.csv"),
        strategy,
        plugins=[*plugins, "speed", "power"] if has_jobs else [*plugins, "power"],
        queue=rng.choice(["", "fcfs"]) if has_jobs else "",
        checkpoint="20s" if has_jobs else "0",
        horizon=rng.choice(["0", "0", "60s"]),
        seed=seed,
        skip_estimates=skips,
    )


CHANGES = {
    "an unrelated column": {"column": "comment"},
    "images": {"images": True},
    "the order of columns": {"order": -1},
    "names": {"prefix": "zebra"},
    "longer and faster": {"pace": 1000},
    "shorter and slower": {"pace": 1 / 8},
    "sizes and capacities": {"size": 3},
    "a later origin": {"origin": 1_700_000_000},
    "an observer": {"plugins": [swarmlab_observe]},
    "a custom metric": {"plugins": [swarmlab_measure]},
    "the estimates": {"skips": False},
    "the directory of the strategy": {"copy": True},
}
SEEDS = [pytest.param(seed, marks=pytest.mark.slow if seed < 5 else pytest.mark.long) for seed in range(40)]


def read_figures(result, size=1):
    figures = {name: value for name, value in result.metrics.items() if name not in (*ADVISORY, *ESTIMATES, "fullest")}
    for name in figures.keys() & {"energy_kwh", "power_cost"}:  # Each CPU draws power.
        figures[name] /= size
    for number, job in enumerate(result.jobs):
        figures |= {(number, name): getattr(job, name) for name in ("start_seconds", "end_seconds", "run_seconds")}
    for row in (*result.users, *(one for one in result.classes if one.by in ("length", "user"))):
        figures |= {(row[0], place): value for place, value in enumerate(row)}
    return figures


@pytest.mark.parametrize("seed", SEEDS)
def test_irrelevant_details_change_nothing(table, seed):
    usual = play(table, seed)
    with_outputs = simulate(replace(usual.run, scene=True, samples=True, reasons=True))
    assert (read_figures(with_outputs), with_outputs.log_sha256) == (read_figures(usual), usual.log_sha256)
    for what, change in CHANGES.items():
        other = play(table, seed, **change)
        assert read_figures(other, change.get("size", 1)) == pytest.approx(read_figures(usual)), what
        assert other.heat == usual.heat, what
    shares = {name: value for name, value in usual.metrics.items() if name.startswith(SHARES)}
    assert not {name: value for name, value in shares.items() if not -1e-9 <= value <= 1 + 1e-9}


@pytest.mark.parametrize("seed", range(3))
def test_a_user_column_changes_no_time(table, seed):
    """It makes jobs, whose averages cover another period, and which lose their progress at once in a failure.

    Different images keep tasks of one size apart, as jobs do.
    """
    rng = random.Random(seed)
    rows = [f"t{number},{number},{rng.randint(9, 99) / 8.01:.4f},{rng.randint(1, 3)}" for number in range(20)]
    times = []
    for head, cell in (("", ""), (",user", ",ann"), (",image", ",app:{}")):
        tasks = table(f"task,arrival,duration,cpus{head}", *(row + cell.format(at) for at, row in enumerate(rows)))
        metrics = run_workload(tasks, "2x3cpu/1GiB@idle_watts=100", plugins=["power"], skip_estimates=True).metrics
        times.append(
            [metrics[name] for name in ("makespan_seconds", "completion_seconds_mean", "use_cpu", "energy_kwh")]
        )
    assert times[1:] == [pytest.approx(times[0], rel=1e-12)] * 2


@pytest.mark.parametrize("failures", ["", " | failures:mtbf=20m,mttr=20s,span=2h"])
@pytest.mark.parametrize("rows", [["a,0,1,2"], ["a,0,1,20", "too_large,50,9,1"]])
def test_a_user_column_changes_no_total(table, rows, failures):
    totals = []
    for head, cell in (("", ""), (",user", ",ann")):
        tasks = table(f"task,arrival,cpus,duration{head}", *(row + cell for row in rows)) + failures
        result = run_workload(tasks, "1x1cpu/1GiB@idle_watts=100", plugins=["power"], skip_estimates=True)
        totals.append((result.ends["totals"], result.metrics["energy_kwh"]))
    assert totals[0] == totals[1]
    assert (totals[0][1] > 0.17) == bool(failures)


def compare_by(table, name, metric, arm="mine"):
    """Return the comparison by a share that packing raises from 0.25 to 0.5, and the row of that share."""
    head = "from swarmlab.plugin import hookimpl", "@hookimpl", "def swarmlab_metrics(view):"
    plugin = table(*head, f"    return {{{name!r}: view.nodes.tasks.max() / 4}}", name=f"{name}.py")
    inputs = "services:count=4,replicas=1,cpu=1,memory=1MiB", "4x2cpu/1GiB"
    candidate = type("Packing", (BinPack,), {"name": arm})
    result = compare(*inputs, candidate=candidate, plugins=[plugin], metrics=metric, seeds=6, skip_estimates=True)
    return result, next(row for row in result.rows if row["metric"] == name) | {"metric": "", "arm": "", "title": ""}


@pytest.mark.slow
def test_the_names_of_a_custom_metric_and_of_an_arm_select_only_its_direction(table):
    usual, wanted = compare_by(table, "drain_share", "drain_share:lower")
    for name in ("moves_to_drain", "boots"):
        result, row = compare_by(table, name, name, "zebra")
        assert (result.verdict, row) == ("worse", wanted)
        assert result.summary == usual.summary.replace("drain_share", name).replace("mine", "zebra")
    assert not compare_by(table, "moves_to_drain", ())[1]["counts"]


def test_a_run_describes_custom_metrics_as_such(table, tmp_path):
    @hookimpl
    def swarmlab_metrics():
        return {"wait_short": 1, "outages": 1}

    result = run_workload(table("duration", "5"), "1x1cpu/1GiB@idle_watts=1", plugins=[swarmlab_metrics, "power"])
    results.save(result, tmp_path / "saved")
    reasons = simulate(replace(result.run, plugins=("power",), reasons=True)).reasons
    reasons = replace(reasons, plugin_metrics=(*reasons.plugin_metrics, "wait_short", "outages"))
    of_earlier_release = replace(result, inferred=(), reasons=reasons)
    for one in (result, results.load(tmp_path / "saved"), of_earlier_release):
        found = [one.describe(name)[:3] for name in ("wait_short", "outages", "energy_kwh")]
        assert found == [("lower", None, "wait_short"), ("", None, "outages"), ("lower", 0, "energy")]


def test_the_name_of_a_custom_metric_has_no_price(table):
    old = run_workload(table("job,duration", "a,5"), "1x1cpu/1GiB", skip_estimates=True)
    pairs = [(replace(old, inferred=("allocation_foo",)), old.with_metrics({"completion_seconds_mean": 9}))]
    assert list_prices(["allocation_cpu"], pairs) == ["completion_seconds_mean"]
    assert not list_prices(["allocation_foo"], pairs)
