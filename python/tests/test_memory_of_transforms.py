"""Transforms that remember rows are noticed in a Stream and in write. Those that only cache, count or draw are not."""

import functools
import itertools
import json
import multiprocessing
import os
import queue
import random
import socket
import threading
import time
import uuid
import warnings
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from multiprocessing.shared_memory import SharedMemory

import numpy
import pytest

from shardfeed import Dataset, Loader, Stream, mix, write
from shardfeed._workers import trial
from shardfeed._workers.trial import Trial, try_once

ROWS = [{"n": n} for n in range(300)]
SEEN = set()
CALLS = 0


@pytest.fixture(autouse=True)
def forget():
    SEEN.clear()


@pytest.fixture
def path(tmp_path):
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in ROWS))
    return tmp_path / "rows.jsonl"


@contextmanager
def messages():
    """Yield a list, which afterwards has the warnings."""
    texts = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", UserWarning)
        yield texts
    texts += [str(each.message) for each in caught if each.category is UserWarning]


def unseen(row):
    key = row["n"] % 200
    return None if key in SEEN else SEEN.add(key) or {"n": key}


def unseen_with_uuid():
    seen = set()
    return lambda row: None if row["n"] in seen else seen.add(row["n"]) or {"n": row["n"], "id": uuid.uuid4().hex}


class Bloom:
    def __init__(self):
        self.bits = numpy.zeros(1000, bool)

    def __call__(self, row):
        known, self.bits[row["n"]] = self.bits[row["n"]], True
        return None if known else row


def numbered():
    numbers = itertools.count()
    return lambda row: {"n": next(numbers)}


def every(n, keeps=True):
    count = 0

    def thin(row):
        nonlocal count
        count = (count + 1) % n
        return row if (count == 0) == keeps else None

    return thin


def buffered():
    buffer = []

    def cut(row):
        buffer.extend([row["n"]] * 3)
        if len(buffer) < 70:
            return None
        tokens, buffer[:] = buffer[:70], buffer[70:]
        return {"n": tokens}

    return cut


def with_attribute():
    def number(row):
        number.rows.append(row["n"])
        return {"n": len(number.rows)}

    number.rows = []
    return number


def labelled():
    ids = {}
    return lambda row: {"n": ids.setdefault(row["n"] % 7, len(ids)), "id": uuid.uuid4().hex}


def under_a_lock():
    lock = multiprocessing.Lock()

    def locked(row):
        with lock:
            return unseen(row)

    return locked


REMEMBERING = {
    "labels": labelled,
    "lock": under_a_lock,
    "global": lambda: unseen,
    "closure": unseen_with_uuid,
    "array": Bloom,
    "numbers": numbered,
    "second": lambda: every(2),
    "sixteenth": lambda: every(16),
    "fiftieth": lambda: every(50),
    "all but the hundredth": lambda: every(100, keeps=False),
    "buffer": buffered,
    "attribute": with_attribute,
}


def counted(row):
    global CALLS
    CALLS += 1
    return row


def cached():
    square = functools.lru_cache(lambda n: n * n)
    return lambda row: {"n": square(row["n"] % 7)}


class Lazy:
    table = None

    def __call__(self, row):
        if self.table is None:
            self.table = {n: n + 1 for n in range(300)}
        return {"n": self.table[row["n"]]}


def changes_its_row(row):
    row["n"] += 1
    return counted(row)


CORRECT = {
    "statistics": lambda: counted,
    "cache": cached,
    "lazy": Lazy,
    "in place": lambda: changes_its_row,
    "random": lambda: lambda row: counted({"n": random.randrange(99), "x": numpy.random.random()}) if random.random() < 0.7 else None,
    "coin": lambda: lambda row: counted({**row, "heads": os.urandom(1)[0] % 2}),
    "uuid": lambda: lambda row: counted({**row, "id": uuid.uuid4().hex}),
    "clock": lambda: lambda row: counted({**row, "at": int(time.time() * 20)}),
}


def streamed(path, transform, count, workers=0, batched=False):
    function = (lambda rows: [transform(row) for row in rows]) if batched else transform
    with Loader(Stream(path, function, batched=batched, window=20), 1, shuffle=False, num_workers=workers, collate_rows=list) as loader:
        return [row["n"] for [row] in itertools.islice(loader, count)]


@pytest.mark.parametrize("kind", REMEMBERING)
@pytest.mark.parametrize("batched", [False, True])
def test_a_stream_warns(path, kind, batched):
    with messages() as said:
        streamed(path, REMEMBERING[kind](), 2, batched=batched)
    assert len(said) == 1 and "remembers earlier rows" in said[0]


@pytest.mark.filterwarnings("ignore:.*remembers")
@pytest.mark.parametrize("workers, batched", [(0, False), (0, True), (1, False)])
def test_the_trial_takes_no_rows_from_a_stream(path, workers, batched):
    assert streamed(path, unseen, 60, workers, batched) == list(range(60))


def test_the_trial_takes_no_documents_from_a_packed_mixture(path):
    def tokens(row):
        return unseen(row) and {"input_ids": [row["n"] + 1] * 4}

    data = mix([Stream(path, tokens, window=20).pack(4), Stream(path, lambda row: {"input_ids": [999] * 4}).pack(4)], [1, 1])
    with pytest.warns(UserWarning, match="the transform tokens remembers"), Loader(data, 2, shuffle=False, num_workers=0) as loader:
        firsts = {first for batch in itertools.islice(loader, 20) for first in batch["input_ids"][:, 0].tolist()}
    assert firsts == {*range(1, 21), 999}


@pytest.mark.parametrize("swallows", [False, True])
def test_a_transform_that_fails_in_a_fork(tmp_path, swallows):
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps({"n": n}) + "\n" for n in range(3000)))
    process = os.getpid()

    def only_here(row):
        with suppress(*[RuntimeError] * swallows):
            if os.getpid() != process:
                raise RuntimeError("the GPU belongs to another process")
            return counted(row)

    with messages() as said, Loader(Stream(tmp_path, only_here, skip_bad=2), 4, shuffle=False, num_workers=0) as loader:
        assert next(iter(loader))["n"].tolist() == [0, 1, 2, 3]
    assert said == []


@pytest.mark.parametrize("kind", CORRECT)
def test_correct_transforms_get_no_warning(path, tmp_path, kind):
    with messages() as said:
        streamed(path, CORRECT[kind](), 2)
        streamed(path, CORRECT[kind](), 2, batched=True)
        write(tmp_path / "out", ROWS, transform=CORRECT[kind](), num_workers=2)
    assert said == []


@pytest.mark.parametrize("kind", REMEMBERING)
def test_write_with_workers_warns(tmp_path, kind):
    with messages() as said:
        write(tmp_path / "out", ROWS, transform=REMEMBERING[kind](), num_workers=2)
    assert len(said) == 1 and "remembers earlier rows" in said[0] and "num_workers=0" in said[0]


@pytest.mark.parametrize("options, rows", [({"num_workers": 0}, 300), ({"num_workers": 1, "resume": True}, 300), ({"num_workers": 2}, 60)])
def test_one_memory_for_all_rows_is_correct(tmp_path, options, rows):
    with messages() as said:
        write(tmp_path / "out", ROWS[:rows], transform=unseen, **options)
    assert said == []
    assert Dataset(tmp_path / "out").column("n").tolist() == list(range(min(rows, 200)))


def test_a_part_warns(tmp_path):
    with pytest.warns(UserWarning, match="remembers earlier rows"):
        assert write(tmp_path / "out", ROWS, transform=unseen, num_workers=0, part=(0, 2)) == 150


def pool(workers):
    return ProcessPoolExecutor(workers, multiprocessing.get_context("fork"))


def test_an_executor_warns(tmp_path):
    with pool(2) as executor, pytest.warns(UserWarning, match="remembers earlier rows"):
        write(tmp_path / "out", ROWS, transform=unseen, executor=executor, tasks=3)


def unseen_once_mended(marker, row):
    if row["n"] == 140 and not marker.exists():
        raise OSError("the disk went away")
    return unseen(row)


@pytest.mark.parametrize("tasks", [1, 2])
def test_resuming_on_a_pool_of_one_worker(tmp_path, tasks):
    def run():
        with pool(1) as executor, messages() as said:
            transform = functools.partial(unseen_once_mended, tmp_path / "mended")
            write(tmp_path / "out", ROWS, transform=transform, executor=executor, tasks=tasks, resume=True)
        return said

    with pytest.raises(OSError, match="went away"):
        run()
    (tmp_path / "mended").touch()
    assert any("remembers earlier rows" in text for text in run())
    assert set(Dataset(tmp_path / "out").column("n").tolist()) == set(range(200))


def test_repeated_calls_change_no_file(tmp_path):
    def logged(row):
        with open(tmp_path / "log", "a") as log:
            print(row["n"], file=log)
        return counted(row)

    write(tmp_path / "out", ROWS, transform=logged, num_workers=2)
    assert sorted(map(int, (tmp_path / "log").read_text().split())) == list(range(300))


def test_a_trial_leaves_open_files_and_sockets_alone(tmp_path):
    (tmp_path / "input").write_bytes(b"abc")
    near, far = socket.socketpair()
    with near, far, open(tmp_path / "input", "rb", 0) as source, open(tmp_path / "log", "wb", 0) as log:
        source.read(1)
        assert try_once(lambda _: (source.read(1), log.write(b"x")), None) == (b"b", 1)
        assert try_once(near.send, b"x") is None
        near.close()
        assert (source.read(), far.recv(1), (tmp_path / "log").read_bytes()) == (b"bc", b"", b"")


@pytest.fixture
def forks(monkeypatch):
    """Return a list, which gets the trials that this process starts."""
    started, start = [], Trial.__init__
    monkeypatch.setattr(Trial, "__init__", lambda self, function: started.append(self) or start(self, function))
    yield started
    for each in started:
        each.close()


@pytest.mark.parametrize("workers", [0, 2])
def test_a_fork_that_ends_under_a_lock_leaves_it_free(path, tmp_path, workers):
    lock = multiprocessing.Lock()

    def logged(row):
        assert lock.acquire(timeout=20)
        with open(tmp_path / "log", "a") as log:
            print(row["n"], file=log)
        lock.release()
        return counted(row)

    assert streamed(path, logged, 5, workers) == list(range(5))


def test_shared_memory_counts_each_row_once(tmp_path):
    total = multiprocessing.Value("q", 0)
    histogram = numpy.memmap(tmp_path / "histogram", "int64", "w+", shape=300)

    def numbered_together(row):
        with total.get_lock():
            total.value += 1
            return counted({"n": total.value})

    def tallied(row):
        histogram[row["n"]] += 1
        return counted(row)

    with messages() as said:
        write(tmp_path / "numbered", ROWS, transform=numbered_together, num_workers=2)
        write(tmp_path / "tallied", ROWS, transform=tallied, num_workers=2)
    assert (said, total.value, histogram.tolist()) == ([], 300, [1] * 300)


def test_a_trial_reads_shared_memory_and_ends_at_a_write():
    tensor = pytest.importorskip("torch").zeros(1).share_memory_()
    block = SharedMemory(create=True, size=1)
    try:
        assert try_once(lambda _: (tensor.item(), block.buf[0]), None) == (0, 0)
        assert try_once(lambda _: tensor.add_(1).item(), None) is None
        assert try_once(lambda _: block.buf.__setitem__(0, 1) or True, None) is None
        assert try_once(lambda _: SharedMemory(block.name).size, None) is None
        assert (tensor.item(), block.buf[0]) == (0, 0)
    finally:
        block.close()
        block.unlink()


def test_a_trial_starts_only_trials():
    assert try_once(lambda _: os.fork(), None) is None
    assert try_once(lambda n: try_once(abs, n), -1) == 1


def test_code_that_reaches_an_executor_or_a_queue_gets_no_fork(path, forks):
    progress = multiprocessing.SimpleQueue()
    with ThreadPoolExecutor(1) as executor:
        assert streamed(path, lambda row: executor.submit(counted, row).result(), 3) == [0, 1, 2]
    assert streamed(path, lambda row: progress.empty() and counted(row), 3) == [0, 1, 2]
    assert forks == []


def test_a_blocked_fork_ends_early_and_is_the_last(path, forks, monkeypatch):
    monkeypatch.setattr(trial, "_PATIENCE", 3600)
    asked, answered = queue.SimpleQueue(), queue.SimpleQueue()
    threading.Thread(target=lambda: [answered.put(row) for row in iter(asked.get, None)], daemon=True).start()
    assert streamed(path, lambda row: asked.put(counted(row)) or answered.get(), 3) == [0, 1, 2]
    asked.put(None)
    assert [each.has_timed_out for each in forks] == [True]


def test_a_trial_that_waits_for_its_own_trial_is_not_blocked():
    held = multiprocessing.Lock()
    with held:
        assert try_once(lambda _: [try_once(lambda _: held.acquire(), None) for _ in range(2)], None) == [None, None]


def loaded(path, transform, workers=0):
    with messages() as said, Loader(Stream(path), 16, transform=transform, shuffle=False, num_workers=workers) as loader:
        assert len(list(itertools.islice(loader, 4))) == 4
    return said


@pytest.mark.parametrize("kind, workers", [("numbers", 0), ("numbers", 2), ("labels", 2)])
def test_a_loaders_transform_over_a_stream_warns(path, kind, workers):
    [text] = loaded(path, REMEMBERING[kind](), workers)
    assert "the Loader's transform remembers earlier rows" in text


def test_a_loaders_plain_transform_gets_no_fork(path, forks):
    assert loaded(path, lambda row: {"n": numpy.exp(numpy.random.random() + random.random())}) == []
    stock = pytest.importorskip("torchvision.transforms")
    assert loaded(path, {"n": stock.Compose([stock.Lambda(abs)])}) == []
    assert forks == []


def test_random_transforms_in_another_thread_are_not_blamed(path):
    def noisy(row):
        return counted({"n": int(numpy.random.randint(1000))})

    def rare(row):
        return noisy(row) if numpy.random.random() < 0.05 else None

    with ThreadPoolExecutor(1) as thread:
        with messages() as said:
            thread.submit(streamed, path, noisy, 2).result()
            thread.submit(streamed, path, rare, 2).result()
        said += thread.submit(loaded, path, noisy).result()
    assert not any("remembers" in text for text in said)
