from swarmlab.plugin import hookimpl


@hookimpl
def swarmlab_measure(view, nodes):
    """Return the share of the traffic that can stay inside a node. The label `talks.NAME=RATE` states a flow."""
    on = {s.name: nodes.tasks_of(s.id) / max(s.replicas, 1) for s in view.services.values()}
    flows = [(s.name, k[6:], float(v)) for s in view.services.values() for k, v in s.labels.items() if "talks." in k]
    local = sum(rate * on[one].clip(max=on.get(other, 0)).sum() for one, other, rate in flows)
    return {"local_traffic": (local / sum(rate for *_, rate in flows), "higher")} if flows else None
