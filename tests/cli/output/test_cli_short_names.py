"""Long names in narrow columns stay distinct."""

import pytest

from swarmlab.cli.output.short_names import shorten_names


@pytest.mark.parametrize("domain", ["", ".example.org"])
@pytest.mark.parametrize("roles", [("worker",), ("worker", "manager")])
def test_names_that_differ_in_their_role_or_number_stay_distinct(roles: tuple[str, ...], domain: str) -> None:
    names = [f"{role}-production-frankfurt-{number}{domain}" for role in roles for number in (1, 2, 3)]
    short = set(shorten_names(names, 16).values())
    assert len(short) == len(names)
    assert max(map(len, short)) <= 16
