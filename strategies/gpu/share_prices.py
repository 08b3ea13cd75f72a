"""Prices of fractional device requests (shares): how much of a device each share costs in the best packing.

A share of 810 thousandths costs a whole device if no task fits beside it. A share of 160 costs nothing if it can fill
the gaps that those shares leave. The prices are the dual solution of the cutting-stock problem.

Source: Gilmore and Gomory, "A linear programming approach to the cutting-stock problem", Operations Research 1961.
"""

import math
from collections.abc import Mapping
from functools import lru_cache

import numpy as np

from swarmlab.plugin import WHOLE, Floats, Ints

#: Weights are rounded to this many levels per doubling, so that prices are recomputed only after a change of about 4 %.
LEVELS = 16
#: If there are more distinct share sizes than this, the sizes are rounded up to hundredths of a device.
MAX_SHARES = 100
#: Maximum simplex iterations per distinct share size. At the limit, the prices found so far are used.
MAX_ITERATIONS_PER_SHARE = 30
#: Tolerance for comparing prices and amounts.
EPSILON = 1e-9


def price_room(shares: Mapping[int, float]) -> Floats:
    """Return the worth of each gap (free part of a device) from 0 to 1000, given {request size: weight}.

    A gap's worth is the highest total price of the requests that fit into it. An idle device is worth 1000. All sizes
    and results are in thousandths of a device.
    """
    step = 1 if len(shares) <= MAX_SHARES else WHOLE // MAX_SHARES
    total = sum(shares.values())
    parts: dict[int, float] = {}
    for share, weight in sorted(shares.items()):
        rounded = -(-share // step) * step
        parts[rounded] = parts.get(rounded, 0.0) + weight / total
    return _solve(tuple((share, round(LEVELS * math.log2(max(part, EPSILON)))) for share, part in parts.items()))


@lru_cache(maxsize=32)
def _solve(mix: tuple[tuple[int, int], ...]) -> Floats:
    """Return the worth of each gap size by the revised simplex method. `mix`: (share size, weight level) pairs.

    The basis has one packing pattern of a device per share size. Each iteration brings in the pattern with the highest
    total price.
    """
    shares = [share for share, _ in mix]
    inverse = np.diag([1.0 / (WHOLE // share) for share in shares])
    devices = inverse.sum(axis=0) * [2 ** (level / LEVELS) for _, level in mix]
    worth = np.zeros(WHOLE + 1)
    for _ in range(MAX_ITERATIONS_PER_SHARE * len(shares)):
        prices = inverse.sum(axis=0)
        worth = _fill(shares, prices)
        if worth[WHOLE] <= 1 + EPSILON:
            break
        direction = (inverse * _find_content(np.array(shares), prices, worth)).sum(axis=1)
        ratios = np.divide(devices, direction, out=np.full(len(shares), np.inf), where=direction > EPSILON)
        leaving = int(ratios.argmin())
        row, amount = inverse[leaving] / direction[leaving], ratios[leaving]
        inverse -= direction[:, None] * row
        devices = np.maximum(devices - direction * amount, 0.0)
        inverse[leaving], devices[leaving] = row, amount
    found: Floats = (WHOLE * worth / max(worth.item(WHOLE), 1.0)).round(6)
    found[WHOLE] = WHOLE
    found.flags.writeable = False
    return found


def _fill(shares: list[int], prices: Floats) -> Floats:
    """Return the highest total price that fits into each capacity from 0 to 1000: an unbounded knapsack."""
    worth = np.zeros(WHOLE + 1)
    for share, price in zip(shares, prices.tolist(), strict=True):
        # Bundles of 1, 2, 4 ... equal shares can be combined into any number of shares.
        size, gain = share, price
        while gain > EPSILON and size <= WHOLE:
            np.maximum(worth[size:], worth[:-size] + gain, out=worth[size:])
            size, gain = 2 * size, 2 * gain
    return worth


def _find_content(shares: Ints, prices: Floats, worth: Floats) -> Floats:
    """Return how many shares of each size the most valuable packing of one device contains."""
    content, room = np.zeros(len(shares)), WHOLE
    while worth[room] > EPSILON:
        fits = (shares <= room) & (prices > EPSILON)
        best = int(np.where(fits, prices + worth[np.maximum(room - shares, 0)], -1.0).argmax())
        content[best] += 1
        room -= int(shares[best])
    return content
