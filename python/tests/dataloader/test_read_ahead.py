"""Tests that @read_ahead prefetches a method's results in threads, without changing any batch.

The expected batches come from the same Dataset without the decorator.
"""

import functools
import gc
import http.server
import io
import multiprocessing
import os
import pickle
import random
import signal
import subprocess
import sys
import threading
import time
import warnings
import weakref
from itertools import islice

import cloudpickle
import numpy
import pytest
import torch
from marked_datasets import InThreads, Plain, with_decorator
from test_pace import BOTH_LOADERS, FORK, TIMEOUT_SECONDS, eventually, simulate_memory_overuse, override_pacer
from torch.utils.data import ConcatDataset, Subset
from warned import does_not_warn, warns_once

import shardfeed
from shardfeed import DataLoader, Loader, read_ahead
from shardfeed._data import holdout
from shardfeed._data.holdout import Holdout
from shardfeed._workers.tasks.context import WorkerContext
from shardfeed._workers.read_ahead.scheduler import Scheduler

WORKERS = pytest.mark.parametrize("workers", [0, 2])


def make_loader(kind, dataset, batch_size=4, workers=0, **options):
    return kind(dataset, batch_size, shuffle=False, num_workers=workers, collate_fn=list, **options)


def rows_of(loader):
    return [row for batch in loader for row in batch]


def reading_threads():
    return [thread for thread in threading.enumerate() if thread.name == "shardfeed read_ahead"]


def make_dataset(read, get=lambda self, index: self.read(index), length=32, threads=16):
    members = {"read": read_ahead(threads=threads)(read), "__getitem__": get, "__len__": lambda self: length}
    return type("Rows", (), members)()


class GetitemsMixin:
    def __getitems__(self, indices):
        return [self[index] for index in reversed(indices)]


def random_dataset(base, draws, catches, depth=0):
    shape = draws.choice(["plain", "batched"] + ["subset", "concat"] * (depth < 2) * 2)
    if shape == "subset":
        inner = random_dataset(base, draws, catches, depth + 1)
        indices = draws.choices(range(len(inner)), k=draws.randrange(12, 30))
        return Subset(inner, draws.choice([list, numpy.array, torch.tensor])(indices))
    if shape == "concat":
        return ConcatDataset([random_dataset(base, draws, catches, depth + 1) for _ in range(2)])
    kind = type("Plain", (GetitemsMixin, base) if shape == "batched" else (base,), {})
    length = draws.randrange(12, 30)
    return kind(1000 * draws.randrange(100), length, draws.sample(range(length), draws.randrange(3)), catches)


def run_random_scenario(base, seed):
    """Run a randomly configured loader for three epochs, each with a break and possibly a resume.

    Return a list of all batches, errors and states, and the read_ahead statistics.
    """
    draws = random.Random(seed)
    kind, workers = draws.choice([DataLoader, Loader]), draws.choice([0, 1, 2, "auto"])
    dataset = random_dataset(base, draws, catches=draws.random() < 0.5)
    options = {"num_workers": workers, "collate_fn": list, "persistent_workers": bool(workers) and draws.random() < 0.5}
    options.update({"skip_bad": 1000} if kind is Loader else {})
    batch_size = draws.randrange(1, 6)
    events = []

    def take(loader, count):
        batches = iter(loader)
        for _ in range(count):
            try:
                events.append(next(batches))
            except StopIteration:
                return
            except ValueError as error:
                events.append(str(error).partition("ValueError: ")[2][:20] or str(error))
            events.append(loader.state_dict())

    torch.manual_seed(seed), random.seed(seed), numpy.random.seed(seed)
    loader = kind(dataset, batch_size, shuffle=True, **options)
    for epoch in range(3):
        if kind is Loader:
            loader.set_epoch(epoch)
        take(loader, draws.randrange(1, 3))
        # A caught exception may keep the iterator alive, and the saved state records whether the iterator was
        # abandoned.
        gc.collect()
        if draws.random() < 0.5:
            state = loader.state_dict()
            loader.close()
            loader = kind(dataset, batch_size, shuffle=True, **options)
            loader.load_state_dict(state)
        take(loader, 100)
    stats = loader.stats()
    loader.close()
    return events, stats["read_ahead"]


@pytest.mark.parametrize("seed", range(60))
def test_batches_and_states_match_undecorated_dataset(seed):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        expected, no_stats = run_random_scenario(Plain, seed)
        events, stats = run_random_scenario(with_decorator(threads=[1, 3, 16][seed % 3]), seed)
    assert events == expected
    assert no_stats is None and stats["reads"] > 0
    assert not [each for each in caught if "read_ahead" in str(each.message)]


@BOTH_LOADERS
@pytest.mark.parametrize("workers, method", [(0, None), (1, "fork"), (1, "spawn")])
def test_all_calls_but_the_first_run_in_threads(kind, workers, method):
    options = {"multiprocessing_context": method, "persistent_workers": True} if workers else {}
    dataset = Subset(ConcatDataset([InThreads(4), InThreads(8)]), [-1, *range(11)])
    with does_not_warn(), make_loader(kind, dataset, workers=workers, **options) as loader:
        rows = rows_of(loader)
        stats = loader.stats()
        if workers:
            assert all(in_thread for _, in_thread in rows_of(loader))
    assert [index for index, _ in rows] == [7, 0, 1, 2, 3, 0, 1, 2, 3, 4, 5, 6]
    # The first call on each of the two Datasets runs in the main thread.
    assert [in_thread for _, in_thread in rows] == [False, False] + [True] * 10
    assert (stats["read_ahead"]["threads"], stats["read_ahead"]["reads"]) == (16, 12)
    assert "read_ahead: 16 threads per worker" in str(stats)


@BOTH_LOADERS
def test_worker_reads_all_queued_batches_concurrently(kind):
    together = threading.Barrier(11, timeout=TIMEOUT_SECONDS)  # three batches of four rows, minus the first call
    dataset = make_dataset(lambda self, index: index and together.wait() * 0 + index, length=12)
    assert rows_of(make_loader(kind, dataset, workers=1, prefetch_factor=3)) == list(range(12))


def test_single_thread_runs_calls_in_order():
    calls = []
    dataset = make_dataset(lambda self, index: calls.append((index, threading.get_ident())), threads=1)
    rows_of(make_loader(DataLoader, dataset, 8))
    assert [index for index, _ in calls] == list(range(32))
    assert len({thread for _, thread in calls[1:]}) == 1


def test_stats_report_fraction_of_reads_ready_in_time():
    asked, done = threading.Event(), threading.Event()

    def read(self, index):
        if index == 3:  # with one thread, rows 1 and 2 are complete by now
            done.set()
            assert asked.wait(TIMEOUT_SECONDS)

    def get(self, index):
        if index == 1:
            assert done.wait(TIMEOUT_SECONDS)
        return self.read(index)

    loader = make_loader(DataLoader, make_dataset(read, get, length=4, threads=1))
    with pytest.MonkeyPatch.context() as patch:
        wait = Scheduler._wait_for_calls
        patch.setattr(Scheduler, "_wait_for_calls", lambda *args: (asked.set(), wait(*args)))
        rows_of(loader)
    assert loader.stats()["read_ahead"] == {"threads": 1, "reads": 4, "ready_share": 0.5}


@BOTH_LOADERS
def test_auto_workers_prefetch_only_their_assigned_batch(kind, monkeypatch):
    calls = FORK.Array("i", 96)

    def read(self, index):
        with calls.get_lock():
            calls[index] += 1
        return index, os.getpid()

    simulate_memory_overuse(monkeypatch, lambda batches: batches == 3)
    loader = make_loader(kind, make_dataset(read, length=96), workers="auto")
    rows = rows_of(loader)
    assert [index for index, _ in rows] == list(range(96))
    assert min(calls) == 1 and max(calls) <= 3  # the thread-safety check rereads a few rows twice
    assert len({pid for _, pid in rows}) >= 8 and loader.stats()["replacements"]


def test_lazy_client_is_created_once_even_if_first_rows_fail():
    clients = []

    def read(self, index):
        if index < 2:
            raise FileNotFoundError(index)
        if not clients:
            assert not reading_threads()
            clients.append(index)
        return index

    def get(self, index):
        try:
            return self.read(index)
        except FileNotFoundError:
            return -1

    eventually(lambda: not reading_threads())
    assert rows_of(make_loader(DataLoader, make_dataset(read, get, length=8), 8)) == [-1, -1, *range(2, 8)]
    assert clients == [2]


@BOTH_LOADERS
@pytest.mark.parametrize(
    "draw, name",
    [
        (random.random, "Python's random"),
        (numpy.random.random, "numpy"),
        (lambda: torch.rand(()).item(), "torch"),
        (shardfeed.sample_seed, "sample_seed"),
    ],
    ids=["random", "numpy", "torch", "sample_seed"],
)
def test_method_using_rng_warns_and_batches_are_unchanged(kind, draw, name):
    marked = make_dataset(lambda self, index: draw())
    plain = type("Rows", (), {"__len__": lambda self: 32, "__getitem__": lambda self, index: draw()})()
    torch.manual_seed(0)
    expected = rows_of(make_loader(kind, plain, workers=1))
    torch.manual_seed(0)
    with warns_once("would make the batches nondeterministic", name):
        assert rows_of(make_loader(kind, marked, workers=1)) == expected


@pytest.mark.parametrize(
    "indices, convert",
    [
        (torch.arange(8), int),
        (numpy.arange(8), int),
        (torch.arange(8), lambda index: index),
        (list(range(8)), lambda index: index),
    ],
)
def test_method_receives_index_type_passed_by_getitem(indices, convert):
    def read(self, index):
        return type(index), threading.current_thread() is not threading.main_thread()

    dataset = make_dataset(read, lambda self, index: self.read(index=convert(index)))
    kind = type(convert(indices[0]))
    assert rows_of(make_loader(DataLoader, Subset(dataset, indices))) == [(kind, False)] + [(kind, True)] * 7


def test_equal_index_of_different_type_bypasses_prefetch():
    dataset = make_dataset(
        lambda self, index: repr(index), lambda self, index: self.read(float(index) if index % 2 else index), 4
    )
    assert rows_of(make_loader(DataLoader, dataset)) == ["0", "1.0", "2", "3.0"]


@pytest.mark.parametrize("batch_size", [None, 2])
def test_non_integer_indices_are_supported(batch_size):
    keys = ["a", "b", ("c", 1), [4]]
    loader = DataLoader(
        make_dataset(lambda self, key: repr(key)), batch_size, sampler=keys, collate_fn=lambda batch: batch
    )
    assert numpy.hstack(list(loader)).tolist() == list(map(repr, keys))


def test_call_with_extra_arguments_bypasses_prefetch():
    dataset = make_dataset(
        lambda self, index, scale=1: index * scale, lambda self, index: (self.read(index, 2), self.read(index)), 4
    )
    assert rows_of(make_loader(DataLoader, dataset)) == [(0, 0), (2, 1), (4, 2), (6, 3)]


def test_multiple_methods_and_inner_decorators_are_supported():
    def passthrough_decorator(method):
        return functools.wraps(method)(lambda self, index: method(self, index))

    class Pairs(InThreads):
        @read_ahead(threads=2)
        @passthrough_decorator
        def label(self, index):
            return InThreads.read(self, -index)  # a nested call to a decorated method is not prefetched

        def __getitem__(self, index):
            return *self.read(index), *self.label(index)

    with does_not_warn():
        rows = rows_of(make_loader(DataLoader, Pairs()))
    assert rows == [(index, index > 0, -index, index > 0) for index in range(32)]


@WORKERS
def test_prefetched_result_is_used_once_and_freed_with_batch(workers):
    class Value:
        pass

    alive = weakref.WeakSet()

    def read(self, index):
        alive.add(value := Value())
        return value

    def get(self, index):
        if index % 4 == 3:  # this row's prefetched result is never used
            return len(alive)
        assert self.read(index) is not self.read(index)
        return len(alive)

    gc.disable()
    try:
        counts = rows_of(make_loader(DataLoader, make_dataset(read, get, length=400, threads=1), workers=workers))
    finally:
        gc.enable()
    assert max(counts) <= 16


def test_unused_pending_call_is_cancelled():
    calls, release = [], threading.Event()

    def read(self, index):
        calls.append(index)
        assert index != 1 or release.wait(TIMEOUT_SECONDS)

    def get(self, index):
        if index == 4:  # the first batch is done, and the only thread has not got past row 1
            release.set()
        return self.read(index) if index in (0, 4) else None

    rows_of(make_loader(DataLoader, make_dataset(read, get, length=5, threads=1)))
    assert [index for index in calls if index != 1] == [0, 4]


def test_pending_reads_of_cancelled_batch_are_dropped():
    calls, release, queued = [], threading.Event(), [[2, 3]]

    def read(self, index):
        calls.append(index)
        assert index != 1 or release.wait(TIMEOUT_SECONDS)

    dataset = make_dataset(read, threads=1)
    context = WorkerContext.without_pool()._replace(next_tasks=lambda: queued)
    scheduler = Scheduler(dataset, context, lambda task: task, Holdout(dataset))
    scheduler.begin_batch([0, 1])
    dataset.read(0)
    queued[:] = [following := [4]]  # replace the queued batch, as happens after a break
    dataset.read(100)
    release.set()
    dataset.read(1)
    scheduler.end_batch()
    queued.clear()
    scheduler.begin_batch(following)
    dataset.read(4)
    scheduler.end_batch()
    scheduler.close()
    assert sorted(calls) == [0, 1, 4, 100]


def test_read_ahead_distance_is_limited_by_prefetch_factor(monkeypatch):
    override_pacer(monkeypatch, lambda: 1, lambda: 16)
    furthest = FORK.Value("i")

    def read(self, index):
        furthest.value = index

    def get(self, index):
        self.read(index)
        return furthest.value - index

    loader = make_loader(Loader, make_dataset(read, get, length=400, threads=1), workers=1)
    assert max(rows_of(loader)) < 2 * 4 and loader.stats()["prefetch"] == 16


@BOTH_LOADERS
def test_bad_row_is_not_replaced_by_held_out_row(kind, tmp_path):
    from PIL import Image

    for row in range(16):
        (file := tmp_path / f"{row:02}" / "a.png").parent.mkdir()
        Image.new("RGB", (16, 16)).save(file)
        if row % 4 == 2:
            file.write_bytes(file.read_bytes()[:40])

    class Labels(shardfeed.Dataset):
        @read_ahead
        def read(self, index):
            # This must hold regardless of what the thread that builds the batch is doing.
            assert holdout._current._of_thread.value is not None
            return int(super().__getitem__(index)["label"])

        def __getitems__(self, indices):
            return [self.read(index) for index in indices]

        def __getitem__(self, index):
            return self.read(index)

    dataset = Subset(Labels(tmp_path, skip_bad=100, image_size=8), range(0, 16, 2))
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        labels = rows_of(make_loader(kind, dataset, 2, workers=1))
    assert len(labels) == 8 and set(labels) <= {0, 4, 8, 12}


def test_prefetched_results_are_not_reused_in_next_epoch():
    dataset = make_dataset(
        lambda self, index: self.version, lambda self, index: self.read(index) if index < 2 or self.version else 0, 4
    )
    dataset.version = 0
    loader = make_loader(DataLoader, dataset)
    rows_of(loader)
    dataset.version = 1
    assert rows_of(loader) == [1] * 4


@BOTH_LOADERS
@WORKERS
def test_exception_preserves_type_row_and_traceback(kind, workers):
    def read_file(self, index):
        if index == 6:
            raise FileNotFoundError("no file 6")

    with pytest.raises(FileNotFoundError, match="no file 6") as raised:
        rows_of(make_loader(kind, make_dataset(read_file), workers=workers))
    assert ", in read_file\n" in str(raised.getrepr(style="native"))
    assert "row 6" in str(raised.value) or (kind, workers) == (DataLoader, 0)


@BOTH_LOADERS
@pytest.mark.parametrize("bases", [(), (GetitemsMixin,)])
def test_timeout_reports_hung_row_and_worker_exits_cleanly(kind, bases):
    hanging = type(make_dataset(lambda self, index: index == 6 and threading.Event().wait()))
    loader = make_loader(kind, type("Hanging", (*bases, hanging), {})(), workers=1, timeout=1.5)
    before = set(multiprocessing.active_children())
    batches = iter(loader)
    next(batches)
    (worker,) = set(multiprocessing.active_children()) - before
    with pytest.raises(RuntimeError, match="stuck while loading row 6"):
        next(batches)
    del batches
    gc.collect()
    worker.join(TIMEOUT_SECONDS)
    assert worker.exitcode == 0  # the worker exited without being killed


def test_ctrl_c_exits_without_waiting_for_hung_read():
    program = """
import sys, threading, shardfeed
class Rows:
    def __len__(self): return 4
    def __getitem__(self, index): return self.read(index)
    @shardfeed.read_ahead
    def read(self, index):
        if index == 2:
            print("torch" in sys.modules, flush=True)
            threading.Event().wait()
        return index
list(shardfeed.Loader(Rows(), 4, shuffle=False, num_workers=0, as_="numpy"))
"""
    with subprocess.Popen(
        [sys.executable, "-c", program], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout.readline() == "False\n"
        process.send_signal(signal.SIGINT)
        assert "KeyboardInterrupt" in process.communicate(timeout=TIMEOUT_SECONDS)[1]


@BOTH_LOADERS
@pytest.mark.parametrize("batches", [1, 100])
def test_threads_exit_when_iteration_ends(kind, batches):
    loader = make_loader(kind, InThreads())
    iterator = iter(loader)
    next(iterator)
    assert reading_threads()
    list(islice(iterator, batches))
    if batches == 1:
        loader.close()
    eventually(lambda: not reading_threads())


def test_calls_run_synchronously_if_threads_cannot_start(monkeypatch):
    def fail_to_start(thread):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", fail_to_start)
    assert rows_of(make_loader(DataLoader, InThreads(8))) == [(index, False) for index in range(8)]


def test_process_forked_by_dataset_bypasses_prefetch():
    def get(self, index):
        if index != 1:
            return self.read(index)
        if not (pid := os.fork()):
            os._exit(self.read(2))
        release.set()
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    release, parent = threading.Event(), os.getpid()
    dataset = make_dataset(
        lambda self, index: index if index == 0 or os.getpid() != parent or release.wait(TIMEOUT_SECONDS) else -1,
        get,
        3,
    )
    assert rows_of(make_loader(DataLoader, dataset)) == [0, 2, 2]


@BOTH_LOADERS
@WORKERS
@pytest.mark.parametrize(
    "get", [lambda self, index: self.read(index + 100), lambda self, index: index + 100], ids=["other", "never"]
)
def test_warns_once_if_prefetched_results_are_unused(kind, workers, get):
    loader = make_loader(kind, make_dataset(lambda self, index: index, get), workers=workers)
    with warns_once("Most results that @read_ahead prefetched", "Pass that index unchanged"):
        assert rows_of(loader) + rows_of(loader) == 2 * list(range(100, 132))


class Wrapper:
    def __init__(self):
        self.inner = InThreads()

    def __len__(self):
        return len(self.inner)

    def __getitem__(self, index):
        return self.inner[index]


class OverridingDataset(InThreads):
    def read(self, index):
        return super().read(index)


class StreamingDataset(torch.utils.data.IterableDataset):
    def __iter__(self):
        return map(InThreads().read, range(32))


@pytest.mark.parametrize(
    "kind, dataset",
    [(DataLoader, Wrapper), (Loader, Wrapper), (DataLoader, OverridingDataset), (DataLoader, StreamingDataset)],
)
def test_warns_once_if_loader_cannot_find_decorated_method(kind, dataset):
    with warns_once("@read_ahead has no effect on InThreads.read"):
        assert rows_of(make_loader(kind, dataset(), workers=1)) == [(index, False) for index in range(32)]


def test_decorator_has_no_effect_outside_shardfeed_loaders():
    dataset = InThreads(4)
    assert (
        dataset[1]
        == pickle.loads(pickle.dumps(dataset))[1]
        == pickle.loads(pickle.dumps(dataset.read))(1)
        == (1, False)
    )
    assert rows_of(make_loader(torch.utils.data.DataLoader, dataset, workers=1)) == [
        (index, False) for index in range(4)
    ]
    assert InThreads.read.__name__ == "read"


def test_decorator_survives_cloudpickle():
    dataset = make_dataset(lambda self, index: threading.current_thread().name, length=2)
    program = (
        "import pickle, sys, shardfeed; "
        "print(*shardfeed.Loader(pickle.load(sys.stdin.buffer), 2, collate_fn=list, num_workers=0, as_='numpy'))"
    )
    printed = subprocess.check_output([sys.executable, "-c", program], input=cloudpickle.dumps(dataset))
    assert printed.strip() == b"['MainThread', 'shardfeed read_ahead']"


def test_invalid_decorator_usage_raises():
    async def fetch(self, index):
        pass

    for wrong, message in [
        (32, "threads=32"),
        (fetch, "async"),
        (lambda self, path, size: 0, "only an index"),
        (lambda index: 0, "only an index"),
    ]:
        with pytest.raises(TypeError, match=message):
            read_ahead(wrong)
    with pytest.raises(ValueError, match="threads must be at least 1, but got 0"):
        read_ahead(threads=0)


def test_write_supports_read_ahead(tmp_path):
    with does_not_warn():
        shardfeed.write(
            tmp_path / "out",
            make_dataset(lambda self, index: {"name": threading.current_thread().name}, length=8),
            num_workers=0,
        )
    assert shardfeed.Dataset(tmp_path / "out")[7]["name"] == "shardfeed read_ahead"


def test_native_image_transforms_work_with_read_ahead():
    from PIL import Image
    from torchvision import transforms

    file = io.BytesIO()
    Image.fromarray(numpy.random.default_rng(0).integers(0, 255, (60, 80, 3), "uint8")).resize((800, 600)).save(
        file, "JPEG"
    )
    transform = transforms.Compose([transforms.RandomResizedCrop(224), transforms.ToTensor()])
    dataset = make_dataset(
        lambda self, index: file.getvalue(),
        lambda self, index: transform(Image.open(io.BytesIO(self.read(index))).convert("RGB")),
        16,
    )
    torch.manual_seed(0)
    loader = DataLoader(dataset, 8, num_workers=1)
    batches = list(loader)
    assert loader.stats()["native"]["samples"] > 0 and loader.stats()["read_ahead"]["reads"] == 16
    type(dataset).read = type(dataset).read.__wrapped__
    torch.manual_seed(0)
    assert all(map(torch.equal, batches, DataLoader(dataset, 8, num_workers=1)))


@pytest.mark.parametrize(
    "kind, marked, batch_size, options, advice",
    [
        (
            DataLoader,
            False,
            2,
            {"workers": 1},
            "; decorate the Dataset method that reads from storage with @shardfeed.read_ahead. "
            'Otherwise, set num_workers="auto"',
        ),
        (Loader, False, 2, {}, "; decorate the Dataset method"),
        (
            DataLoader,
            True,
            2,
            {"workers": 1},
            "only 4 rows queued, too few to keep 8 read_ahead threads busy. Set prefetch_factor=8",
        ),
        (Loader, True, 2, {}, "threads busy. Without workers"),
        (DataLoader, True, 2, {"workers": "auto"}, 'threads busy. With num_workers="auto"'),
        (Loader, True, 16, {}, "try read_ahead(threads=16)"),
    ],
)
def test_advice_for_io_bound_dataset(kind, marked, batch_size, options, advice):
    # Sleeping simulates slow storage.
    dataset = make_dataset(lambda self, index: time.sleep(0.05), length=8 * batch_size, threads=8)
    if not marked:
        type(dataset).read = type(dataset).read.__wrapped__
    loader = make_loader(kind, dataset, batch_size, **options)
    rows_of(loader)
    assert advice in loader.stats()["advice"]


def test_advice_refers_to_warning_if_prefetching_is_ineffective():
    loader = make_loader(
        DataLoader, make_dataset(lambda self, index: time.sleep(0.01), lambda self, index: self.read(-1 - index))
    )
    with warns_once("Pass that index unchanged"):
        rows_of(loader)
    assert "the earlier warning explains why" in loader.stats()["advice"]


def test_advice_ignores_warning_caused_only_by_first_call():
    dataset = make_dataset(lambda self, index: time.sleep(0.05) if index else random.random())
    loader = make_loader(DataLoader, dataset)
    with warns_once("would make the batches nondeterministic"):
        rows_of(loader)
    assert "Without workers" in loader.stats()["advice"]


def test_decorator_is_not_suggested_for_library_dataset(tmp_path):
    from torchvision.datasets import DatasetFolder

    (tmp_path / "cat").mkdir()
    for row in range(8):
        (tmp_path / "cat" / f"{row}.bin").touch()
    loader = make_loader(DataLoader, DatasetFolder(tmp_path, lambda path: time.sleep(0.05), ".bin"), 1)
    rows_of(loader)
    assert 'I/O-bound; set num_workers="auto"' in loader.stats()["advice"]


class BusyOnceHandler(http.server.BaseHTTPRequestHandler):
    """A fake S3 handler that can answer the first request for the key "2" with status 503."""

    def do_GET(self):
        is_busy = self.path.endswith("/2") and self.server.busy.pop(self.path, False)
        self.send_response(503 if is_busy else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *args):
        pass


def test_boto3_retries_affect_only_python_random_module(monkeypatch):
    """A boto3 retry changes the output of Python's random module, but not of the torch or NumPy RNGs.

    The manual warns about this, and recommends using those two RNGs, or one that is seeded from them.
    """
    boto3 = pytest.importorskip("boto3")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), BusyOnceHandler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        address = f"http://127.0.0.1:{server.server_port}"
        client = boto3.client(
            "s3", "us-east-1", endpoint_url=address, aws_access_key_id="test", aws_secret_access_key="test"
        )
        dataset = make_dataset(
            lambda self, index: client.get_object(Bucket="bucket", Key=str(index))["Body"].read(),
            lambda self, index: (self.read(index), random.random(), numpy.random.random(), torch.rand(()).item()),
            length=4,
        )

        def columns(is_busy):
            server.busy = {"/bucket/2": is_busy}
            torch.manual_seed(0)
            return list(zip(*rows_of(make_loader(DataLoader, dataset))))

        try:
            calm, again, retried = columns(False), columns(False), columns(True)
        finally:
            server.shutdown()
    assert calm == again
    names = "body", "random", "numpy", "torch"
    is_unchanged = {name: left == right for name, left, right in zip(names, calm, retried)}
    assert is_unchanged == {"body": True, "random": False, "numpy": True, "torch": True}
