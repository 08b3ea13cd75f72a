"""Names that a plugin uses and the cluster never had."""

import pytest

from swarmlab.plugin.hosting.notes.used_names import UsedNames
from swarmlab.plugin.names import record_name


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
