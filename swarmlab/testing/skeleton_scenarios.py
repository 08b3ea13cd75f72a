"""The workloads of `plugin new`: for each kind of code that decides something, a small one in which it acts."""

_HEAD = """# The A/B test of {name} runs this scenario. Edit both together, so that the code still acts in it.
# 'swarmlab help scenario-files' lists the keys.
"""
_UNEQUAL_MEMORY = """description: Services of unequal size arrive on nodes with unequal memory.
nodes:
  - {name: big, count: 2, memory: 16GiB}
  - {name: small, count: 2, memory: 8GiB}
services:
  web: {replicas: 8, cpus: 0.25, memory: 1GiB}
events:
  - {at: 10s, deploy: {api: {replicas: 4, cpus: 0.25, memory: 2GiB}}}
  - {at: 20s, scale: {web: 16}}
until: 2m
"""
_SCENARIOS = {
    "strategy": _UNEQUAL_MEMORY,
    "score": _UNEQUAL_MEMORY,
    "filter": """description: One of four nodes is reserved for the database.
nodes:
  - {name: big, labels: {only: db}}
  - {name: w, count: 3}
services:
  db: {cpus: 1}
events:
  - {at: 10s, deploy: {web: {replicas: 8, cpus: 0.25}}}
until: 2m
""",
    "affinity": """description: Two services that need the disk arrive on four nodes, of which two are busy.
nodes:
  - {name: w, count: 2}
  - {name: front, count: 2, labels: {tier: front}}
services:
  web: {replicas: 6, cpus: 0.25, constraints: [node.labels.tier == front]}
events:
  - {at: 10s, deploy: {db: {replicas: 2, cpus: 0.5, labels: {apart: disk}}}}
  - {at: 20s, deploy: {logs: {replicas: 2, cpus: 0.5, labels: {apart: disk}}}}
until: 2m
""",
    "cost": """description: Services of unequal size arrive on cheap and expensive nodes.
nodes:
  - {name: cheap, count: 2, cpus: 4, labels: {price: "1"}}
  - {name: expensive, count: 2, cpus: 4, labels: {price: "3"}}
services:
  web: {replicas: 4, cpus: 0.5}
  db: {replicas: 2, cpus: 2}
events:
  - {at: 10s, deploy: {batch: {replicas: 4, cpus: 1}}}
until: 2m
""",
    "rebalance": """description: One of four nodes fails and returns.
nodes:
  - {name: w, count: 4}
services:
  web: {replicas: 8, cpus: 0.25, memory: 256MiB}
events:
  - {at: 20s, stop: w4}
  - {at: 1m, start: w4}
until: 3m
""",
    "scale-down": """description: A service grows, and shrinks again.
nodes:
  - {name: w, count: 4}
services:
  web: {replicas: 4, cpus: 0.25}
events:
  - {at: 10s, scale: {web: 8}}
  - {at: 20s, scale: {web: 4}}
until: 40s
""",
}
#: A scenario has no batch jobs, so a queue gets a table of them. The second job blocks the others under `fcfs`.
_JOBS = """job,arrival,lifetime,requested,count,cpus
first,0,600,600,3,1
wide,10,300,300,4,1
long,20,1800,1800,1,1
medium,30,400,400,1,1
short-1,40,60,60,1,1
short-2,50,60,60,1,1
short-3,60,120,120,1,1
pair,70,200,200,2,1
short-4,80,30,30,1,1
"""
#: The nodes for those jobs.
JOB_NODES = "4x1cpu/1GiB"


def write_scenario(name: str, kind: str) -> dict[str, str]:
    """Return {file name: text} of the workload; nothing for a kind that decides nothing."""
    if kind == "queue":
        return {f"{name}.csv": _JOBS}
    if kind not in _SCENARIOS:
        return {}
    return {f"{name}.yml": _HEAD.format(name=name) + _SCENARIOS[kind]}
