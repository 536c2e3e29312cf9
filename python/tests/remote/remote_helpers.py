"""Datasets and helpers for comparing a remote executor with local DataLoader workers."""

import contextlib
import dataclasses
import hashlib
import os
import random
import re
import time
import warnings

import numpy as np
import psutil
import pytest
import torch
import torch.utils.data as td
from dask_cluster import Cluster, own_address

import shardfeed


@pytest.fixture
def cluster(monkeypatch):
    """Yield a local Dask cluster with a scheduler but no workers."""
    monkeypatch.setattr("distributed.utils._get_ip", own_address)
    for limit in "_MIN_OVERDUE_SECONDS", "_FIRST_OVERDUE_SECONDS":  # a busy machine must not cause resubmissions
        monkeypatch.setattr(f"shardfeed._dataloader.remote.dispatch.{limit}", 600)
    with Cluster() as running:
        yield running


def snapshot(value):
    """Return a snapshot of a batch that compares equal only if the types and data are identical."""
    if isinstance(value, torch.Tensor):
        data = value.contiguous().flatten().view(torch.uint8).numpy()
        return str(value.dtype), tuple(value.shape), value.stride(), hashlib.sha256(data).hexdigest()[:12]
    if dataclasses.is_dataclass(value):
        return type(value), snapshot(vars(value))
    if isinstance(value, dict):
        return {key: snapshot(each) for key, each in value.items()}
    return (type(value), [snapshot(each) for each in value]) if isinstance(value, (list, tuple)) else value


def make_loader(dataset, executor=None, **options):
    for seed in torch.manual_seed, random.seed, np.random.seed:
        seed(7)
    options = {"batch_size": 4, "shuffle": "sampler" not in options, "num_workers": 2, **options}
    return shardfeed.DataLoader(dataset, executor=executor, **options)


def read_batches(loader, epochs=1, at=None):
    """Return snapshots of all batches in `epochs` epochs. If `at` has the key n, call at[n]() after the nth batch."""
    batches = []
    for epoch in range(epochs):
        for each in loader.dataset, loader.sampler:
            getattr(each, "set_epoch", int)(epoch)
        for batch in loader:
            batches.append(snapshot(batch))
            (at or {}).get(len(batches), int)()
    return batches


@contextlib.contextmanager
def capture_warnings():
    texts = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        yield texts
    expected = re.compile("suggested max|has waited")  # these warnings depend on the machine and its load
    messages = [str(each.message) for each in caught if issubclass(each.category, UserWarning)]
    texts += [message for message in messages if not expected.search(message)]


def assert_matches_local(dataset, executor, epochs=1, at=None, **options):
    """Check that `executor` produces the same batches as local workers, without extra warnings. Return its loader."""
    with capture_warnings() as local_warnings:
        wanted = read_batches(make_loader(dataset, **options), epochs)
    with capture_warnings() as remote_warnings:
        loader = make_loader(dataset, executor, **options)
        got = read_batches(loader, epochs, at)
    assert got == wanted, f"the executor produced {got}, but local workers produced {wanted}"
    assert set(remote_warnings) <= set(local_warnings), (
        f"the executor warned {remote_warnings}, but local workers only warned {local_warnings}"
    )
    return loader


def wait_until(condition, seconds=120):
    """Poll until condition() is true, and fail if that takes longer than `seconds`."""
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end, f"the condition was still false after {seconds} s"
        time.sleep(0.05)


def is_running(pid):
    with contextlib.suppress(psutil.NoSuchProcess):
        process = psutil.Process(pid)
        return process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1
    return False


def machine_name_setup(name):
    """Return setup code that labels a Dask worker by setting its MACHINE environment variable to `name`."""
    return f"import os; os.environ['MACHINE'] = {name!r}\n"


def reader_pids(folder, machine="*"):
    """Return the PIDs of the remote processes that read from a RandomDataset whose log directory is `folder`."""
    return [int(path.name.split("-")[2]) for path in folder.glob(f"read-{machine}-*")]


class RandomDataset(td.Dataset):
    def __init__(self, rows=32, log=None, megabytes=0):
        self.rows, self.log, self.epoch = rows, log, 0
        self.table = np.random.default_rng(0).random(1 + megabytes * 125_000)

    def __len__(self):
        return self.rows

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __getitem__(self, row):
        if self.log and "MACHINE" in os.environ:
            (self.log / f"read-{os.environ['MACHINE']}-{os.getpid()}").touch()
        stored = self.table[row * 999_983 % len(self.table)]
        return row, self.epoch, stored, random.random(), np.random.rand(), torch.randn(3)


class FunctionDataset(td.Dataset):
    def __init__(self, function, rows=16):
        self.function, self.rows = function, rows

    def __len__(self):
        return self.rows

    def __getitem__(self, row):
        return self.function(row)
