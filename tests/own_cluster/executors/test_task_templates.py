"""Templates expand as in a stock swarm. Unsupported ones are errors that say so."""

import pytest

from swarmlab.api import Annotations, ExecutorError, NodeId, Platform, ServiceId, Task, TaskId
from swarmlab.own_cluster.executors.template import context, expand

TASK = Task(
    id=TaskId("t1"),
    slot=3,
    node_id=NodeId("n1"),
    service_id=ServiceId("s1"),
    service_annotations=Annotations("web", {"tier": "front", "a.b/c": "odd"}),
)
DATA = context(TASK, "host1", Platform("x86_64", "linux"))


@pytest.mark.parametrize(
    ("text", "expanded"),
    [
        ("plain", "plain"),
        ("", ""),
        ("}} alone", "}} alone"),
        ("{{.Service.ID}} {{.Service.Name}}", "s1 web"),
        ("{{.Task.ID}}/{{.Task.Name}}/{{.Task.Slot}}", "t1/web.3.t1/3"),
        ("{{.Node.ID}} {{ .Node.Hostname }}", "n1 host1"),
        ("{{.Node.Platform.OS}}-{{.Node.Platform.Architecture}}", "linux-x86_64"),
        ("{{.Service.Labels.tier}}", "front"),
        ('{{index .Service.Labels "a.b/c"}}', "odd"),
        ('{{join "-" .Service.Name .Task.Slot "x"}}', "web-3-x"),
        ('{{join "," (index .Service.Labels "tier") (join "" "a" "b")}}', "front,ab"),
        ('{{"a \\"quoted\\" text\\n"}}{{`raw\\n`}}', 'a "quoted" text\nraw\\n'),
        ("a  {{- .Task.Slot -}}  b", "a3b"),
        ("a\n{{.Task.Slot}}\n", "a\n3\n"),
        # Labels that do not exist
        ('<{{index .Service.Labels "zone"}}{{.Service.Labels.zone}}>', "<>"),
        ('{{with index .Service.Labels "zone"}}in {{.}}{{else}}anywhere{{end}}', "anywhere"),
        # Control structures
        ('{{if eq .Task.Slot "1" "3"}}first{{else}}other{{end}}', "first"),
        ('{{if eq .Task.Slot "1"}}a{{else if and .Task.ID (ne .Node.ID "n1")}}b{{else}}c{{end}}!', "c!"),
        ("{{with .Service}}{{.Name}}/{{$.Task.ID}}{{end}}", "web/t1"),
        ("{{range $key, $value := .Service.Labels}}{{$key}}={{$value}};{{end}}", "a.b/c=odd;tier=front;"),
        ("{{range .Service.Labels}}{{.}} {{end}}", "odd front "),
        ('{{$n := .Service.Name}}{{if $n}}{{$n = "x"}}{{end}}{{$n}}', "x"),
        # Functions
        ('{{.Service.Name | printf "%s-%5s|%q" "a" "b"}}', 'a-    b|"web"'),
        ("{{slice .Service.Name 0 2}} {{len .Service.Name}} {{not .Service.ID}}", "we 3 false"),
        ("{{(.Service).Name}}{{/* a comment */}}{{ `}}` }}", "web}}"),
        ("{{.Service.Labels}}", "map[a.b/c:odd tier:front]"),
    ],
)
def test_values(text: str, expanded: str) -> None:
    assert expand(text, DATA, "env X") == expanded


def test_the_slot_of_a_global_task_is_its_node() -> None:
    task = Task(id=TaskId("t1"), node_id=NodeId("n1"), service_annotations=Annotations("web"))
    data = context(task, "host1", Platform())
    assert expand("{{.Task.Slot}} {{.Task.Name}}", data, "x") == "n1 web.n1.t1"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{{.Sevice.Name}}", "no 'Sevice' in .Sevice.Name; there is: Node, Service, Task"),
        ("{{.Task.ID.More}}", "no 'More' in .Task.ID.More; there is: a string"),
        ("{{.Service", "'{{' without '}}'"),
        ("{{}}", "the template is empty"),
        ("{{if .Task.Slot}}x", "if without end"),
        ("{{if .Task.Slot}}x{{else}}y{{else}}z{{end}}", "if without end"),
        ("x{{end}}", "end without its beginning"),
        ("{{.Task.Slot | 3}}", "wanted after |: a function"),
        ('{{template "x"}}', "template is not supported; functions: and, "),
        ("{{eq .Task.Slot 3}}", "eq: '3' and 3 have different types"),
        ("{{range .Task.ID}}{{end}}", "template {{range}}: 't1', wanted: a list or a map"),
        ('{{printf "%s"}}', "printf: no value for %s"),
        ("{{$x}}", "no variable $x"),
        ("{{join (.Task.ID}}", "'(' without ')'"),
        ("{{join .Service.Labels}}", "join: wanted: strings"),
        ("{{index}}", "index with 0 arguments is not supported"),
        ("{{join join}}", "'join' is not supported here"),
        ("{{join (}}", "an operand is missing"),
    ],
)
def test_mistakes_name_the_field_and_what_is_there(text: str, message: str) -> None:
    with pytest.raises(ExecutorError) as caught:
        expand(text, DATA, "env X")
    assert str(caught.value).startswith("env X: template ")
    assert message in str(caught.value)
    assert not caught.value.temporary


def test_functions_are_there_where_they_are_given() -> None:
    functions = {"env": lambda name: {"A": "1"}[name]}
    assert expand('{{env "A"}}', DATA, "config c", functions) == "1"
    with pytest.raises(ExecutorError, match="env is not supported; functions: and"):
        expand('{{env "A"}}', DATA, "env X")
