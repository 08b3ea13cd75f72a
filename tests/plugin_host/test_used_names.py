"""Names that a plugin uses and the cluster never had."""

import pytest

from swarmlab.plugin.names import record_name
from swarmlab.plugin_host.notes.used_names import UsedNames


@pytest.mark.parametrize(
    ("known", "used", "unknown"),
    [
        ([], ["kind of task"], ["the kind of task 'web'"]),
        (["service"], ["kind of task"], []),
        (["kind of task"], ["service"], []),
        ([], ["kind of task", "service"], ["the service 'web'"]),
    ],
)
def test_a_name_may_be_that_of_a_service_or_of_a_kind_of_task(known, used, unknown):
    names = UsedNames()
    for kind in known:
        names.add_known(kind, ["web"])
    names.record("mine", lambda: [record_name(kind, "web") for kind in used])
    assert list(names.describe_unknown("mine")) == unknown


@pytest.mark.parametrize(
    ("kind", "name", "meant"),
    [
        ("resource", "cpu", "the attribute .cpus"),
        ("resource", "CPUs", "the attribute .cpus"),
        ("resource", "memory", "the attribute .memory_gib"),
        ("resource", "gpus", "gpu"),
        ("service", "cpu", "gpu"),
    ],
)
def test_cpu_and_memory_are_attributes_and_no_misspelled_resources(kind, name, meant):
    names = UsedNames()
    names.add_known(kind, ["gpu"])
    names.record("mine", lambda: record_name(kind, name))
    [sentence] = names.explain_unknown("mine")
    assert sentence.endswith(f"; did you mean {meant}?")
