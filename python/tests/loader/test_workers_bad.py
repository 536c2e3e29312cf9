"""Tests of user code that raises, crashes or hangs, and of invalid arguments."""

import faulthandler
import json
import multiprocessing
import os
import select
import signal
import subprocess
import sys
import threading
import traceback

import numpy
import pytest

from shardfeed import Loader
from test_loader_bad import children, left
from test_workers import Samples, data_utils, random_sample, torch


class UnpicklableError(Exception):
    def __init__(self, code, *, lock):
        super().__init__(f"code {code}")
        self.code, self.lock = code, lock


def make_failing_dataset(fail, rows=(13,)):
    """Return a dataset of 20 samples that calls fail() for the indices in `rows`."""
    return Samples(20, lambda i: fail() if i in rows else random_sample(i))


@pytest.mark.parametrize("workers", [0, 2])
def test_exception_has_type_traceback_and_row(workers):
    class LocalError(ValueError):
        pass

    def throw(error):
        raise error

    for kind, fail in [
        (KeyError, lambda: {}["key"]),
        (FileNotFoundError, lambda: open("/no/such/file")),
        (json.JSONDecodeError, lambda: json.loads("{")),
        (UnicodeDecodeError, lambda: b"\xff".decode()),
        (LocalError, lambda: throw(LocalError("here"))),
        (UnpicklableError, lambda: throw(UnpicklableError(3, lock=threading.Lock()))),
    ]:
        loader = Loader(make_failing_dataset(fail), 4, shuffle=False, num_workers=workers)
        with pytest.raises(kind) as caught:
            list(loader)
        text = "".join(traceback.format_exception(kind, caught.value, caught.tb))
        assert "row 13" in text and "in __getitem__" in text and loader.state_dict()["batch"] == 3
    assert caught.value.code == 3 and "row 13" in str(caught.value)


@pytest.mark.parametrize("workers", [0, 2])
def test_skip_bad_replaces_rows_up_to_the_limit(workers):
    data = make_failing_dataset(lambda: 1 / 0, (2, 3, 19))
    loader = Loader(data, 4, shuffle=False, num_workers=workers, skip_bad=3)
    with pytest.warns(UserWarning, match="Skipping row .*ZeroDivisionError") as warned:
        for _ in range(2):
            rows = [(batch[0].tolist(), loader.samples) for batch in loader]
    assert sum("Skipping" in str(w.message) for w in warned) == 3
    assert rows[0] == ([0, 1, 4, 4],) * 2 and rows[-1] == ([16, 17, 18, 0],) * 2
    with (
        pytest.warns(UserWarning),
        pytest.raises(ZeroDivisionError, match=r"row 19 \(the number of bad rows exceeds skip_bad=2"),
    ):
        list(Loader(data, 4, shuffle=False, num_workers=workers, skip_bad=2))


def test_bad_row_is_identified_in_getitems_and_transform(table):
    class BatchedSamples(Samples):
        def __getitems__(self, rows):
            return [1 // (row - 5) for row in rows]

    for data, options in (
        (BatchedSamples(10, None), {}),
        (table(10), {"transform": {"label": lambda label: 1 // (label - 5)}}),
    ):
        with pytest.raises(ZeroDivisionError, match="row 5"):
            list(Loader(data, 10, **options))
        loader = Loader(data, 10, shuffle=False, skip_bad=1, **options)
        with pytest.warns(UserWarning, match="row 5"):
            assert [loader.samples[4:7] for _ in loader] == [[4, 6, 6]]


def crash():
    faulthandler.disable()
    signal.raise_signal(signal.SIGSEGV)


@pytest.mark.parametrize(
    "fail, message",
    [
        (crash, "SIGSEGV. while loading row 13"),
        (lambda: signal.raise_signal(9), "SIGKILL. while loading row 13"),
        (lambda: os._exit(3), "exit code 3 while loading row 13"),
    ],
)
def test_worker_crash_reports_cause_and_row(fail, message):
    before = left()
    with pytest.raises(RuntimeError, match=message):
        list(Loader(make_failing_dataset(fail), 4, num_workers=2))
    assert left() == before


def test_hung_worker_times_out_and_reports_row():
    for timeout in 0.5, 4, 24:  # on a busy machine, the worker takes longer to reach the row
        with pytest.raises(RuntimeError, match=f"after {timeout} s") as caught:
            list(Loader(make_failing_dataset(signal.pause, [0]), shuffle=False, timeout=timeout, num_workers=1))
        if "while loading row 0" in str(caught.value):
            break
    caught.match(rf"after {timeout} s\. Worker 0 .* stuck while loading row 0")


def test_killed_worker_is_noticed_though_batches_are_ready():
    loader = Loader(Samples(100, lambda i: os.getpid()), num_workers=2, prefetch_factor=50)
    batches = iter(loader)
    pid = next(batches).item()
    os.kill(pid, signal.SIGKILL)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    with pytest.raises(RuntimeError, match="SIGKILL"):
        next(batches), next(batches), next(batches)
    assert len(list(loader)) == 100


def test_breaking_out_of_the_loop_leaks_no_resources(table):
    path, before = table(100), left()
    for data in path, Samples(100, lambda i: {"x": numpy.ones(9000)}):
        for _ in Loader(data, 4, transform=dict, num_workers=2):
            break
        del _
        assert len(children()) == before[0]  # the processes exit without a garbage collection
        assert left() == before
    for _ in Loader(path, 50, collate_fn=dict):
        assert len(children()) == before[0] + 1  # only the reader process, and no workers


def test_workers_release_locks_at_shutdown():
    lock, inside = multiprocessing.Lock(), multiprocessing.Semaphore(0)

    def compute_under_lock(row):
        with lock:  # tqdm takes a lock like this inside Hugging Face datasets
            inside.release()
            return sum(range(2_000_000))

    for _ in Loader(range(100), transform=compute_under_lock, num_workers=1):
        inside.acquire(), inside.acquire()
        break
    assert lock.acquire(block=False)


STUCK = """
import ctypes, os, shardfeed

def stuck(row):
    print(os.getpid(), flush=True)
    ctypes.PyDLL(None).pause()  # with the interpreter's lock

list(shardfeed.Loader(range(9), transform=stuck, as_="numpy", num_workers=2))
"""


def test_stuck_workers_exit_when_parent_is_killed():
    with subprocess.Popen([sys.executable, "-c", STUCK], stdout=subprocess.PIPE, bufsize=0) as python:
        python.stdout.readline(), python.stdout.readline()
        python.kill()
        # End of file means that every process holding the pipe has exited.
        assert select.select([python.stdout], [], [], 30)[0] and python.stdout.read() == b""


@pytest.mark.parametrize("then", [crash, lambda: 1 / 0])
def test_subprocesses_of_a_failed_worker_are_killed(then):
    read, write = os.pipe()
    with pytest.raises((RuntimeError, ZeroDivisionError), match="row 13"):
        list(
            Loader(
                make_failing_dataset(lambda: (subprocess.Popen(["sleep", "60"], stdout=write), then())),
                4,
                num_workers=2,
            )
        )
    os.close(write)
    assert select.select([read], [], [], 20)[0]  # every process holding the pipe has exited
    os.close(read)


INTERRUPTED = """
import os, signal, shardfeed

signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGTERM, lambda *_: print("preempted"))
loader = shardfeed.Loader(range(20), shuffle=False, as_="numpy", num_workers=1)
try:
    for [row] in loader:
        if row in (2, 16):
            os.killpg(0, signal.SIGTERM if row == 2 else signal.SIGINT)
except KeyboardInterrupt:
    loader.load_state_dict(loader.state_dict())
    print(*loader)
"""


def test_process_group_signals_affect_only_main_process():
    done = subprocess.run(
        [sys.executable, "-c", INTERRUPTED], capture_output=True, text=True, start_new_session=True, timeout=60
    )
    assert (done.stdout, done.stderr) == ("preempted\n[17] [18] [19]\n", "")


class Stream(data_utils.IterableDataset):
    def __iter__(self):
        yield 1


@pytest.mark.parametrize(
    "data, options, error, message",
    [
        (Stream(), {}, TypeError, "IterableDataset.*shardfeed.write"),
        ({"x": [1]}, {}, TypeError, "indexed by column"),
        ([1], dict(generator=torch.Generator()), TypeError, "Pass seed="),
        ([1], dict(colour=1), TypeError, "unexpected keyword argument 'colour'"),
        ([1], dict(image_size=8), ValueError, "image_size option only applies to files"),
        ([1], dict(collate_fn=list, collate_rows=list), ValueError, "Pass only one"),
        ([1], dict(batch_sampler=[[0]], batch_size=2), ValueError, "batch_sampler"),
        ([1], dict(timeout=-1), ValueError, "timeout"),
        ([1], dict(multiprocessing_context="thread"), ValueError, "forkserver"),
        ([1], dict(collate_fn=lambda rows: threading.Lock()), TypeError, "pickling the result of batch 0"),
        ([1], dict(worker_init_fn=lambda number: 1 / 0), ZeroDivisionError, "worker_init_fn"),
        ([1], dict(collate_fn=lambda rows: 1 / 0), ZeroDivisionError, "with the rows 0"),
        ([1], dict(batch_sampler=[0]), TypeError, "use the sampler argument"),
        (None, dict(collate_fn=data_utils.default_collate), KeyError, "pass it as collate_rows"),
        (None, dict(collate_fn=lambda rows: [row["label"] for row in rows]), TypeError, "pass it as collate_rows"),
        (None, dict(transform=[len]), TypeError, "is not callable"),
        (None, dict(transform={"imag": len}), ValueError, "'imag'.*'image'"),
        (None, dict(transform=lambda row: None), TypeError, "return the transformed row"),
        (None, dict(transform=dict, pad={"label": 0}), TypeError, "not lists"),
        (None, dict(collate_rows=list, pad={"image": 0}), ValueError, "pad option cannot be combined"),
        (None, dict(batch_size=None), ValueError, "shardfeed.Dataset"),
        (None, dict(sampler=[10]), IndexError, "Index 10"),
    ],
)
def test_misuse_raises_helpful_errors(table, data, options, error, message):
    with pytest.raises(error, match=message):
        list(Loader(data or table(10), num_workers=1, **options))
