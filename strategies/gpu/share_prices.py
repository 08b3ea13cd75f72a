"""Prices of the shares of a device: how much of a device each one takes in the best packing of all.

A share of 810 thousandths takes a whole device if no task fits beside it, and one of 160 is free if it fits there. The
prices are the dual solution of the cutting-stock problem.

Source: Gilmore and Gomory, "A linear programming approach to the cutting-stock problem", Operations Research 1961.
"""

import math
from collections.abc import Mapping
from functools import lru_cache

import numpy as np

from swarmlab.plugin import WHOLE, Floats, Ints

#: Weights are rounded to so many levels for each doubling, so that prices are computed again only after a change of
#: about 4 %.
LEVELS = 16
#: Above this number of different shares, they are rounded up to hundredths of a device.
MAX_SHARES = 100
#: Limit on the steps of the simplex method, for each share. The prices that it has then are used.
STEPS = 30
#: Prices and amounts that differ by less are equal.
EPSILON = 1e-9


def price_room(shares: Mapping[int, float]) -> Floats:
    """Return the worth of 0 to 1000 free thousandths of a device, in thousandths, for a mix of {share: weight}.

    The worth of some room is the highest sum of prices of shares that fit into it. That of an idle device is 1000.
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
    """Return the worth of room for (share, level of its weight), by the revised simplex method.

    The basis has one content of a device for each share. Each step adds the content with the highest sum of prices.
    """
    shares = [share for share, _ in mix]
    inverse = np.diag([1.0 / (WHOLE // share) for share in shares])
    devices = inverse.sum(axis=0) * [2 ** (level / LEVELS) for _, level in mix]
    worth = np.zeros(WHOLE + 1)
    for _ in range(STEPS * len(shares)):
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
    """Return the highest sum of prices that fits into 0 to 1000 thousandths: an unbounded knapsack."""
    worth = np.zeros(WHOLE + 1)
    for share, price in zip(shares, prices.tolist(), strict=True):
        # 1, 2, 4 ... tasks of a share add up to any number of them.
        size, gain = share, price
        while gain > EPSILON and size <= WHOLE:
            np.maximum(worth[size:], worth[:-size] + gain, out=worth[size:])
            size, gain = 2 * size, 2 * gain
    return worth


def _find_content(shares: Ints, prices: Floats, worth: Floats) -> Floats:
    """Return the number of each share in the most valuable content of a device."""
    content, room = np.zeros(len(shares)), WHOLE
    while worth[room] > EPSILON:
        fits = (shares <= room) & (prices > EPSILON)
        best = int(np.where(fits, prices + worth[np.maximum(room - shares, 0)], -1.0).argmax())
        content[best] += 1
        room -= int(shares[best])
    return content
