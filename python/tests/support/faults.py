"""Datasets whose rows raise an exception, crash their worker or hang."""

import contextlib
import ctypes
import errno
import faulthandler
import random
import resource
import signal
import sys

import numpy
import pytest
import torch
from torch.utils import data

from shardfeed import DataLoader

ROWS = 64
BAD = 37
TIMEOUT = 2  # seconds


@pytest.fixture(autouse=True)
def without_pytest_faulthandler():
    """Disable pytest's faulthandler, so that workers do not mistake it for one that the user enabled."""
    faulthandler.disable()
    yield
    faulthandler.enable(sys.__stderr__)


def faulty_decoder(kind):
    """Fail in the given way: "raise", "outage", "exit", "hang", or the name of a signal."""
    if kind == "raise":
        raise ValueError("corrupt file")
    if kind == "outage":
        raise OSError(errno.EIO, "Input/output error")
    if kind == "exit":
        sys.exit(3)
    if kind == "hang":  # a deadlock in native code that holds the GIL
        mutex = ctypes.create_string_buffer(64)
        libc = ctypes.PyDLL(None)
        libc.pthread_mutex_init(mutex, None)
        while True:
            libc.pthread_mutex_lock(mutex)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.raise_signal(signal.Signals[kind])


def is_first_time(marker):
    """Report whether this is the first call with this path in any process."""
    with contextlib.suppress(FileExistsError):
        marker.mkdir()
        return True
    return False


class Rows(data.Dataset):
    """A dataset that fails at the indices in `faults`. Each sample is its index plus a random fraction.

    If `once` is a directory, each fault occurs only once.
    """

    rng = None

    def __init__(self, faults=(), once=None, length=ROWS, width=1):
        self.faults, self.once, self.length, self.width = dict(faults), once, length, width

    def __len__(self):
        return self.length

    def __getitem__(self, index):
        row = int(index)
        noise = random.random() + numpy.random.rand() + torch.rand(()).item() + (self.rng.random() if self.rng else 0)
        if row in self.faults and (self.once is None or is_first_time(self.once / f"fault{row}")):
            faulty_decoder(self.faults[row])
        return torch.full((self.width,), row + noise / 5, dtype=torch.float64)


class BatchedRows(Rows):
    def __getitems__(self, indices):
        return [self[index] for index in indices]


class ReusingBatchSampler:
    """A batch sampler that refills and yields the same list object for every batch."""

    def __iter__(self):
        batch = []
        for start in range(0, ROWS, 4):
            batch[:] = range(start, start + 4)
            yield batch


def seeded_loader(dataset, batch_size=4, num_workers=2, kind=DataLoader, **options):
    return kind(dataset, batch_size, num_workers=num_workers, generator=torch.Generator().manual_seed(1), **options)


def samples_of(batches):
    """Return the value of each sample. All batches are kept until the end, so that they outlive their workers."""
    return [value for batch in list(batches) for value in batch[:, -1].tolist()]


def rows_of(batches):
    """Return the dataset index of each sample in `batches`."""
    return [int(value) for value in samples_of(batches)]


def torch_rows(replacements, **options):
    """Return the row indices that PyTorch's DataLoader yields, remapped by the `replacements` dict."""
    rows = rows_of(seeded_loader(Rows(), num_workers=0, kind=data.DataLoader, **options))
    return [replacements.get(row, row) for row in rows]
