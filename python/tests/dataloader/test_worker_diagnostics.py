"""Tests that both loaders report by default where a worker crashed, hung or raised an exception."""

import ctypes
import faulthandler
import gc
import multiprocessing
import os
import re
import signal
import sys
import weakref
from multiprocessing.connection import wait
from types import SimpleNamespace

import numpy
import pytest

torch = pytest.importorskip("torch")
from torch.utils import data

from faults import (
    BAD,
    ROWS,
    TIMEOUT,
    BatchedRows,
    ReusingBatchSampler,
    Rows,
    faulty_decoder,
    rows_of,
    without_pytest_faulthandler,  # noqa: F401
)
from shardfeed import DataLoader, Loader, Stream
from shardfeed._workers import stalls
from shardfeed._workers.monitoring.diagnostics import Diagnostics

both_loaders = pytest.mark.parametrize("kind", [DataLoader, Loader])


@both_loaders
def test_slow_row_is_reported_but_not_interrupted(kind, monkeypatch):
    read_end, write_end = os.pipe()
    printed = []

    def print_and_release_worker(text):
        if f"row {BAD}" in text:
            printed.append(text)
            os.write(write_end, b".")

    class Slow(Rows):
        def __getitem__(self, index):  # a signal would make poll return -1
            wanted = (ctypes.c_int * 2)(read_end, 1)  # a struct pollfd with POLLIN
            return torch.tensor([ctypes.CDLL(None).poll(wanted, 1, 30_000) if index == BAD else 1])

    monkeypatch.setattr(stalls, "REPORT_SECONDS", 0.3)
    monkeypatch.setattr(sys, "stderr", SimpleNamespace(write=print_and_release_worker, flush=lambda: None))
    sampler = data.DistributedSampler(Slow(), 2, 1, shuffle=False)
    options = {"sampler": sampler} if kind is DataLoader else {"rank": 1, "world_size": 2, "shuffle": False}
    assert rows_of(kind(Slow(), 4, num_workers=2, **options)) == [1] * (ROWS // 2)
    assert re.match(r"shardfeed, rank 1: Worker 0 .* no progress .* while loading row 37\.", printed[0])
    os.close(read_end)
    os.close(write_end)


def test_stall_reports_start_after_a_minute_and_back_off(capsys):
    class FakeWorker:
        row = 0
        name = describe = lambda *_: ""

        def activity(self):
            return self.row

    watch, worker = stalls.StallWatch(Diagnostics()), FakeWorker()

    def reports_during(row, polls, seconds=0.125):
        worker.row = row
        for _ in range(polls):
            if watch.add_wait(seconds):
                watch.sample([worker])
        return re.findall(r"for (\d+) seconds", capsys.readouterr().err)

    assert reports_during(1, 59 * 8) == reports_during(2, 59 * 8) == []
    assert reports_during(3, 2, seconds=3600) == [], "a suspended job must not be reported as stalled"
    assert reports_during(4, 300 * 8) == ["60", "120", "240"]
    assert reports_during(5, 300 * 8) == []


@pytest.mark.parametrize("fault", ["SIGSEGV", "hang"])
@pytest.mark.parametrize("place", ["DataLoader", "batches", "Loader", "Stream", "worker_init_fn"])
def test_crash_or_timeout_prints_the_stack(place, fault, tmp_path, capsys):
    options = {"num_workers": 2, "timeout": 2 * TIMEOUT if fault == "hang" else 0}
    if place == "Stream":
        (tmp_path / "rows.jsonl").write_text("".join(f'{{"i": {i}}}\n' for i in range(ROWS)))
        stream = Stream(tmp_path / "rows.jsonl", lambda row: faulty_decoder(fault) if row["i"] == BAD else row, ROWS)
        loader = Loader(stream, 4, **options)
    elif place == "worker_init_fn":
        loader = DataLoader(Rows(), worker_init_fn=lambda _: faulty_decoder(fault), **options)
    else:
        loader = (Loader if place == "Loader" else DataLoader)(Rows({BAD: fault}), 4, **options)
    with loader, pytest.raises(RuntimeError) as caught:
        list(loader.batches(0, 16, seed=0) if place == "batches" else loader)
    assert "in faulty_decoder" in capsys.readouterr().err
    assert ("restart_workers=True" in str(caught.value)) == isinstance(loader, DataLoader)


def test_simultaneous_crashes_print_separate_stacks(capsys):
    barrier = multiprocessing.Barrier(2)

    def crash_together(worker):
        barrier.wait(60)
        faulty_decoder("SIGABRT")

    iterator = iter(DataLoader(Rows(), num_workers=2, worker_init_fn=crash_together))
    for process in iterator._workers:
        wait([process.sentinel])
    with pytest.raises(RuntimeError, match="during startup"):
        next(iterator)
    _, *stacks = capsys.readouterr().err.split("had this stack:\n")
    assert len(stacks) == 2
    for stack in stacks:
        assert "test_simultaneous" not in stack, "the training process's frames must be omitted"
        assert len(re.findall(r'  File ".*", line \d+ in faulty_decoder\n  File ".*", line \d+ in crash_', stack)) == 1


def test_user_faulthandler_settings_still_apply(tmp_path):
    def dump_and_crash(worker):
        signal.raise_signal(signal.SIGURG)
        faulty_decoder("SIGSEGV")

    with open(tmp_path / "log", "w") as log:
        faulthandler.enable(log)
        faulthandler.register(signal.SIGURG, log)
        with pytest.raises(RuntimeError):
            list(DataLoader(Rows(), num_workers=1, worker_init_fn=dump_and_crash))
        faulthandler.unregister(signal.SIGURG)
    assert (tmp_path / "log").read_text().count("in dump_and_crash") == 2


@pytest.mark.parametrize("fault", ["exit", "SIGTERM"])
def test_restarts_are_not_suggested_for_a_deliberate_exit(fault):
    with pytest.raises(RuntimeError, match="exited unexpectedly") as caught:
        list(DataLoader(Rows({BAD: fault}), 4, num_workers=2))
    assert "restart_workers" not in str(caught.value)


@both_loaders
@pytest.mark.parametrize("fault, error", [("raise", ValueError), ("SIGKILL", RuntimeError)])
def test_errors_report_row_numbers_in_nested_datasets(kind, fault, error):
    def make_nested_dataset(faults):
        return data.ConcatDataset([Rows(length=2), data.Subset(Rows(faults), range(30, 40))])

    with pytest.raises(error, match=re.escape("row 9 (row 37 of Rows in datasets[1])")):
        list(kind(make_nested_dataset({BAD: fault}), 4, shuffle=False, num_workers=1))
    collator = {"collate_fn" if kind is DataLoader else "collate_rows": lambda _: faulty_decoder(fault)}
    rows = "rows 0, 1, 2, 3 (rows 0, 1 of Rows in datasets[0]; rows 30, 31 of Rows in datasets[1])"
    with pytest.raises(error, match=re.escape(rows)):
        list(kind(make_nested_dataset({}), 4, shuffle=False, num_workers=1, **collator))


@pytest.mark.parametrize("index_type, name", [(numpy.int64, "37"), (torch.tensor, "37"), (str, "'37'")])
def test_crash_reports_index_of_any_type(index_type, name):
    with pytest.raises(RuntimeError, match=f"while loading row {name}"):
        list(DataLoader(Rows({BAD: "SIGKILL"}), 4, sampler=map(index_type, range(ROWS)), num_workers=1))


def test_getitems_crash_reports_indices_if_sampler_reuses_list():
    with pytest.raises(RuntimeError, match="rows 36, 37, 38, 39"):
        list(DataLoader(BatchedRows({BAD: "SIGKILL"}), batch_sampler=ReusingBatchSampler(), num_workers=1))


def test_error_without_workers_keeps_its_text_and_gets_a_note():
    with pytest.raises(ValueError) as caught:
        list(DataLoader(Rows({BAD: "raise"}), 4))
    assert str(caught.value) == "corrupt file"
    assert caught.value.__notes__ == ["The error occurred in batch 9, with the rows 36, 37, 38, 39."]


def test_dataset_loader_reference_cycle_is_garbage_collected():
    dataset = Rows()
    dataset.loader = DataLoader(dataset, 4, num_workers=1, persistent_workers=True, restart_workers=True)
    list(dataset.loader)
    reference = weakref.ref(dataset)
    del dataset
    gc.collect()
    assert reference() is None
