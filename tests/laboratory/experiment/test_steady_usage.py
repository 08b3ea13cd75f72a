"""While nothing changes, the usage meter repeats its last samples instead of computing them again."""

import pytest

from swarmlab.laboratory.experiment.meters.usage_meter import UsageMeter
from swarmlab.laboratory.experiment.runs import Run
from swarmlab.laboratory.experiment.simulate import simulate
from swarmlab.plugin_host.usage_history import RETENTION, UsageHistory


@pytest.mark.parametrize("steps", ["scale:cpus=0.5", "services | usage:span=3h,every=10m"])
def test_repeated_samples_equal_computed_ones(monkeypatch, steps):
    workload = f"poisson:rate=8/h,tasks=16,lifetime=exponential:40m,cpu=choice:1:2 | {steps}"
    run = Run(workload=workload, cluster="2x3cpu/64GiB", strategy="spread", metrics=("placed",))
    append, samples = UsageHistory._append, []

    def record(history, new):
        samples.append(new)
        append(history, new)
        assert [one.at for one in history.samples] == [one.at for one in samples if new.at - one.at < RETENTION]

    def read_samples():
        samples.clear()
        simulate(run)
        return [(one.at, one.slots.tolist(), one.amounts.tolist()) for one in samples]

    monkeypatch.setattr(UsageHistory, "_append", record)
    found = read_samples()
    assert len({id(one.amounts) for one in samples}) < 0.7 * len(samples)
    monkeypatch.setattr(UsageMeter, "_is_steady", lambda _: False)
    assert found == read_samples()


def test_a_replica_without_a_node_has_no_samples(monkeypatch):
    workload = "services:1,replicas=3,cpu=2 | usage:span=20m"
    add, counts = UsageHistory.add, set()

    def record(history, at, slots, amounts):
        counts.add(len(slots))
        add(history, at, slots, amounts)

    monkeypatch.setattr(UsageHistory, "add", record)
    simulate(Run(workload=workload, cluster="2x3cpu/64GiB", strategy="spread", metrics=("placed",)))
    assert max(counts) == 2
