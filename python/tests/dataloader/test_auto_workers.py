"""Tests for num_workers="auto".

All workers start from the same snapshot of the training process, and are replaced if they exceed their memory
limit.
"""

import mmap
import multiprocessing
import os
import random
import signal
import subprocess
import tempfile
import time
from contextlib import suppress
from functools import partial
from itertools import count as counter
from itertools import islice

import numpy
import psutil
import pytest
import torch
from changing import Changing, Reopening
from test_pace import BOTH, FORK, Rows, eventually, outgrow, steer, values

from shardfeed import DataLoader, Loader
from shardfeed._pace import budget, procfs
from shardfeed._pace.memory import MemoryWatch
from shardfeed._pace.meter import Sums
from shardfeed._pace.pacer import Pacer, Settings
from shardfeed._workers import group
from shardfeed._workers.shared_memory import Outbox


def is_running(process):
    with suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE
    return False


@pytest.mark.parametrize(
    "kind, method", [(DataLoader, "fork"), (Loader, "fork"), (partial(Loader, as_="numpy"), "spawn")]
)
def test_later_workers_have_the_dataset_and_the_files_of_the_start(kind, method, monkeypatch):
    data, seen = Changing(), set()
    steer(monkeypatch, lambda: 2 if data.value == 1 else 3, lambda: 0)
    with kind(data, shuffle=False, num_workers="auto", multiprocessing_context=method, collate_fn=set) as loader:
        batches = iter(loader)
        next(batches)
        data.value = 2
        encoder = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
        eventually(lambda: seen.update(next(batches)) or len(seen) == 3)
        encoder.communicate(timeout=60)
    assert {value for value, _ in seen} == {1}


@BOTH
def test_growing_workers_stay_within_the_budget(kind, monkeypatch):
    leaked = []

    def get(row):
        leaked.append(b"x" * (8 << 20))
        return numpy.full(1 << 14, row), len(leaked)

    steer(monkeypatch, lambda: 2, lambda: 0)
    monkeypatch.setattr(budget, "_MAX_LOSS", 9)
    monkeypatch.setenv("SHARDFEED_WORKER_BYTES", str(256 << 20))
    loader = kind(Rows(80, get), shuffle=False, num_workers="auto")
    held = list(loader)
    assert all((batch == row).all() for row, (batch, _) in enumerate(held))
    assert 8 * max(count for _, count in held) <= 128 + 8 and loader.stats()["replacements"] >= 3
    fixed = kind(Rows(40, get), num_workers=2)
    assert max(count for _, count in fixed) == 20 and fixed.stats()["replacements"] == 0


def test_a_replacement_reads_files(tmp_path, monkeypatch):
    (tmp_path / "a.csv").write_text("id\n" + "".join(f"{row}\n" for row in range(12)))
    outgrow(monkeypatch, lambda batches: batches == 2)
    loader = Loader(tmp_path, shuffle=False, transform=dict, num_workers="auto")
    assert values(batch["id"] for batch in loader) == [[row] for row in range(12)] and loader.stats()["replacements"]


@BOTH
def test_a_replacement_repeats_no_random_numbers(kind, monkeypatch):
    own = []

    def init(number):
        own.extend(
            [
                numpy.random.default_rng(number),
                random.Random(number),
                numpy.random.RandomState(number + 99),
                random.Random(random.random()),
            ]
        )
        own.append(torch.Generator().manual_seed(number + 199))

    def get(row):
        assert torch.utils.data.get_worker_info().id < 2
        return [each.random() for each in own[:-1]] + [
            torch.rand((), dtype=float, generator=own[-1]).item()
        ], torch.utils.data.get_worker_info().seed

    steer(monkeypatch, lambda: 2, lambda: 0)
    outgrow(monkeypatch, lambda batches: True)
    draws, seeds = zip(*kind(Rows(8, get), num_workers="auto", worker_init_fn=init, collate_fn=lambda rows: rows[0]))
    assert len(set(sum(draws, []))) == 40 and len(set(seeds)) == 8


@BOTH
def test_a_dead_replacement_is_reported_with_its_signal(kind, monkeypatch):
    steer(monkeypatch, lambda: 2, lambda: 0)
    outgrow(monkeypatch, lambda batches: True)
    with pytest.raises(RuntimeError, match=r"signal 9 \(SIGKILL\) while loading row 5"):
        list(kind(Rows(9, lambda row: os.kill(os.getpid(), 9) if row == 5 else row), shuffle=False, num_workers="auto"))


def test_the_run_survives_its_template(monkeypatch):
    outgrow(monkeypatch, lambda batches: batches > 9)
    batches = iter(DataLoader(range(99), num_workers="auto"))
    template = batches._fetcher._pool._group.templates[0].process
    template.kill()
    template.join()
    with pytest.warns(UserWarning, match="no longer replace workers"):
        assert values(batches) == [[row] for row in range(99)]


@pytest.mark.parametrize("is_killed", [False, True])
def test_no_process_outlives_the_run(is_killed, monkeypatch):
    ours, theirs = FORK.Pipe()

    def run():
        with DataLoader(Rows(99, lambda row: row if row < 6 else signal.pause()), num_workers="auto") as loader:
            batches = iter(loader)
            theirs.send(values(islice(batches, 6)))
            theirs.recv()
        theirs.recv()

    outgrow(monkeypatch, lambda batches: True)
    loop = FORK.Process(target=run)
    loop.start()
    ours.recv()
    family = psutil.Process(loop.pid).children(recursive=True)
    loop.kill() if is_killed else ours.send(None)
    eventually(lambda: not any(map(is_running, family)))
    loop.kill()
    loop.join()
    assert family


def test_ctrl_c_in_a_hook_of_fork_is_not_lost():
    def run():
        signal.signal(signal.SIGINT, signal.default_int_handler)
        os.register_at_fork(after_in_parent=lambda: signal.raise_signal(signal.SIGINT))
        with pytest.raises(KeyboardInterrupt):
            list(DataLoader(range(4), num_workers="auto"))
        eventually(lambda: not any(map(is_running, psutil.Process().children())))

    loop = FORK.Process(target=run)
    loop.start()
    loop.join()
    assert loop.exitcode == 0


@pytest.mark.parametrize("method", ["spawn", "forkserver"])
def test_later_workers_unpickle_once_and_share_memory(method, monkeypatch):
    steer(monkeypatch, lambda: 4, lambda: 0)
    data, reads, seen = Reopening(multiprocessing.get_context(method).Value("q")), [], set()
    with Loader(
        data, shuffle=False, as_="numpy", num_workers="auto", multiprocessing_context=method, collate_fn=list
    ) as loader:
        for ((copies, pid, read),) in islice(loader, 10**6):
            assert copies == 1
            reads.append(read)
            seen.add(pid)
            if len(seen) == 4:
                break
    assert len(seen) == 4 and len(set(reads)) == len(reads)


def test_a_replaced_worker_loses_nothing_of_a_queue(monkeypatch):
    queue = FORK.Queue()
    steer(monkeypatch, lambda: 2, lambda: 0)
    outgrow(monkeypatch, lambda batches: True)
    monkeypatch.setattr(group, "_IDLE_SECONDS", 0.01)
    with DataLoader(
        Rows(8, lambda row: queue.put((row, bytes(1 << 20))) or row), num_workers="auto", persistent_workers=True
    ) as loader:
        list(loader)
        assert sorted(queue.get(timeout=60)[0] for _ in range(8)) == list(range(8))


def test_the_last_worker_stays_if_no_other_can_start(monkeypatch):
    def refuse(fork=os.fork, loop=os.getpid()):  # noqa: B008
        if os.getpid() != loop:
            raise OSError("no more processes")
        return fork()

    outgrow(monkeypatch, lambda batches: True)
    monkeypatch.setattr(os, "fork", refuse)
    with pytest.warns(UserWarning, match="no more processes.*no longer replace workers"):
        assert values(DataLoader(range(30), num_workers="auto")) == [[row] for row in range(30)]


def test_a_replacement_keeps_the_generators_that_init_leaves_alone(monkeypatch):
    fixed = random.Random(7)
    outgrow(monkeypatch, lambda batches: True)
    loader = DataLoader(Rows(8, lambda row: hash(fixed.getstate())), num_workers="auto", worker_init_fn=abs)
    assert values(loader) == [[hash(fixed.getstate())]] * 8


def test_fewer_workers_than_at_the_start_give_a_warning():
    pacer = Pacer()
    pacer.begin(Settings(8, auto=True))
    pacer.memory.bytes = 60 << 20
    with pytest.warns(UserWarning, match="from 8 to 2, because a worker uses 25 MiB .* for all workers is 60 MiB"):
        pacer.note_outgrown(budget.WorkerUsage(batches=1, size=25 << 20))


def test_no_more_workers_than_batches():
    def wanted_workers(batches):
        """Return the worker count chosen for a fully I/O-bound epoch with the given number of batches."""
        loader = DataLoader(range(batches), num_workers="auto")
        iter(loader)
        return loader._position().times.pacer._wanted_workers(Sums(steps=8, wait=8, blocked=8, need=8))

    assert [wanted_workers(3), wanted_workers(100)] == [3, 8]


@pytest.mark.parametrize("options", [{}, {"sampler": range(3)}, {"overlap_epochs": True}])
def test_a_loader_starts_no_more_workers_than_it_has_batches(options):
    started = FORK.Value("i")

    def count(_):
        with started.get_lock():
            started.value += 1

    rows = Rows(3, lambda row: time.sleep(0.1) or row)
    with Loader(rows, num_workers="auto", worker_init_fn=count, **options) as loader:
        eventually(lambda: list(loader) and loader.stats()["workers"] > 2)
        for _ in range(4):
            list(loader)
        assert loader.stats()["workers"] == 3
        eventually(lambda: started.value == 3)


@BOTH
def test_a_single_batch_gets_a_single_worker(kind):
    with kind(Rows(4), 4, num_workers="auto", persistent_workers=True) as loader:
        assert [len(batch) for batch in loader] == [4]
        assert loader.stats()["workers"] == 1


@BOTH
def test_workers_that_have_not_helped_end(kind):
    server = FORK.Lock()

    def get(row):
        with server:  # simulates a server that handles one request at a time
            time.sleep(0.05)
        return row, os.getpid()

    rows, processes = counter(), {}

    def has_workers(condition):
        row, pid = map(int, next(batches))
        assert row == next(rows)
        with suppress(psutil.NoSuchProcess):
            processes[pid] = psutil.Process(pid)
        return condition(sum(map(is_running, processes.values()))) and condition(loader.stats()["workers"])

    with kind(Rows(10**5, get), shuffle=False, num_workers="auto") as loader:
        batches = iter(loader)
        eventually(lambda: has_workers(lambda count: count > 3))
        eventually(lambda: has_workers(lambda count: count <= 3))
        assert loader.stats()["replacements"] == 0


needs_smaps = pytest.mark.skipif(not procfs.text("/proc/self/smaps_rollup"), reason="it needs Linux's /proc")


@needs_smaps
@pytest.mark.parametrize("mode, writes", [("r", False), ("r+", True), ("c", False), ("c", True)])
def test_only_copies_of_a_mapped_file_are_a_workers_memory(mode, writes):
    makes_copies = mode == "c" and writes
    size = 64 << 20
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as file:
        file.write(bytes(size))
        file.flush()
        pages = numpy.memmap(file.name, "uint8", mode)[::4096]
        before = MemoryWatch(is_fork=False).own_bytes(limit=1)
        assert not pages.any()
        if writes:
            pages[:] = 1
        assert (MemoryWatch(is_fork=False).own_bytes(limit=1) - before > size / 2) == makes_copies


@needs_smaps
def test_the_shared_memory_of_its_batches_is_a_workers_memory():
    size = 64 << 20
    before = MemoryWatch(is_fork=False).own_bytes(limit=1)
    block = Outbox().allocate(size)
    numpy.frombuffer(block.data, "uint8")[:] = 1
    assert MemoryWatch(is_fork=False).own_bytes(limit=1) - before > size / 2


@needs_smaps
@pytest.mark.parametrize(
    "allocate",
    [
        lambda size: numpy.frombuffer(mmap.mmap(-1, size), "uint8"),
        lambda size: torch.empty(size, dtype=torch.uint8).share_memory_(),
    ],
)
def test_its_anonymous_shared_memory_is_a_workers_memory(allocate):
    size = 16 << 20
    before = MemoryWatch(is_fork=False).own_bytes(limit=1)
    values = allocate(size)
    values[:] = 1
    assert MemoryWatch(is_fork=False).own_bytes(limit=1) - before > size / 2


@needs_smaps
def test_a_mapped_file_replaces_no_worker(monkeypatch):
    steer(monkeypatch, lambda: 2, lambda: 0)
    monkeypatch.setenv("SHARDFEED_WORKER_BYTES", str(96 << 20))
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as file:
        file.write(bytes(128 << 20))
        file.flush()
        data = numpy.memmap(file.name, "uint8", "r").reshape(16, -1)
        loader = Loader(Rows(16, lambda row: int(data[row].max())), as_="numpy", num_workers="auto")
        assert values(loader) == [[0]] * 16
        assert (loader.stats()["workers"], loader.stats()["replacements"]) == (2, 0)
