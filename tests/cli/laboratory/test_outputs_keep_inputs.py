"""No command replaces one of its inputs, by whichever name."""

# Some cases use OR-Tools.

import os
from pathlib import Path

import pytest

from swarmlab.cli.exit_codes import Exit
from swarmlab.cli.main import main

TASKS = "name,arrival,lifetime,cpus,remark\na,0,5,1,mine\n"
STRATEGY = """
import helper
from swarmlab.plugin import Strategy
class Mine(Strategy):
    name = "mine"
    def score(self, node):
        return 0
"""
FILES = {
    "tasks.csv": TASKS,
    "site/tasks.csv": TASKS,
    "site/machines.csv": "name,cpus,memory\nm,4,8GiB\n",
    "shop.yml": "services: {web: {image: web}}",
    "more.json": '{"services": {"web": {"deploy": {"replicas": 2}}}}',
    "mine.py": STRATEGY,
    "helper.py": "",
    "day.rec": "a recording",
    "logs/fifo/jobs.csv": "job_id,num_gpu,submit_time,duration\n0,1,0,5\n",
    "roadef/model_a1_1.txt": "1",
    "roadef/assignment_a1_1.txt": "0",
    "openb/pods.csv": "name",
}
RUN = "--workload tasks.csv --cluster 1x4cpu/8GiB"


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SWARMLAB_DATA", str(tmp_path))
    for name, text in FILES.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    Path("soft.csv").symlink_to("tasks.csv")
    Path("alias").symlink_to("site")
    os.link("tasks.csv", "hard.csv")


def refuses(line, capfd):
    assert main([word.replace("~", " ") for word in line.split()]) == Exit.STATE
    assert "is an input and would be overwritten, wanted: another name" in capfd.readouterr().err
    assert {name: Path(name).read_text() for name in FILES} == FILES


@pytest.mark.parametrize(
    "line",
    [
        *(f"trace import tasks.csv {name}" for name in ("tasks.csv", "soft.csv", "hard.csv", "site/../tasks.csv", ".")),
        "trace import csv:tasks.csv?cpus=cpus~|~first:1 tasks.csv",
        "trace import site alias",
        "trace import site site/machines.csv",
        "trace import site/machines.csv site",
        "trace import shop.yml?override=more.json more.json",
        "trace generate poisson:tasks=1~+~tasks.csv tasks.csv",
        "replay day.rec --html day.rec",
        f"sim run {RUN} --plugin decisions --set decisions.path=soft.csv",
        f"sim run {RUN} --strategy ./mine.py --log helper.py",
        f"ab {RUN} --candidate-plugin decisions --candidate-set decisions.path=soft.csv",
        "ab --workload {a} --sweep a=tasks.csv,site --cluster 1x4cpu/8GiB --candidate binpack --csv alias/tasks.csv",
        f"ab {RUN} --candidate-cluster site/machines.csv --csv site/machines.csv",
        "reproduce frontier --tasks binpacking --strategy ./mine.py --html helper.py",
        "reproduce frontier --tasks openb --picture openb/pods.csv",
        "reproduce queues --log logs/fifo/jobs.csv --nodes 1 --rules fifo --output logs",
        "bench roadef --instance roadef/model_a1_1.txt --initial tasks.csv --output hard.csv",
        "bench roadef --instance roadef/model_a1_1.txt --initial tasks.csv --output roadef/model_a1_1.txt",
        "bench roadef --all --output roadef",
        "reproduce roadef --output roadef",
    ],
)
def test_an_input_is_not_replaced(line, capfd):
    refuses(line, capfd)


def test_the_page_and_the_plots_of_results_replace_neither_them_nor_their_workload(capfd):
    assert main(f"sim run {RUN} --output out".split()) == 0
    refuses("sim show out --html out/manifest.json", capfd)
    refuses("sim show out --html tasks.csv", capfd)
    Path("out/nodes.png").symlink_to("metrics.csv")
    refuses("sim show out", capfd)


@pytest.mark.parametrize(
    "line",
    [
        "trace import tasks.csv copy.csv",
        "trace import tasks.csv site/new",
        f"sim run {RUN} --plugin decisions --set decisions.path=log",
    ],
)
def test_an_earlier_output_is_no_input(line):
    assert [main(line.split()), main(line.split())] == [0, 0]
