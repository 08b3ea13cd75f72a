"""Parts of queries. A sentence on a dashboard is a series: its label `text` is shown, and its value is the colour."""

from collections.abc import Mapping
from typing import Literal

#: In a query, `@` stands for these matchers: `swarmlab_nodes{@,state="ready"}`.
SCOPE = 'cluster="$cluster"'
#: Age at which a scraped sample no longer tells the present. It is also Prometheus' default scrape interval.
_STALE_SECONDS = 60


def fresh(selector: str) -> str:
    """Return the series that are still scraped.

    Prometheus marks no series as ended that ends while it is down, and returns its last sample for five more minutes.
    """
    return f"({selector} and time() - timestamp({selector}) < {_STALE_SECONDS})"


#: Has a value while the leader of the selected cluster is scraped. A simulated run may have fewer samples.
IS_SCRAPED = "count(" + fresh("swarmlab_nodes{@}") + ' or swarmlab_nodes{@,run!=""})'
#: Always has a value.
ALWAYS = "vector(0)"

Colour = Literal["green", "blue", "yellow", "red", "text"]
#: Their positions are the values of sentences.
COLOURS: tuple[Colour, ...] = ("green", "blue", "yellow", "red", "text")


def with_label(expr: str, name: str, value: str, source: str = "") -> str:
    """Return the series with a further label. In its `value`, `$1` stands for that of the label `source`."""
    return f'label_replace({expr}, "{name}", "{value}", "{source}", "(.*)")'


def by_label(expr: str, name: str, source: str, texts: Mapping[str, str]) -> str:
    """Return the series with a further label. `texts` is {value of the label `source`: its value}."""
    for value, text in texts.items():
        expr = f'label_replace({expr}, "{name}", "{text}", "{source}", "{value}")'
    return expr


def sentence(expr: str, colour: Colour, text: str, label: str = "") -> str:
    """Return a sentence if `expr` has a series; with `label`, one for each value of it, which replaces `$1`."""
    return with_label(f"group by ({label}) ({expr}) * {COLOURS.index(colour)}", "text", text, label)


def number_sentence(expr: str, colour: Colour, text: str) -> str:
    """Return a sentence in which `$1` stands for the value of `expr`."""
    return sentence(f'count_values("number", {expr})', colour, text, "number")


def any_of(*exprs: str) -> str:
    """Return the series of all expressions, in their order."""
    return f"({' or '.join(exprs)})"


def first_of(*exprs: str) -> str:
    """Return the series of the first expression that has any."""
    return f"({' or on () '.join(exprs)})"


def unless_any(expr: str, *others: str) -> str:
    """Return the series of `expr` if none of the others has any."""
    return f"({' unless on () '.join([expr, *others])})"


def or_zero(expr: str) -> str:
    """Return 0 in place of no value, but only while the cluster is scraped."""
    return f"({expr} or 0 * {IS_SCRAPED})"


def stored(name: str, matchers: str) -> str:
    """Return the last values of a series of stored runs, wherever the selected time range lies."""
    return f'last_over_time({name}{{{matchers},run!="live"}}[10y] offset -5y)'


def final(name: str, matchers: str) -> str:
    """Return the values at the end of a stored run; for a live cluster, at the end of the time range."""
    live = fresh(f'{name}{{{matchers},run="live"}}')
    return live if 'run="live"' in matchers else any_of(live, stored(name, matchers))


def peak(selector: str) -> str:
    """Return the highest value of any of the series in the whole time range."""
    return f"max(max_over_time({selector}[$__range] @ end()) >= 0)"


def sampled(name: str, matchers: str, offset: str = "", step: str = "$__interval") -> str:
    """Return the values over time, also of a long run, whose samples are more than five minutes apart."""
    return f"({name}{{{matchers}}}{offset} or last_over_time({name}{{{matchers}}}[{step}]{offset}))"
