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
from test_pace import BOTH_LOADERS, FORK, Rows, eventually, simulate_memory_overuse, override_pacer, values

from shardfeed import DataLoader, Loader
from shardfeed._pace import budget, procfs
from shardfeed._pace.memory import MemoryMonitor
from shardfeed._pace.meter import StepTimes
from shardfeed._pace.pacer import Pacer, Settings
from shardfeed._workers.processes import group
from shardfeed._workers.memory.shared_memory import Outbox


def is_running(process):
    with suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1
    return False


@pytest.mark.parametrize(
    "kind, method", [(DataLoader, "fork"), (Loader, "fork"), (partial(Loader, as_="numpy"), "spawn")]
)
def test_added_workers_inherit_initial_dataset_and_open_files(kind, method, monkeypatch):
    data, seen = Changing(), set()
    override_pacer(monkeypatch, lambda: 2 if data.value == 1 else 3, lambda: 0)
    with kind(data, shuffle=False, num_workers="auto", multiprocessing_context=method, collate_fn=set) as loader:
        batches = iter(loader)
        next(batches)
        data.value = 2
        encoder = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
        eventually(lambda: seen.update(next(batches)) or len(seen) == 3)
        encoder.communicate(timeout=60)
    assert {value for value, _ in seen} == {1}


@BOTH_LOADERS
def test_leaking_workers_stay_within_memory_budget(kind, monkeypatch):
    leaked = []

    def get(row):
        leaked.append(b"x" * (8 << 20))
        return numpy.full(1 << 14, row), len(leaked)

    override_pacer(monkeypatch, lambda: 2, lambda: 0)
    monkeypatch.setattr(budget, "_MAX_RESTART_OVERHEAD", 9)
    monkeypatch.setenv("SHARDFEED_WORKER_BYTES", str(256 << 20))
    loader = kind(Rows(80, get), shuffle=False, num_workers="auto")
    held = list(loader)
    assert all((batch == row).all() for row, (batch, _) in enumerate(held))
    assert 8 * max(count for _, count in held) <= 128 + 8 and loader.stats()["replacements"] >= 3
    fixed = kind(Rows(40, get), num_workers=2)
    assert max(count for _, count in fixed) == 20 and fixed.stats()["replacements"] == 0


def test_replacement_worker_can_read_data_files(tmp_path, monkeypatch):
    (tmp_path / "a.csv").write_text("id\n" + "".join(f"{row}\n" for row in range(12)))
    simulate_memory_overuse(monkeypatch, lambda batches: batches == 2)
    loader = Loader(tmp_path, shuffle=False, transform=dict, num_workers="auto")
    assert values(batch["id"] for batch in loader) == [[row] for row in range(12)] and loader.stats()["replacements"]


@BOTH_LOADERS
def test_replacement_worker_does_not_repeat_random_numbers(kind, monkeypatch):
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

    override_pacer(monkeypatch, lambda: 2, lambda: 0)
    simulate_memory_overuse(monkeypatch, lambda batches: True)
    draws, seeds = zip(*kind(Rows(8, get), num_workers="auto", worker_init_fn=init, collate_fn=lambda rows: rows[0]))
    assert len(set(sum(draws, []))) == 40 and len(set(seeds)) == 8


@BOTH_LOADERS
def test_killed_replacement_worker_is_reported_with_signal(kind, monkeypatch):
    override_pacer(monkeypatch, lambda: 2, lambda: 0)
    simulate_memory_overuse(monkeypatch, lambda batches: True)
    with pytest.raises(RuntimeError, match=r"signal 9 \(SIGKILL\) while loading row 5"):
        list(kind(Rows(9, lambda row: os.kill(os.getpid(), 9) if row == 5 else row), shuffle=False, num_workers="auto"))


def test_iteration_continues_if_template_process_dies(monkeypatch):
    simulate_memory_overuse(monkeypatch, lambda batches: batches > 9)
    batches = iter(DataLoader(range(99), num_workers="auto"))
    template = batches._fetcher._pool._group.templates[0].process
    template.kill()
    template.join()
    with pytest.warns(UserWarning, match="no longer replace workers"):
        assert values(batches) == [[row] for row in range(99)]


@pytest.mark.parametrize("is_killed", [False, True])
def test_child_processes_exit_on_close_or_parent_death(is_killed, monkeypatch):
    ours, theirs = FORK.Pipe()

    def run():
        with DataLoader(Rows(99, lambda row: row if row < 6 else signal.pause()), num_workers="auto") as loader:
            batches = iter(loader)
            theirs.send(values(islice(batches, 6)))
            theirs.recv()
        theirs.recv()

    simulate_memory_overuse(monkeypatch, lambda batches: True)
    loop = FORK.Process(target=run)
    loop.start()
    ours.recv()
    family = psutil.Process(loop.pid).children(recursive=True)
    loop.kill() if is_killed else ours.send(None)
    eventually(lambda: not any(map(is_running, family)))
    loop.kill()
    loop.join()
    assert family


def test_ctrl_c_during_fork_hook_is_not_lost():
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
def test_added_workers_unpickle_once_and_share_memory(method, monkeypatch):
    override_pacer(monkeypatch, lambda: 4, lambda: 0)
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


def test_replaced_worker_flushes_multiprocessing_queue(monkeypatch):
    queue = FORK.Queue()
    override_pacer(monkeypatch, lambda: 2, lambda: 0)
    simulate_memory_overuse(monkeypatch, lambda batches: True)
    monkeypatch.setattr(group, "_IDLE_SECONDS", 0.01)
    with DataLoader(
        Rows(8, lambda row: queue.put((row, bytes(1 << 20))) or row), num_workers="auto", persistent_workers=True
    ) as loader:
        list(loader)
        assert sorted(queue.get(timeout=60)[0] for _ in range(8)) == list(range(8))


def test_last_worker_is_kept_if_fork_fails(monkeypatch):
    def fork_only_in_main_process(fork=os.fork, loop=os.getpid()):  # noqa: B008
        if os.getpid() != loop:
            raise OSError("no more processes")
        return fork()

    simulate_memory_overuse(monkeypatch, lambda batches: True)
    monkeypatch.setattr(os, "fork", fork_only_in_main_process)
    with pytest.warns(UserWarning, match="no more processes.*no longer replace workers"):
        assert values(DataLoader(range(30), num_workers="auto")) == [[row] for row in range(30)]


def test_replacement_keeps_rngs_not_seeded_by_worker_init_fn(monkeypatch):
    fixed = random.Random(7)
    simulate_memory_overuse(monkeypatch, lambda batches: True)
    loader = DataLoader(Rows(8, lambda row: hash(fixed.getstate())), num_workers="auto", worker_init_fn=abs)
    assert values(loader) == [[hash(fixed.getstate())]] * 8


def test_warns_if_worker_count_drops_below_initial_count():
    pacer = Pacer()
    pacer.begin(Settings(8, auto=True))
    pacer.memory.bytes = 60 << 20
    with pytest.warns(UserWarning, match="from 8 to 2, because a worker uses 25 MiB .* for all workers is 60 MiB"):
        pacer.handle_memory_overrun(budget.WorkerUsage(batches=1, size=25 << 20))


def test_target_worker_count_is_capped_at_batch_count():
    def choose_worker_count(num_batches):
        """Return the worker count chosen for a fully I/O-bound epoch with the given number of batches."""
        loader = DataLoader(range(num_batches), num_workers="auto")
        iter(loader)
        return loader._position().times.pacer._target_workers(StepTimes(steps=8, wait=8, blocked=8, load_time=8))

    assert [choose_worker_count(3), choose_worker_count(100)] == [3, 8]


@pytest.mark.parametrize("options", [{}, {"sampler": range(3)}, {"overlap_epochs": True}])
def test_loader_starts_no_more_workers_than_batches(options):
    started = FORK.Value("i")

    def count(_):
        with started.get_lock():
            started.value += 1

    rows = Rows(3, lambda row: time.sleep(0.1) or row)
    with Loader(rows, num_workers="auto", worker_init_fn=count, persistent_workers=True, **options) as loader:
        eventually(lambda: list(loader) and loader.stats()["workers"] > 2)
        for _ in range(4):
            list(loader)
        assert loader.stats()["workers"] == 3
        eventually(lambda: started.value == 3)


@BOTH_LOADERS
def test_single_batch_uses_one_worker(kind):
    with kind(Rows(4), 4, num_workers="auto", persistent_workers=True) as loader:
        assert [len(batch) for batch in loader] == [4]
        assert loader.stats()["workers"] == 1


@BOTH_LOADERS
def test_added_workers_exit_if_throughput_does_not_improve(kind):
    server = FORK.Lock()

    def get(row):
        with server:  # simulates a server that handles one request at a time
            time.sleep(0.05)
        return row, os.getpid()

    rows, processes = counter(), {}

    def step_and_check_worker_count(condition):
        row, pid = map(int, next(batches))
        assert row == next(rows)
        with suppress(psutil.NoSuchProcess):
            processes[pid] = psutil.Process(pid)
        return condition(sum(map(is_running, processes.values()))) and condition(loader.stats()["workers"])

    with kind(Rows(10**5, get), shuffle=False, num_workers="auto") as loader:
        batches = iter(loader)
        eventually(lambda: step_and_check_worker_count(lambda count: count > 3))
        eventually(lambda: step_and_check_worker_count(lambda count: count <= 3))
        assert loader.stats()["replacements"] == 0


needs_smaps = pytest.mark.skipif(not procfs.read_text("/proc/self/smaps_rollup"), reason="it needs /proc")


@needs_smaps
@pytest.mark.parametrize("mode, writes", [("r", False), ("r+", True), ("c", False), ("c", True)])
def test_worker_memory_counts_only_copied_pages_of_mapped_file(mode, writes):
    makes_copies = mode == "c" and writes
    size = 64 << 20
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as file:
        file.write(bytes(size))
        file.flush()
        pages = numpy.memmap(file.name, "uint8", mode)[::4096]
        before = MemoryMonitor(is_fork=False).measured_bytes(limit=1)
        assert not pages.any()
        if writes:
            pages[:] = 1
        assert (MemoryMonitor(is_fork=False).measured_bytes(limit=1) - before > size / 2) == makes_copies


@needs_smaps
def test_worker_memory_includes_shared_batch_buffers():
    size = 64 << 20
    before = MemoryMonitor(is_fork=False).measured_bytes(limit=1)
    block = Outbox().allocate(size)
    numpy.frombuffer(block.data, "uint8")[:] = 1
    assert MemoryMonitor(is_fork=False).measured_bytes(limit=1) - before > size / 2


@needs_smaps
@pytest.mark.parametrize(
    "allocate",
    [
        lambda size: numpy.frombuffer(mmap.mmap(-1, size), "uint8"),
        lambda size: torch.empty(size, dtype=torch.uint8).share_memory_(),
    ],
)
def test_worker_memory_includes_anonymous_shared_memory(allocate):
    size = 16 << 20
    before = MemoryMonitor(is_fork=False).measured_bytes(limit=1)
    values = allocate(size)
    values[:] = 1
    assert MemoryMonitor(is_fork=False).measured_bytes(limit=1) - before > size / 2


@needs_smaps
def test_reading_mapped_file_does_not_trigger_replacement(monkeypatch):
    override_pacer(monkeypatch, lambda: 2, lambda: 0)
    monkeypatch.setenv("SHARDFEED_WORKER_BYTES", str(96 << 20))
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as file:
        file.write(bytes(128 << 20))
        file.flush()
        data = numpy.memmap(file.name, "uint8", "r").reshape(16, -1)
        loader = Loader(Rows(16, lambda row: int(data[row].max())), as_="numpy", num_workers="auto")
        assert values(loader) == [[0]] * 16
        assert (loader.stats()["workers"], loader.stats()["replacements"]) == (2, 0)
