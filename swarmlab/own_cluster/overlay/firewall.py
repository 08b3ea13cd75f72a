"""Writes the table of nftables, and notices when another program has changed it."""

import logging
from collections import Counter
from typing import Any

import msgspec

from swarmlab import api
from swarmlab.own_cluster.overlay.programs import run_program
from swarmlab.own_cluster.overlay.ruleset import TIMEOUTS, Ruleset, nft_commands

_log = logging.getLogger(__name__)


async def has_timeouts() -> bool:
    """Return whether a rule can set the timeouts of a connection. Some small kernels are built without that."""
    try:
        await run_program("nft", "--check", "-f", "-", text=f"table inet swarmlab_check {{\n{TIMEOUTS}\n}}\n")
    except api.StateError as error:
        _log.warning("no_connection_timeouts error=%s", error)
        return False
    return True


class Firewall:
    """One table of nftables. Each change is one transaction, so a failure leaves the last good state."""

    def __init__(self, table: str) -> None:
        self._table = table
        #: None: unknown, or there is none.
        self._present: Ruleset | None = None
        self._is_removed = False
        #: How often the table was written whole.
        self.replacements = 0

    async def apply(self, wanted: Ruleset | None) -> None:
        """Write the difference from the last state. Raises `StateError`."""
        if wanted is None and self._is_removed:
            return
        commands = nft_commands(self._table, self._present, wanted)
        is_whole = self._present is None and wanted is not None
        self._present, self._is_removed = None, False
        if commands:
            await run_program("nft", "-f", "-", text=commands + "\n")
        self._present, self._is_removed = wanted, wanted is None
        self.replacements += is_whole

    async def check(self) -> bool:
        """Return whether the kernel has the elements and the number of rules that were written.

        If not, the next `apply` replaces the table.
        """
        if self._present is None:
            return True
        try:
            listed = msgspec.json.decode(await run_program("nft", "-j", "list", "table", "inet", self._table))
        except api.StateError:  # There is no table.
            listed = {"nftables": []}
        rules = Counter(item["rule"]["chain"] for item in listed["nftables"] if "rule" in item)
        sets = [item.get("set") or item["map"] for item in listed["nftables"] if "set" in item or "map" in item]
        elements = {one["name"]: dict(map(_element, one.get("elem", ()))) for one in sets}
        written = Counter({chain: len(texts) for chain, texts in self._present.chains.items()})
        if rules != written or elements != self._present.elements:
            self._present = None
        return self._present is not None


def _element(element: Any) -> tuple[str, str]:
    """Return key and value of an element in nft's JSON, as `Ruleset` has them."""
    return (_text(element[0]), _text(element[1])) if isinstance(element, list) else (_text(element), "")


def _text(value: Any) -> str:
    match value:
        case {"concat": parts}:
            return " . ".join(map(_text, parts))
        case {"goto": {"target": chain}}:
            return f"goto {chain}"
        case str() if not value[:1].isdigit():
            return f'"{value}"'
    return str(value)
