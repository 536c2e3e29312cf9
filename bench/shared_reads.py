"""Compare reading from shardfeed.shared with pickle.loads of the same items. Run it as: python bench/shared_reads.py

Each figure is the best of several alternating rounds over all items, in a shuffled order.
"""

import pickle
import random
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from shardfeed import shared

ITEMS = 20_000
ROUNDS = 15


@dataclass
class Box:
    label: str
    corners: list[int]


KINDS: dict[str, Callable[[int], object]] = {
    "paths": lambda row: (f"train/n{row // 1000:08}/{row}.jpg", row // 1000),
    "conversations": lambda row: {"id": row, "turns": [{"from": who, "value": f"{row:0200}"} for who in "abab"]},
    "dataclasses": lambda row: Box(str(row), [row, 0, 640, 480]),
}


def microseconds_per_call(read: Callable[[Any], object], arguments: Sequence[object]) -> float:
    began = time.perf_counter()
    for argument in arguments:
        read(argument)
    return (time.perf_counter() - began) / len(arguments) * 1e6


def compare(name: str, plain: Any, keys: Sequence[object]) -> None:
    # Pickle before shuffling, so that the pickles are laid out in memory in the same order as the container's items.
    by_key = {key: pickle.dumps(plain[key], 5) for key in keys}
    keys = random.Random(0).sample(keys, len(keys))
    container = shared(plain)
    pickles = [by_key[key] for key in keys]
    rounds = [
        (microseconds_per_call(pickle.loads, pickles), microseconds_per_call(container.__getitem__, keys))
        for _ in range(ROUNDS)
    ]
    loading, reading = map(min, zip(*rounds))
    print(f"{name}: {reading - loading:.1f} µs more than the {loading:.1f} µs of pickle.loads")


if __name__ == "__main__":
    for kind, make in KINDS.items():
        by_name = {f"{row}.jpg": make(row) for row in range(ITEMS)}
        compare(f"list of {kind}", list(by_name.values()), range(ITEMS))
        compare(f"dict of {kind}", by_name, list(by_name))
