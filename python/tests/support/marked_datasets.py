"""Datasets with a method decorated with @read_ahead. Spawned workers can import them."""

import random
import threading

import numpy
import torch

import shardfeed


class Plain:
    """A reference dataset that does not use @read_ahead.

    It uses the global RNGs of Python, NumPy and PyTorch, sometimes reads a second row, and fails to read the
    indices in `bad`.
    """

    def __init__(self, first, length, bad=(), catches=False):
        self.first, self.length, self.bad, self.catches = first, length, set(bad), catches

    def __len__(self):
        return self.length

    def read(self, index):
        if int(index) in self.bad:
            raise ValueError(f"file {self.first + int(index)} is damaged")
        return [self.first + int(index), type(index).__name__]

    def __getitem__(self, index):
        try:
            row = self.read(index)
            if random.random() < 0.2:
                row += self.read(random.randrange(self.length))
        except ValueError as error:
            if not self.catches:
                raise
            row = [str(error)]
        row.append((random.random(), numpy.random.random(), torch.rand(()).item()))  # mutates the result of read()
        return repr(row)


def with_decorator(threads):
    """Return a subclass of Plain whose read() method is decorated with @read_ahead."""

    class Marked(Plain):
        read = shardfeed.read_ahead(threads=threads)(Plain.read)

    Marked.__name__ = "Plain"  # the name is part of a saved state
    return Marked


class InThreads:
    """A dataset whose samples are pairs: the index, and whether a read-ahead thread read the sample."""

    def __init__(self, length=32):
        self.length = length

    def __len__(self):
        return self.length

    @shardfeed.read_ahead
    def read(self, index):
        return int(index), threading.current_thread().name == "shardfeed read_ahead"

    def __getitem__(self, index):
        return self.read(index)
