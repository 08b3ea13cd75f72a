"""Hooks behave as users of pluggy expect, and the same inside the manager and in a plugin process."""

import sys
import time
from contextlib import closing
from textwrap import dedent

import pytest

from swarmlab import api
from swarmlab.plugin import MINUTE, Move, PluginError, TaskState, Trigger
from swarmlab.plugin_host.discovery.loading import load_installed
from swarmlab.plugin_host.hooks.hook_implementations import CALLED_HOOKS
from swarmlab.plugin_host.host import Host
from swarmlab.plugin_host.processes.plugin_process import PluginProcess
from swarmlab.plugin_host.reload import reload_plugins
from swarmlab.testing import SchedulerHarness, a_node, a_service, plan_rebalance, tasks_of

WEB = a_service("web", 4)
MANUAL = Trigger("manual")


@pytest.fixture(scope="module", params=["inside", "process"])
def catalog(request):
    with closing(PluginProcess(time.time_ns)) as process:
        yield load_installed(process if request.param == "process" else None, shipped=True)


@pytest.fixture
def write(tmp_path):
    def write(source, name="mine"):
        """The first line of `source` is line 2."""
        (tmp_path / f"{name}.py").write_text(
            f"from swarmlab.plugin import *; import numpy as np\n{dedent(source).strip()}"
        )
        return f"{tmp_path}/{name}.py"

    return write


@pytest.fixture
def load(catalog, write):
    return lambda source, strategy="spread": Host.load(strategy, [write(source)], strict=True, catalog=catalog)


def rebalancer(body):
    return f"@hookimpl\ndef swarmlab_rebalance(view, nodes, trigger):\n    {body}"


def crowded(host):
    nodes = [a_node(f"n{number}") for number in range(3)]
    return SchedulerHarness(nodes, WEB, tasks_of(WEB, 4, node="n0", state=TaskState.RUNNING), host=host)


def twice(hook, first="None", second="None", arguments=""):
    """Names are in the opposite order of lines."""
    parts = (("b", first), ("a", second))
    return "".join(f"@hookimpl(specname={hook!r})\ndef {name}({arguments}): return {body}\n" for name, body in parts)


@pytest.mark.parametrize("hook", CALLED_HOOKS)
def test_a_second_implementation_is_kept_or_refused(load, hook):
    if hook in ("swarmlab_schedule", "swarmlab_power"):
        with pytest.raises(PluginError, match=r"has a second implementation \(mine.py, line \d\), wanted: one"):
            load(twice(hook))
        return
    host = load(twice(hook))
    assert len(host.hooks.by_hook[hook]) == 2
    assert [row.hooks for row in host.list_plugins() if row.name == "mine"] == [(hook,)]


def test_both_filters_hold(load):
    view = crowded(load(twice("swarmlab_filter", *(f"Refusals(np.arange(3) == {n}, 'no')" for n in (0, 1))))).seen()
    assert view.capacity(view.group_of("web")).tolist() == [0, 0, 1]


def test_scores_of_one_plugin_are_one_part(load):
    view = crowded(load(twice("swarmlab_score", "Scores(np.eye(3)[0], 3)", "Scores(np.eye(3)[1])"))).seen()
    group = view.group_of("web")
    assert view.scores(group).tolist() == [3, 1, 0]
    assert [(part.plugin, part.weight) for part in view.score_parts(group)] == [("mine", 4)]


def test_costs_may_be_a_list_or_a_tuple(load):
    view = crowded(load(twice("swarmlab_cost", "[2 * each for each in contents.tasks]", "1, 2, 3", "contents"))).seen()
    assert view.node_costs(view.node_contents()).tolist() == [9, 2, 3]


def test_an_invalid_result_names_which_implementation(load):
    view = crowded(load(twice("swarmlab_filter", second="7"))).seen()
    with pytest.raises(PluginError, match=r"wanted Refusals.* \(mine.py, line 4\)"):
        view.capacity(view.group_of("web"))


def test_the_order_is_by_mark_then_plugin_then_line(catalog, write):
    def marked(name, mark):
        return write(f"@hookimpl({mark}=True)\ndef swarmlab_gang(): return {name!r}", name)

    files = [marked("last", "trylast"), write(twice("swarmlab_gang", "'b'", "'a'")), marked("first", "tryfirst")]
    hooks = Host.load("spread", files, catalog=catalog).hooks
    assert [one.function() for one in hooks.gangs] == ["first", "b", "a", "last"]


def test_an_optional_hook_may_be_unknown(load):
    source = "@hookimpl(optionalhook=True)\ndef swarmlab_later(thing): ...\n"
    assert not any(load(source).hooks.by_hook.values())
    assert load(source + "@hookimpl(optionalhook=True)\ndef swarmlab_rebalance(): ...").registry.proposers
    with pytest.raises(PluginError, match="unknown hook 'swarmlab_later'"):
        load(source.replace("True", "False"))


def test_a_working_implementation_does_not_close_the_breaker_of_a_failing_one(write):
    now = [0]
    with closing(PluginProcess(lambda: now[0])) as process:
        host = Host.load("spread", [write(twice("swarmlab_usage", second="1 / 0"))], watch=process)
        for seconds in (1, 2, 3, 20):
            now[0] = api.seconds(seconds)
            host.usage(now[0])
            host.caller.pop_faults()
    assert [change.state for change in host.caller.pop_breaker_changes()] == ["open", "half-open", "open"]


@pytest.mark.parametrize(
    "form", ["return {}", "yield {}", "return [{}]", "return iter([{}])", "return Moves(moves=[{}])", "return None"]
)
def test_hooks_and_strategies_may_return_any_form_of_moves(load, write, form):
    body = form.format("Move('web.01', np.array(nodes.ids)[1], trigger.kind, np.int64(2))")
    method = f"def rebalance(self, view, trigger): nodes = view.nodes; {body}"
    host = load(rebalancer(body), write(f"class Own(Strategy):\n    name = 'own'\n    {method}", "own"))
    expected = (Move("web.01", "n1", "manual", 2),) if "{}" in form else ()
    view = crowded(host).seen()
    assert [host.rebalance(view, MANUAL, by).moves for by in host.registry.proposers] == [expected] * 2


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("return {'web.01': 'n1'}", "gave of the type dict, wanted Moves, one Move, several or None"),
        ("yield 'web.01', 'n1'", "has a move that is of the type tuple, wanted Move"),
        ("return Move(1, 'n1', '')", "`task` is of the type int, wanted a string such as task.id"),
        (
            "return Move('web.01', nodes.tasks.argmin(), '')",
            "`to` is of the type int, wanted a string such as nodes.ids",
        ),
        ("return Move('web.01', 'n9', '')", "to 'n9', which is no node"),
        ("while True: yield Move('web.01', 'n1', '')", "moves the task web.01 twice"),
        ("return Moves(kept=['web'])", "has an entry of `kept` that is of the type str, wanted UnmovedService"),
    ],
)
def test_invalid_moves_name_the_function(load, write, body, message):
    method = f"def rebalance(self, view, trigger):\n        nodes = view.nodes\n        {body}"
    host = load(rebalancer(body), write(f"class Own(Strategy):\n    name = 'own'\n    {method}", "own"))
    for by, line in zip(host.registry.proposers, (4, 2), strict=True):
        with pytest.raises(
            PluginError, match=rf"^{by.name}: {by.hook}: .*{message}[^(]* \({by.name}.py, line {line}\)$"
        ):
            host.rebalance(crowded(host).seen(), MANUAL, by)


def test_the_line_of_a_decorated_hook_is_not_that_of_its_wrapper(load):
    wrapper = "import functools\ndef logged(f): return functools.wraps(f)(lambda: f())\n"
    view = crowded(load(f"{wrapper}@hookimpl\n@logged\ndef swarmlab_score(): return 7")).seen()
    with pytest.raises(PluginError, match=r"wanted Scores.* \(mine.py, line 4\)$"):
        view.scores(view.group_of("web"))


@pytest.mark.parametrize(
    ("body", "kind"),
    [
        ("parse_term('nonsense')", "InvalidSpec"),
        ("view.group_of('none')", "NotFound"),
        ("yield view.group_of('none')", "NotFound"),
        ("view.is_settled('none')", "KeyError"),
        ("nodes[7]", "IndexError"),
        ("view.capacity('web')", r"\w+Error"),
        ("view.after(7)", r"\w+Error"),
    ],
)
def test_errors_name_the_line_of_the_author_and_no_other(load, body, kind):
    host = load(rebalancer(body))
    with pytest.raises(PluginError, match=rf"rebalance: raised {kind}: .* \(mine.py, line 4\)$") as caught:
        host.rebalance(crowded(host).seen(), MANUAL)
    assert str(caught.value).count(", line ") == 1


def test_errors_of_an_installed_plugin_name_its_line():
    code = compile("from swarmlab.plugin import *\nparse_term('')", f"{sys.prefix}/site-packages/own/rules.py", "exec")
    with pytest.raises(api.InvalidSpec) as caught:
        exec(code, {})
    assert api.summarize_exception(caught.value.with_traceback(caught.tb.tb_next)).endswith("(rules.py, line 2)")


def test_the_view_has_the_rules_of_the_rebalancer(load):
    why = "view.move_rules.task_exclusion(view.task('web.01'), view.services['web'])"
    harness = crowded(load(rebalancer(f"return Moves(kept=(UnmovedService('web', {why} or 'free'),))")))
    assert plan_rebalance(harness).kept[0].reason != "free", "the task is too young"
    harness.pass_time(MINUTE)
    assert plan_rebalance(harness).kept[0].reason == "free"


def test_the_rules_have_the_trigger_of_the_plan(load):
    harness = crowded(load(rebalancer("return Moves(kept=[UnmovedService('web', view.move_rules.trigger.kind)])")))
    assert plan_rebalance(harness, Trigger("join")).kept[0].reason == "join"


def test_proposers(load):
    registry = load(f"rebalance_every = 0.5 * HOUR\n{rebalancer('pass')}", "rebalance").registry
    own, plugin = registry.find_proposers()
    assert own[:4] == ("rebalance", "rebalance", "spread", 0)
    assert plugin[:4] == ("mine", "swarmlab_rebalance", "none", 30 * MINUTE)
    assert (registry.find_proposers("mine"), registry.find_proposers("rebalance")) == ((plugin,), (own,))
    registry = load(twice("swarmlab_filter")).registry
    assert (registry.proposers, [one.name for one in registry.find_proposers()]) == ((), ["rebalance"])
    with pytest.raises(PluginError, match="mine: moves no tasks, wanted: a plugin with the hook"):
        registry.find_proposers("mine")


def test_without_a_strategy_a_plugin_moves_alone(load):
    assert load(rebalancer("pass"), None).registry.proposer_names == ("mine",)
    assert load(twice("swarmlab_filter"), None).registry.proposer_names == ("rebalance",)


@pytest.mark.parametrize("every", ["60", "-SECOND", "'10m'", "True", "np.inf"])
def test_a_wrong_interval(load, every):
    with pytest.raises(PluginError, match=r"has rebalance_every = .*, wanted: nanoseconds from one second"):
        load(f"rebalance_every = {every}\n{rebalancer('pass')}")


def test_an_interval_needs_moves(load, write, catalog):
    with pytest.raises(PluginError, match="has rebalance_every but moves no tasks"):
        load(f"rebalance_every = HOUR\n{twice('swarmlab_filter')}")
    source = "class Own(Strategy):\n    name = 'own'\n    def __init__(self, m=1): self.rebalance_every = m * MINUTE\n"
    with pytest.raises(PluginError, match="wanted: the method rebalance"):
        Host.load(write(source), catalog=catalog)
    host = Host.load(write(f"{source}    def rebalance(self, view, trigger): ..."), (), {"m": 3}, catalog=catalog)
    assert host.registry.proposers[0].every == 3 * MINUTE


def test_a_reload_tries_the_hook_and_replaces_it(load, write):
    host = load(rebalancer("pass"), "rebalance")
    write(rebalancer("yield 1 / 0"))
    reloaded = reload_plugins(host)
    with pytest.raises(PluginError, match="ZeroDivisionError"):
        reloaded.dry_run(crowded(reloaded.host).seen())
    write(f"rebalance_every = MINUTE\n{rebalancer('pass')}")
    host.replace_plugins(*reload_plugins(host))
    assert host.registry.proposers[1].every == host.clone().registry.proposers[1].every == MINUTE
