"""Randomized datasets and RNG helpers for the DataLoader tests."""

import itertools
import random

import numpy
import torch
from torch.utils.data import IterableDataset, get_worker_info


def draw_from_global_rngs():
    """Return one random number each from Python, NumPy and PyTorch, to simulate data augmentation."""
    return [random.random(), numpy.random.standard_normal(), torch.rand(()).item()]


def seed_all(seed):
    random.seed(seed)
    numpy.random.seed(seed)
    torch.manual_seed(seed)


def generators():
    """Return the global RNG states of Python, NumPy and PyTorch."""
    return random.getstate(), numpy.random.get_state(), torch.get_rng_state()


def set_generators(states):
    """Restore the global RNG states of Python, NumPy and PyTorch."""
    random.setstate(states[0])
    numpy.random.set_state(states[1])
    torch.set_rng_state(states[2])


def batches_to_lists(batches, most=None):
    """Convert the first `most` batches (by default, all of them) to lists."""
    return [batch.tolist() for batch in itertools.islice(batches, most)]


def rows_of(batches):
    """Return the row index of each sample in `batches`."""
    return [int(sample[0]) for batch in batches for sample in batch]


def noise_of(batches):
    """Return the random numbers of all samples in `batches`, as a flat list."""
    return [number for batch in batches for sample in batch for number in sample[1:]]


class Noisy:
    """A dataset whose samples consist of the row index followed by three random numbers."""

    def __init__(self, length=22):
        self.length, self.read = length, []

    def __len__(self):
        return self.length

    def __getitem__(self, row):
        self.read.append(row)
        return numpy.array([row, *draw_from_global_rngs()])


class Repeating:
    """A batch sampler that repeats `sampler` forever, like the one in timm."""

    def __init__(self, sampler):
        self.sampler = sampler

    def __iter__(self):
        while True:
            yield from self.sampler


class Stream(IterableDataset):
    """An iterable dataset in which each worker yields a different number of rows, shuffled by the global RNG."""

    def __init__(self, length=9, first=0):
        self.length, self.first = length, first

    def __iter__(self):
        worker = get_worker_info().id if get_worker_info() else 0
        for row in torch.randperm(self.length + 5 * worker).tolist():
            yield numpy.array([self.first + 100 * worker + row, *draw_from_global_rngs()])
