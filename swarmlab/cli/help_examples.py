"""Examples for help screens. The first one of a command also follows an error about its arguments."""

_REJOIN = "examples/scenarios/rejoin.yml"
_POISSON = "poisson:rate=1/s,tasks=100"

#: {command: {purpose: what follows the command}}
EXAMPLES: dict[str, dict[str, str]] = {
    "run": {
        "Start four workers, and rebalance when a node rejoins": "--strategy rebalance",
        "Try a stack without Docker": "--executor sim --workers 8 --stack examples/web.yml",
    },
    "ab": {
        "Compare two strategies": "--baseline spread --candidate binpack --metric packing",
        "Test your plugin on a scenario": f"--candidate-plugin ./mine.py --workload {_REJOIN}",
        "Fail a CI job on a regression": "--baseline ./mine.py:Mine --baseline-ref main --gate 'moves <= +10'",
    },
    "sim run": {
        "Run a scenario": f"{_REJOIN} --strategy rebalance",
        "Run a synthetic workload, and save the results": f"{_POISSON} --cluster 20x8cpu/32GiB --output out",
    },
    "sim place": {
        "Place a stack on three nodes": "examples/web.yml --cluster 3x4cpu/8GiB --strategy binpack",
        "Compare strategies on your Kubernetes cluster": "--kube --strategy kube --strategy binpack",
    },
    "sim show": {"Compare two saved runs": "out-spread out-binpack"},
    "trace generate": {"Save a synthetic workload": f"{_POISSON} tasks.json", "List generators and transforms": ""},
    "trace import": {"Convert a Slurm accounting log": "examples/sacct.txt jobs.json", "List the formats": ""},
    "trace info": {"Summarize a Slurm accounting log": "examples/sacct.txt"},
    "trace show": {"Plot a synthetic workload": _POISSON},
    "plugin new": {"Create a scoring plugin in one file": "--score --file mine", "Create a strategy package": "mine"},
    "plugin check": {
        "Check a plugin on random clusters": "./mine.py",
        "Check it on a scenario": f"./mine.py --scenario {_REJOIN}",
    },
    "plugin test": {"Run the tests of a package": "./mine"},
    "plugin trace": {"Show the hook calls of a plugin": "./mine.py"},
    "evaluate": {"Score a strategy": "./mine.py:Mine -o json"},
    "evolve new": {"Set up a search in a new directory": "search"},
    "demo rejoin": {"Run the demo without Docker": "--executor sim"},
    "record": {"Record ten minutes": "--file today.rec --for 10m"},
    "replay": {"Verify the decisions": "today.rec", "Try another strategy": "today.rec --strategy binpack"},
    "shadow set": {"Evaluate binpack beside the live strategy": "binpack"},
    "attach": {
        "Log the moves that would rebalance a Docker Swarm": "--trial",
        "Rebalance it automatically": "--auto",
        "Watch Kubernetes without writing to it": "--kube --read-only",
        "Place the pods that opt in": "--kube=staging --strategy binpack",
    },
    "rebalance plan": {"Preview the moves of one service": "--service web", "Find nodes to remove": "--spare"},
    "rebalance apply": {"Rebalance, and wait for the moves": "--wait", "Move all tasks off a node": "--empty w1"},
    "rebalance make-room": {"Preview the moves that would let db start": "db", "Make them": "db --apply"},
    "rebalance status": {"Include all settings": "-o wide"},
    "rebalance pause": {"Pause before a deployment": "--wait --holder deploy-42"},
    "rebalance set": {"Rebalance automatically, but only at night": "mode=auto hours=22:00-06:00"},
    "explain": {"Explain a service": "web", "Explain one replica": "web.2", "On Kubernetes": "deployment/web --kube"},
    "plan deploy": {"Preview a deployment": "examples/web.yml --stack shop"},
    "plan scale": {"Check whether 20 replicas fit": "web=20"},
    "plan drain": {"Preview a drain": "w1"},
    "plan add-node": {"Preview two more nodes like w1": "--count 2 --like w1"},
    "plan fail-node": {"Check that the cluster survives the loss of any one node": "--each"},
    "plan strategy": {"Preview a switch to binpack": "binpack"},
    "status": {"Print the summary as JSON": "-o json", "Summarize a Kubernetes cluster": "--kube"},
    "top": {"Watch the cluster": "", "Print one screen": "--once"},
    "doctor": {"Show only problems": "--quiet", "Check a Kubernetes cluster": "--kube"},
    "events": {"Follow the scheduler": "--follow --filter component=scheduler", "Show recent events": "--since 10m"},
    "service create": {
        "Run three replicas behind port 8080": "--name web --replicas 3 --publish 8080:80 nginx",
        "Run a batch job": "--name once --mode replicated-job --reserve-cpu 2 busybox sleep 60",
    },
    "service update": {
        "Roll out an image, starting new tasks first": "--image nginx:1.27 --update-order start-first web",
        "Restart all tasks": "--force web",
    },
    "service ls": {"List the services whose names start with web": "--filter name=web"},
    "service ps": {"List the current tasks of a service": "web --filter desired-state=running"},
    "service inspect": {"Show a readable summary": "--pretty web"},
    "service scale": {"Scale two services, and wait for their tasks": "web=5 api=2 --wait"},
    "service logs": {"Follow the logs of a service": "--follow --tail 20 web"},
    "stack deploy": {"Deploy a Compose file as the stack shop": "-c examples/web.yml --wait shop"},
    "node ls": {"List the workers": "--filter role=worker", "Print only host names": "--format '{{.Hostname}}'"},
    "node update": {"Label a node": "--label-add zone=a w1", "Undo a drain (uncordon)": "--availability active w1"},
    "node drain": {"Drain a node for maintenance": "--wait w1"},
    "strategy show": {"Show the parameters of a strategy": "binpack"},
    "strategy set": {"Place new tasks with binpack": "binpack"},
    "network create": {"Create an overlay network": "--subnet 10.1.0.0/24 backend"},
    "secret create": {"Create a secret from a file": "db-password ./password.txt"},
    "config create": {"Create a config from a file": "site ./nginx.conf"},
    "swarm init": {"Create a swarm that rebalances": "--advertise-addr 192.0.2.1 --strategy rebalance"},
    "swarm join": {"Join with a token from standard input": "--token - 192.0.2.1:2377"},
}


def format_examples(command: str, limit: int | None = None) -> str:
    """Return the first `limit` examples of a command under a title; empty if it has none."""
    examples = list(EXAMPLES.get(command, {}).items())[:limit]
    lines = [f"  # {purpose}\n  swarmlab {command} {rest}".rstrip() for purpose, rest in examples]
    if any("examples/" in line for line in lines):
        lines.append("  # 'swarmlab demo examples' creates the examples/ directory.")
    return "\n".join(["examples:" if examples[1:] else "example:", *lines]) if examples else ""
