"""Values of the labels that switch a feature on, such as `swarmlab.gang` and `swarmlab.zone`."""

import pytest

from swarmlab.plugin import parse_switch


@pytest.mark.parametrize("text", ["", " ", "false", "False ", "NO", "0"])
def test_false_words(text: str) -> None:
    assert parse_switch(text) is False


@pytest.mark.parametrize("text", ["true", " True", "YES", "1"])
def test_true_words(text: str) -> None:
    assert parse_switch(text) is True


def test_another_text_is_a_setting_and_keeps_its_case() -> None:
    assert [parse_switch(text) for text in (" node.labels.Rack ", "off", "2")] == ["node.labels.Rack", "off", "2"]
