"""Compare the CPU times of loader.batches() and an ordinary loop. Run it as: python bench/numbered.py

The batches are tiny, so that the loader's overhead dominates. Each figure is the best of several alternating rounds,
and includes the loader's child processes.
"""

import resource
from collections import deque
from collections.abc import Callable
from typing import Any

import torch
from shardfeed import DataLoader, Loader

EPOCHS = 3
ROUNDS = 7

ROWS: Any = range(4000)
TENSORS = torch.utils.data.TensorDataset(torch.rand(30_000, 784), torch.arange(30_000))
LOADERS: dict[str, Callable[[], Any]] = {
    "DataLoader": lambda: DataLoader(ROWS, 8, shuffle=True),
    "DataLoader of tensors": lambda: DataLoader(TENSORS, 128, shuffle=True),
    "DataLoader with a worker": lambda: DataLoader(ROWS, 8, shuffle=True, num_workers=1, persistent_workers=True),
    "Loader": lambda: Loader(ROWS, 8, num_workers=0),
}


def cpu_seconds() -> float:
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


def measure(make: Callable[[], Any], by_number: bool) -> float:
    """Return the CPU seconds for creating a loader, reading its epochs and closing it."""
    began = cpu_seconds()
    with make() as loader:
        seed = {"seed": 0} if isinstance(loader, DataLoader) else {}
        for batches in [loader.batches(0, EPOCHS * len(loader), **seed)] if by_number else [loader] * EPOCHS:
            deque(batches, maxlen=0)
    return cpu_seconds() - began


if __name__ == "__main__":
    torch.set_num_threads(1)
    for name, make in LOADERS.items():
        rounds = [(measure(make, by_number=False), measure(make, by_number=True)) for _ in range(ROUNDS)]
        ordinary, numbered = map(min, zip(*rounds))
        print(f"{name}: {numbered / ordinary:.2f} times the ordinary loop's {ordinary:.3f} s")
