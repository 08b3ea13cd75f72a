"""A process keeps to the processors and the memory that it was given."""

import subprocess
import sys

import pytest

from swarmlab.framework.process.resources import count_processors


@pytest.mark.parametrize(
    ("groups", "files", "count"),
    [
        (None, {}, 12),
        ("0::/", {"cpu.max": "max 100000"}, 12),
        ("0::/", {"cpu.max": "20000 100000"}, 1),
        ("0::/", {"cpu.max": "4000000 100000"}, 12),
        ("0::/job:7/step", {"job:7/cpu.max": "250000 100000", "job:7/step/cpu.max": "800000 100000"}, 3),
        ("3:cpu,cpuacct:/hidden", {"cpu,cpuacct/cpu.cfs_quota_us": "200", "cpu,cpuacct/cpu.cfs_period_us": "100"}, 2),
        ("4:memory:/\n3:cpu:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 12),
    ],
)
def test_the_affinity_and_the_lowest_quota_count(groups, files, count, tmp_path, monkeypatch):
    monkeypatch.setattr("os.cpu_count", lambda: 64)
    monkeypatch.setattr("os.sched_getaffinity", lambda _: set(range(12)))
    texts = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in (texts | ({"proc/self/cgroup": groups} if groups else {})).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    assert count_processors(tmp_path) == count


@pytest.mark.parametrize(("own", "wanted"), [(200 << 20, 1 << 40), (1 << 30, 200 << 20)])
def test_the_lower_limit_of_memory_holds(own, wanted):
    program = f"""
import resource
from swarmlab.framework.process.resources import limit_memory
resource.setrlimit(resource.RLIMIT_DATA, ({own}, 2 << 30))
limit_memory({wanted})
print(len(bytes(100 << 20)) >> 20)
bytes(300 << 20)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert (done.stdout, done.stderr.splitlines()[-1]) == ("100\n", "MemoryError")
