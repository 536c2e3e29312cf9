"""batches() warns if two ranks sample the same rows, unless their samplers declare the same rank."""

import warnings
from typing import NamedTuple

import numpy
import torch.distributed as dist
from torch.utils.data import DistributedSampler, WeightedRandomSampler

from common import fork_ranks
from shardfeed import DataLoader, Loader


class Outcome(NamedTuple):
    same_rows: bool
    warned: bool


class SeededByRank:
    def __init__(self, rank):
        self.rank, self.generator = rank, numpy.random.default_rng(rank)

    def set_epoch(self, epoch):
        pass

    def __len__(self):
        return 48

    def __iter__(self):
        return iter(self.generator.integers(96, size=48).tolist())


def compare_ranks(cls, sampler, seed=0, data=range(96)):
    """Return whether both ranks load the same rows, and whether either rank warns about the duplication."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        if cls is DataLoader:
            batches = DataLoader(data, 4, sampler=sampler).batches(0, 6, seed=seed)
        else:
            batches = Loader(data, 4, sampler=sampler, seed=seed, num_workers=0).batches(0, 6)
        rows = [batch.tolist() for batch in batches]
    results = [None, None]
    dist.all_gather_object(results, (rows, any("same rows" in str(each.message) for each in caught)))
    (first_rows, first_warns), (second_rows, second_warns) = results
    return Outcome(first_rows == second_rows, first_warns or second_warns)


def check(rank, world):
    if not dist.is_initialized():
        dist.init_process_group("gloo")
    weighted = WeightedRandomSampler([1.0] * 96, 96)
    for cls in DataLoader, Loader:
        assert compare_ranks(cls, SeededByRank(rank)) == Outcome(same_rows=True, warned=True)
        assert compare_ranks(cls, weighted) == Outcome(same_rows=True, warned=True)
        assert compare_ranks(cls, weighted, seed=1 + rank) == Outcome(same_rows=False, warned=False)
        assert compare_ranks(cls, weighted, data=list(range(rank, 192, 2))) == Outcome(same_rows=False, warned=False)
        assert compare_ranks(cls, DistributedSampler(range(96))) == Outcome(same_rows=False, warned=False)
        assert compare_ranks(cls, DistributedSampler(range(96), num_replicas=1, rank=0)) == Outcome(
            same_rows=True, warned=False
        )


fork_ranks(check, 2)
