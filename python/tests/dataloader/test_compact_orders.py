"""Tests that large samplers match PyTorch's order without storing their indices in a Python list."""

import tracemalloc
from itertools import islice

import pytest
import torch
from torch.utils import data

from shardfeed import DataLoader, StatefulDataLoader
from shardfeed._dataloader.map_style.compact_orders import LARGE

ROWS = range(LARGE + 4)


class ReversedSampler(data.DistributedSampler):
    def __iter__(self):
        return reversed(list(super().__iter__()))


SAMPLERS = {
    "padded": lambda _: data.DistributedSampler(ROWS, 3, 2),
    "dropped": lambda _: data.DistributedSampler(ROWS, 3, 0, drop_last=True),
    "unshuffled": lambda _: data.DistributedSampler(ROWS, 3, 2, shuffle=False),
    "subclass": lambda _: ReversedSampler(ROWS, 99, 1),
    "global": lambda _: data.RandomSampler(ROWS),
    "longer": lambda generator: data.RandomSampler(ROWS, num_samples=len(ROWS) + 9, generator=generator),
    "subset": lambda generator: data.SubsetRandomSampler(ROWS[::-1], generator),
    "weighted": lambda generator: data.WeightedRandomSampler(torch.ones(len(ROWS)), len(ROWS), generator=generator),
}


@pytest.mark.parametrize("name", SAMPLERS)
def test_batches_and_rng_states_match_pytorch(name):
    def run(kind):
        torch.manual_seed(1)
        generator = torch.Generator().manual_seed(2)
        batches = list(kind(ROWS, 1 << 14, sampler=SAMPLERS[name](generator), collate_fn=list))
        return batches, torch.get_rng_state().tolist(), generator.get_state().tolist()

    assert run(DataLoader) == run(data.DataLoader)
    assert data.sampler.torch is data.distributed.torch is torch and "list" not in vars(data.distributed)


@pytest.mark.parametrize("name", [*SAMPLERS, "torchdata's"])
def test_starting_and_resuming_use_little_memory(name):
    def make():
        return (
            DataLoader(ROWS, 8, sampler=SAMPLERS[name](None)) if name in SAMPLERS else StatefulDataLoader(ROWS, 8, True)
        )

    first, second = make(), make()
    next(iter(first))
    tracemalloc.start()
    try:
        list(islice(first, 2))
        second.load_state_dict(first.state_dict())
        next(iter(second))
        assert tracemalloc.get_traced_memory()[1] < 20 * len(ROWS)
    finally:
        tracemalloc.stop()
