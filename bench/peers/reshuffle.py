"""Measures what a new epoch of PyTorch's DistributedSampler costs rank 0.

--cost selects the time to the "first" index, the time for the whole "epoch", the time for the epoch in "batches", or
the peak "memory". For memory, the responses contain bytes in place of seconds. The digest covers epoch 0, as int64.
"""

import argparse
import multiprocessing
import resource
import time
import zlib
from array import array
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import ProcessPoolExecutor
from importlib.metadata import version
from typing import Any

from torch.utils.data import BatchSampler, DistributedSampler

from recipes.meter import timed


def start(args: argparse.Namespace, answer: Callable[..., None]) -> Callable[[int], float]:
    dataset: Any = range(args.samples)
    sampler: DistributedSampler[int] = DistributedSampler(dataset, num_replicas=args.ranks, rank=0, seed=args.seed)
    costs: dict[str, Callable[[], float]] = {
        "first": lambda: _seconds_to_first_index(sampler),
        "epoch": lambda: timed(lambda: _exhaust(sampler), 1),
        "batches": lambda: timed(lambda: _exhaust(BatchSampler(sampler, args.batch, drop_last=False)), 1),
        "memory": lambda: _call_in_new_process(_peak_added_bytes, sampler),
    }

    def run(epochs: int) -> float:
        total = 0.0
        for _ in range(epochs):
            sampler.set_epoch(sampler.epoch + 1)
            total += costs[args.cost]()
        return total

    began = time.perf_counter()
    digest = _call_in_new_process(_checksum, sampler)
    seconds = time.perf_counter() - began
    answer(peer="torch", version=version("torch"), setting=f"rank 0 of {args.ranks}", seconds=seconds, digest=digest)
    return run


def _exhaust(items: Iterable[object]) -> None:
    deque(items, maxlen=0)  # faster than a Python loop


def _seconds_to_first_index(sampler: Iterable[int]) -> float:
    began = time.perf_counter()
    indices = iter(sampler)  # stays alive, so that freeing the other indices is not timed
    next(indices)
    return time.perf_counter() - began


def _peak_added_bytes(sampler: Iterable[int]) -> int:
    """Return by how much an epoch raises this process's peak resident memory."""
    before_kib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    _exhaust(sampler)
    return 1024 * (resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before_kib)


def _checksum(sampler: Iterable[int]) -> str:
    return f"{zlib.crc32(array('q', sampler)):08x}"


def _call_in_new_process[Result](function: Callable[[Iterable[int]], Result], sampler: Iterable[int]) -> Result:
    """Call function in a forked process, so that it leaves no memory behind for a later epoch to reuse."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process:
        return process.submit(function, sampler).result()
