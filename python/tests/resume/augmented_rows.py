"""A Dataset, a sampler and helper functions for the resume tests."""

import contextlib
import random

import numpy
import torch
import torch.distributed as dist
from torch.testing._internal.distributed.fake_pg import FakeStore


class Rows(torch.utils.data.Dataset):
    """A dataset that simulates augmentation: each sample is its index plus a number from each global RNG."""

    def __init__(self, count):
        self.count = count
        self.reads = []

    def __len__(self):
        return self.count

    def __getitem__(self, row):
        self.reads.append(int(row))
        return torch.tensor(
            [int(row), random.randrange(1000), numpy.random.randint(1000), int(torch.randint(1000, ()))]
        )


class ByEpoch(torch.utils.data.Sampler):
    """A custom sampler whose order depends only on its epoch."""

    def __init__(self, count, rank=0, ranks=1):
        self.count, self.rank, self.num_replicas, self.epoch = count, rank, ranks, 0

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __len__(self):
        return self.count // self.num_replicas

    def __iter__(self):
        return iter(random.Random(self.epoch).sample(range(self.count), self.count)[self.rank :: self.num_replicas])


def to_lists(batches):
    return [batch.tolist() for batch in batches]


def row_indices(batches):
    return [int(sample[0]) for batch in batches for sample in batch]


def seed_globals(seed):
    random.seed(seed)
    numpy.random.seed(seed)
    torch.default_generator.manual_seed(seed)


@contextlib.contextmanager
def as_rank(rank, ranks):
    """Simulate one rank of a process group."""
    with contextlib.ExitStack() as stack:
        if ranks > 1:
            dist.init_process_group("fake", store=FakeStore(), rank=rank, world_size=ranks)
            stack.callback(dist.destroy_process_group)
        yield
