"""Tests that misusing @read_ahead results in either the correct rows or a message that mentions the decorator."""

import functools
import io
import itertools
import os
import sqlite3
import threading

import numpy
import pytest
import torch
from marked_datasets import InThreads
from test_pace import TIMEOUT_SECONDS
from test_read_ahead import WORKERS, make_dataset, make_loader, rows_of
from warned import warns_once

from shardfeed import DataLoader, Loader
from shardfeed._workers.read_ahead.check import RepeatCheck, checksum
from shardfeed._workers.read_ahead.threads import Gate, ThreadPool


def plain_wrapper(method):
    return lambda *args: method(*args)


@pytest.mark.parametrize("on_instance", [False, True])
@pytest.mark.parametrize("wrap", [functools.cache, plain_wrapper, lambda f: functools.wraps(f)(plain_wrapper(f))])
def test_outer_decorator_disables_prefetching_and_warns(wrap, on_instance):
    dataset = type("Wrapped", (InThreads,), {})()
    owner = dataset if on_instance else type(dataset)
    owner.read = wrap(owner.read)
    with warns_once("must be the outermost"):
        assert rows_of(make_loader(DataLoader, dataset)) == [(index, False) for index in range(32)]


def make_sqlite_dataset(rows_each):
    connect = functools.cache(lambda number: sqlite3.connect(":memory:"))
    return make_dataset(lambda self, i: connect(i // rows_each).execute("select ?", (i,)).fetchone()[0], threads=1)


@WORKERS
def test_thread_safety_error_does_not_skip_rows(workers):
    with warns_once("ProgrammingError", "@read_ahead must be thread-safe"):
        assert rows_of(
            make_loader(Loader, make_sqlite_dataset(32), workers=workers, skip_bad=99, drop_bad=True)
        ) == list(range(32))


def test_reusing_sqlite_connection_from_background_thread_raises():
    dataset = make_sqlite_dataset(1)
    type(dataset).__getitem__ = lambda self, index: self.read(index) + self.read(index)
    with pytest.raises(RuntimeError, match="@read_ahead must be thread-safe"):
        rows_of(make_loader(Loader, dataset, skip_bad=99, drop_bad=True))


def test_closed_gate_waits_for_running_calls_and_blocks_new_ones():
    gate, began, release = Gate(), threading.Event(), threading.Event()
    pool = ThreadPool(1, gate)
    pool.submit(lambda: (began.set(), release.wait(TIMEOUT_SECONDS)))
    second = pool.submit(int)
    assert began.wait(TIMEOUT_SECONDS)
    with gate.closed():
        assert not gate.wait(0)
        release.set()
        assert gate.wait(TIMEOUT_SECONDS) and not second.wait(0)
    assert second.wait(TIMEOUT_SECONDS)
    pool.close()


def test_worker_crash_error_mentions_thread_safety():
    with pytest.raises(RuntimeError, match="exit code 3.*@read_ahead must be thread-safe"):
        rows_of(make_loader(DataLoader, make_dataset(lambda self, index: index and os._exit(3)), workers=1))


def test_shared_position_warns_without_rereads_in_first_batch():
    position = itertools.count()
    dataset = make_dataset(lambda self, index: (next(position), threading.current_thread()), threads=2)
    with warns_once("different results", "@read_ahead must be thread-safe"):
        batches = iter(make_loader(DataLoader, dataset, 8))
        next(batches)
        assert next(position) == 8
        assert rows_of(batches)[-1][1] is threading.current_thread()


@pytest.mark.parametrize(
    "make",
    [bytes, lambda n: io.BytesIO(bytes(n)), str, float, numpy.array, torch.tensor, lambda n: numpy.array([{n: n}])],
)
def test_checksum_depends_on_data_but_not_object_identity(make):
    first, same, other = (checksum({"a": [make(n), float("nan"), object()]}) for n in (1, 1, 2))
    assert first == same != other


@pytest.mark.parametrize("arguments", [lambda index, frame: (index + 100 * frame,), lambda *both: both])
def test_warns_if_most_calls_cannot_be_prefetched(arguments):
    def get(self, index):
        return [self.read(index), *(self.read(*arguments(index, frame)) for frame in range(1, 8))]

    loader = make_loader(DataLoader, make_dataset(lambda self, index, frame=0: index, get))
    with warns_once("Most calls", "read them all in that call"):
        rows_of(loader)
    assert loader.stats()["read_ahead"]["ready_share"] <= 1 / 8


def is_background_thread():
    return threading.current_thread() is not threading.main_thread()


def test_data_corrupted_in_thread_does_not_skip_rows():
    def read(self, index):
        return "corrupt" if is_background_thread() or index == 1 else str(index)

    dataset = make_dataset(read, lambda self, index: int(self.read(index)), threads=1)
    with pytest.warns(UserWarning) as caught:
        assert rows_of(make_loader(Loader, dataset, skip_bad=99, drop_bad=True)) == [0, *range(2, 32)]
    assert any("@read_ahead must be thread-safe" in str(each.message) for each in caught)


@pytest.mark.parametrize("failing, stays_enabled", [({5}, True), ({5, 9}, False)])
def test_only_repeated_failures_disable_the_threads(failing, stays_enabled):
    def read(self, index):
        if index in failing and is_background_thread():
            raise OSError("short read")
        return is_background_thread()

    with warns_once("OSError", "@read_ahead must be thread-safe"):
        assert rows_of(make_loader(DataLoader, make_dataset(read, threads=1)))[-1] == stays_enabled


def test_connection_error_in_thread_is_raised_without_retry():
    def read(self, index):
        if is_background_thread():
            raise ConnectionResetError

    with pytest.raises(ConnectionResetError):
        rows_of(make_loader(DataLoader, make_dataset(read)))


def test_repeat_check_detects_mismatch_in_later_rows():
    check, pool = RepeatCheck(), ThreadPool(1, Gate())
    for row in range(32):
        check.add(functools.partial(int, row), row % 8)  # simulates a method that keeps reading its first 8-row file
    check.start(pool)
    assert pool.submit(int).wait(TIMEOUT_SECONDS)
    assert check.found_mismatch()
    pool.close()
