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
from test_pace import PATIENCE
from test_read_ahead import WORKERS, dataset_with, load, rows_of
from warned import warns_once

from shardfeed import DataLoader, Loader
from shardfeed._workers.read_ahead.check import RepeatCheck, checksum
from shardfeed._workers.read_ahead.threads import Gate, ThreadPool


def plain_wrapper(method):
    return lambda *args: method(*args)


@pytest.mark.parametrize("on_instance", [False, True])
@pytest.mark.parametrize("wrap", [functools.cache, plain_wrapper, lambda f: functools.wraps(f)(plain_wrapper(f))])
def test_a_wrapped_method_runs_directly(wrap, on_instance):
    dataset = type("Wrapped", (InThreads,), {})()
    owner = dataset if on_instance else type(dataset)
    owner.read = wrap(owner.read)
    with warns_once("must be the outermost"):
        assert rows_of(load(DataLoader, dataset)) == [(index, False) for index in range(32)]


def databases(rows_each):
    connect = functools.cache(lambda number: sqlite3.connect(":memory:"))
    return dataset_with(lambda self, i: connect(i // rows_each).execute("select ?", (i,)).fetchone()[0], threads=1)


@WORKERS
def test_an_error_of_the_threads_is_no_bad_row(workers):
    with warns_once("ProgrammingError", "@read_ahead must be thread-safe"):
        assert rows_of(load(Loader, databases(32), workers=workers, skip_bad=99, drop_bad=True)) == list(range(32))


def test_a_connection_that_a_thread_has_opened_stops_the_job():
    dataset = databases(1)
    type(dataset).__getitem__ = lambda self, index: self.read(index) + self.read(index)
    with pytest.raises(RuntimeError, match="@read_ahead must be thread-safe"):
        rows_of(load(Loader, dataset, skip_bad=99, drop_bad=True))


def test_a_closed_gate_waits_for_running_calls_and_starts_no_others():
    gate, began, release = Gate(), threading.Event(), threading.Event()
    pool = ThreadPool(1, gate)
    pool.submit(lambda: (began.set(), release.wait(PATIENCE)))
    second = pool.submit(int)
    assert began.wait(PATIENCE)
    with gate.closed():
        assert not gate.wait(0)
        release.set()
        assert gate.wait(PATIENCE) and not second.wait(0)
    assert second.wait(PATIENCE)
    pool.close()


def test_a_crash_names_the_decorator():
    with pytest.raises(RuntimeError, match="exit code 3.*@read_ahead must be thread-safe"):
        rows_of(load(DataLoader, dataset_with(lambda self, index: index and os._exit(3)), workers=1))


def test_a_shared_position_gets_a_warning_and_the_first_batch_has_no_extra_reads():
    position = itertools.count()
    dataset = dataset_with(lambda self, index: (next(position), threading.current_thread()), threads=2)
    with warns_once("different results", "@read_ahead must be thread-safe"):
        batches = iter(load(DataLoader, dataset, 8))
        next(batches)
        assert next(position) == 8
        assert rows_of(batches)[-1][1] is threading.current_thread()


@pytest.mark.parametrize(
    "make",
    [bytes, lambda n: io.BytesIO(bytes(n)), str, float, numpy.array, torch.tensor, lambda n: numpy.array([{n: n}])],
)
def test_checksums_compare_only_data(make):
    first, same, other = (checksum({"a": [make(n), float("nan"), object()]}) for n in (1, 1, 2))
    assert first == same != other


@pytest.mark.parametrize("arguments", [lambda index, frame: (index + 100 * frame,), lambda *both: both])
def test_mostly_unpredicted_calls_get_a_warning(arguments):
    def get(self, index):
        return [self.read(index), *(self.read(*arguments(index, frame)) for frame in range(1, 8))]

    loader = load(DataLoader, dataset_with(lambda self, index, frame=0: index, get))
    with warns_once("Most calls", "read them all in that call"):
        rows_of(loader)
    assert loader.stats()["read_ahead"]["ready_share"] <= 1 / 8


def in_background():
    return threading.current_thread() is not threading.main_thread()


def test_wrong_bytes_that_fail_to_decode_are_no_bad_row():
    def read(self, index):
        return "corrupt" if in_background() or index == 1 else str(index)

    dataset = dataset_with(read, lambda self, index: int(self.read(index)), threads=1)
    with pytest.warns(UserWarning) as caught:
        assert rows_of(load(Loader, dataset, skip_bad=99, drop_bad=True)) == [0, *range(2, 32)]
    assert any("@read_ahead must be thread-safe" in str(each.message) for each in caught)


@pytest.mark.parametrize("failing, stays_enabled", [({5}, True), ({5, 9}, False)])
def test_only_repeated_failures_disable_the_threads(failing, stays_enabled):
    def read(self, index):
        if index in failing and in_background():
            raise OSError("short read")
        return in_background()

    with warns_once("OSError", "@read_ahead must be thread-safe"):
        assert rows_of(load(DataLoader, dataset_with(read, threads=1)))[-1] == stays_enabled


def test_an_outage_in_a_thread_is_raised_without_a_second_call():
    def read(self, index):
        if in_background():
            raise ConnectionResetError

    with pytest.raises(ConnectionResetError):
        rows_of(load(DataLoader, dataset_with(read)))


def test_the_check_compares_later_rows_with_what_was_delivered():
    check, pool = RepeatCheck(), ThreadPool(1, Gate())
    for row in range(32):
        check.add(functools.partial(int, row), row % 8)  # simulates a method that keeps reading its first 8-row file
    check.start(pool)
    assert pool.submit(int).wait(PATIENCE)
    assert check.has_failed()
    pool.close()
