"""Datasets and loops for the tests of DataLoader."""

import itertools
import random

import numpy
import torch
from torch.utils.data import IterableDataset, get_worker_info


def draws():
    """Return a number from each global generator. They stand for augmentation."""
    return [random.random(), numpy.random.standard_normal(), torch.rand(()).item()]


def seed_all(seed):
    random.seed(seed)
    numpy.random.seed(seed)
    torch.manual_seed(seed)


def generators():
    return random.getstate(), numpy.random.get_state(), torch.get_rng_state()


def set_generators(states):
    random.setstate(states[0])
    numpy.random.set_state(states[1])
    torch.set_rng_state(states[2])


def lists(batches, most=None):
    return [batch.tolist() for batch in itertools.islice(batches, most)]


def rows_of(batches):
    return [int(sample[0]) for batch in batches for sample in batch]


def noise_of(batches):
    return [number for batch in batches for sample in batch for number in sample[1:]]


class Noisy:
    """A sample is its row, and three random numbers."""

    def __init__(self, length=22):
        self.length, self.read = length, []

    def __len__(self):
        return self.length

    def __getitem__(self, row):
        self.read.append(row)
        return numpy.array([row, *draws()])


class Repeating:
    """A batch sampler without an end, as timm has one."""

    def __init__(self, sampler):
        self.sampler = sampler

    def __iter__(self):
        while True:
            yield from self.sampler


class Stream(IterableDataset):
    """Each worker has a share of another length, and shuffles it with the global generator."""

    def __init__(self, length=9, first=0):
        self.length, self.first = length, first

    def __iter__(self):
        worker = get_worker_info().id if get_worker_info() else 0
        for row in torch.randperm(self.length + 5 * worker).tolist():
            yield numpy.array([self.first + 100 * worker + row, *draws()])
