"""Tests that change the worker count and the prefetch depth while real workers are running.

A stub replaces the Pacer's tuning rule, so the changes do not depend on timing.
"""

import inspect
import json
import multiprocessing
import os
import pickle
import random
import signal
import socket
import subprocess
import sys
import threading
import time
from itertools import count as counter
from itertools import islice

import numpy
import pytest
import torch

from shardfeed import DataLoader, Loader, Stream
from shardfeed._dataloader.pacing import advice_setup
from shardfeed._pace.memory import MemoryMonitor
from shardfeed._pace.pacer import Pacer, Settings
from shardfeed._workers.pool import Pool

FORK = multiprocessing.get_context("fork")
BOTH_LOADERS = pytest.mark.parametrize("kind", [DataLoader, Loader])
TIMEOUT_SECONDS = 120


class Rows:
    def __init__(self, count, get=None):
        self.count, self.get = count, get

    def __len__(self):
        return self.count

    def __getitem__(self, row):
        return row + random.random() / 2 + torch.rand(()).item() / 2 if self.get is None else self.get(row)


def override_pacer(monkeypatch, workers, depth):
    """Patch Pacer to take its worker count and prefetch depth from callbacks, within its configured limits."""

    def add_step(pacer, wait, is_first):
        pacer.workers = min(max(pacer.workers, workers()), pacer.max_workers)
        pacer._depth = depth() if pacer.settings.grows else 0

    monkeypatch.setattr(Pacer, "add_step", add_step)


def randomize_pacer(monkeypatch, seed):
    draws = random.Random(seed)
    override_pacer(monkeypatch, lambda: int(draws.expovariate(1)) + 1, lambda: draws.randrange(40))
    simulate_memory_overuse(
        monkeypatch,
        lambda ticks: random.Random(f"{seed} {torch.utils.data.get_worker_info().seed} {ticks}").random() < 0.05,
    )


def simulate_memory_overuse(monkeypatch, predicate):
    """Make a worker appear to exceed its memory limit whenever predicate(batches loaded) is true.

    The Pacer ignores the cost of replacing the worker, so the worker count does not drop.
    """
    batches = counter(1)
    monkeypatch.setattr(MemoryMonitor, "measured_bytes", lambda *_: 2**50 if predicate(next(batches)) else 1)
    monkeypatch.setattr(Pacer, "handle_memory_overrun", lambda *_: None)
    monkeypatch.setattr(Pacer, "cap_workers_by_memory", lambda *_: None)


def values(batches):
    return [batch.tolist() for batch in batches]


def eventually(condition):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, "timed out waiting for the condition"
        os.sched_yield()


@BOTH_LOADERS
@pytest.mark.parametrize("seed", range(2))
def test_batches_are_unaffected_by_tuning_and_kills(kind, seed, monkeypatch, tmp_path):
    steps, log = 150, tmp_path / "log"

    def train(workers, done, state):
        torch.manual_seed(seed)
        rows = Rows(2 * steps)
        options = {"overlap_epochs": workers != 1}
        if kind is DataLoader:
            options = {"sampler": torch.utils.data.DistributedSampler(rows, 1, 0), "persistent_workers": seed == 0}
        loader = kind(rows, 2, num_workers=workers, **options)
        if state:
            loader.load_state_dict(state)
        for epoch in range(done // steps, 3):
            loader.sampler.set_epoch(epoch)
            for batch in loader:
                yield batch.tolist(), loader

    def train_until_killed(workers, got, state, count):
        randomize_pacer(monkeypatch, count)
        batches = train(workers, len(got), state)
        taken = list(islice(batches, count))
        log.write_text(json.dumps([got + [batch for batch, _ in taken], taken[-1][1].state_dict()]))
        os.kill(os.getpid(), signal.SIGKILL)

    expected = [batch for batch, _ in train(1, 0, None)]
    got, state, draws = [], None, random.Random(seed)
    while len(got) < len(expected):
        process = FORK.Process(
            target=train_until_killed, args=(draws.choice(["auto", "auto", 3]), got, state, draws.randrange(10, 200))
        )
        process.start()
        process.join()
        assert process.exitcode == -signal.SIGKILL
        got, state = json.loads(log.read_text())
    assert got == expected


@pytest.mark.parametrize("kind, workers", [(DataLoader, "auto"), (Loader, "auto"), (Loader, 2)])
def test_tuning_does_not_affect_sampler_position_or_state(kind, workers, monkeypatch):
    class ListReusingBatchSampler:
        drawn = 0

        def __iter__(self):
            indices = [0]
            for self.drawn in range(200):
                indices[0] = self.drawn
                yield indices

    def run(seed):
        randomize_pacer(monkeypatch, seed)
        torch.manual_seed(0)
        sampler = ListReusingBatchSampler()
        with kind(range(200), batch_sampler=sampler, num_workers=workers) as loader:
            return [(batch.item(), sampler.drawn, loader.state_dict()) for batch in loader]

    first = run(1)
    assert first == run(2) and [row for row, *_ in first] == list(range(200))


@BOTH_LOADERS
def test_auto_assigns_batch_to_first_idle_worker(kind):
    passed = FORK.Event()
    rows = Rows(4, lambda row: passed.wait(TIMEOUT_SECONDS) if row == 0 else row != 2 or not passed.set())
    assert values(kind(rows, shuffle=False, num_workers="auto")) == [[True]] * 4


@BOTH_LOADERS
def test_auto_keeps_increased_worker_count_across_epochs(kind, monkeypatch):
    together = FORK.Barrier(5)

    def get(row):
        if row >= 5:
            together.wait(TIMEOUT_SECONDS)
        return torch.utils.data.get_worker_info().id, torch.utils.data.get_worker_info().num_workers

    loader = kind(Rows(10, get), shuffle=False, num_workers="auto", persistent_workers=False)
    for wanted in 5, 0:
        override_pacer(monkeypatch, lambda wanted=wanted: wanted, lambda: 0)
        assert {(int(number), int(most)) for number, most in loader} == {(number, 32) for number in range(5)}
    assert loader.stats()["workers"] == 5 and isinstance(loader.num_workers, int)


@BOTH_LOADERS
def test_auto_stops_growing_at_memory_limit_or_fork_failure(kind, monkeypatch):
    def fork_only_in_main_process(fork=os.fork, loop=os.getpid()):  # noqa: B008
        if os.getpid() != loop:
            raise OSError("no more processes")
        return fork()

    override_pacer(monkeypatch, lambda: 6, lambda: 0)
    monkeypatch.setenv("SHARDFEED_WORKER_BYTES", "1000")
    loader = kind(range(9), num_workers="auto")
    with pytest.warns(UserWarning, match="A single worker uses"):
        assert len(list(loader)) == 9 and loader.stats()["workers"] == 1
    monkeypatch.delenv("SHARDFEED_WORKER_BYTES")
    monkeypatch.setattr(os, "fork", fork_only_in_main_process)
    batches = iter(kind(range(10**7), shuffle=False, num_workers="auto"))
    rows = counter()
    with pytest.warns(UserWarning, match="no more processes.*will continue with 2 workers") as caught:
        eventually(lambda: next(batches) == next(rows) and any("continue with" in str(each.message) for each in caught))
    assert values(islice(batches, 9)) == [[next(rows)] for _ in range(9)]


@BOTH_LOADERS
def test_auto_handles_huge_batches_break_and_dead_worker(kind):
    size = 100_000
    loader = kind(
        range(6 * size),
        size,
        shuffle=False,
        num_workers="auto",
        persistent_workers=True,
        collate_fn=lambda rows: rows[-1],
    )
    next(iter(loader))
    assert list(loader) == [k * size - 1 for k in range(1, 7)]
    with pytest.raises(RuntimeError, match="code 3 while loading row 5"):
        list(kind(Rows(9, lambda row: os._exit(3) if row == 5 else row), num_workers="auto"))


def test_auto_works_with_spawned_workers(monkeypatch):
    override_pacer(monkeypatch, lambda: 3, lambda: 9)
    loader = Loader(range(50), shuffle=False, as_="numpy", num_workers="auto", multiprocessing_context="spawn")
    assert values(loader) == [[row] for row in range(50)] and loader.stats()["workers"] == 3


def test_default_socket_timeout_does_not_affect_workers():
    socket.setdefaulttimeout(1e-6)
    try:
        assert values(DataLoader(range(50), num_workers="auto")) == [[row] for row in range(50)]
    finally:
        socket.setdefaulttimeout(None)


def test_auto_matches_fixed_workers_for_files_and_streams(tmp_path):
    path = tmp_path / "rows.jsonl"
    path.write_text("".join(f'{{"id": {row}}}\n' for row in range(600)))
    for data, options in (
        (path, {}),
        (path, {"sampler": range(600)}),
        (path, {"transform": dict}),
        (Stream(path, dict), {}),
    ):
        auto, fixed = (
            values(batch["id"] for batch in islice(Loader(data, 2, num_workers=n, **options), 300)) for n in ("auto", 1)
        )
        assert auto == fixed


def test_auto_survives_pickling_and_accelerate_prepare():
    accelerate = pytest.importorskip("accelerate")
    assert inspect.signature(DataLoader.__init__) == inspect.signature(torch.utils.data.DataLoader.__init__)
    loader = pickle.loads(pickle.dumps(DataLoader(range(4), 1, False, None, None, "auto")))
    loader.collate_fn = lambda _: torch.utils.data.get_worker_info().num_workers
    assert list(accelerate.data_loader.prepare_data_loader(loader, num_processes=2, process_index=0)) == [32, 32]


def test_invalid_worker_and_prefetch_options_raise(monkeypatch):
    with pytest.raises(ValueError, match="IterableDataset"):
        DataLoader(torch.utils.data.ChainDataset([]), num_workers="auto")
    for kind in DataLoader, Loader:
        with pytest.raises(TypeError, match='or "auto"'):
            kind(range(4), num_workers="many")
    for options in {"sampler": [0]}, {"batch_sampler": [[0]]}, {"persistent_workers": False}:
        with pytest.raises(ValueError, match="overlap_epochs"):
            Loader(range(4), overlap_epochs=True, **options)
    monkeypatch.setenv("SHARDFEED_PREFETCH_BYTES", "lots")
    with pytest.raises(ValueError, match="SHARDFEED_PREFETCH_BYTES"):
        list(Loader(range(4), num_workers=1))
    monkeypatch.setenv("SHARDFEED_SEEDS", "pytorch")
    with pytest.raises(ValueError, match="PyTorch's seeds"):
        DataLoader(range(4), num_workers="auto")


PROGRAM = """
import multiprocessing
from torch.utils.data import DataLoader, IterableDataset, dataloader, get_worker_info
import shardfeed

multiprocessing.set_start_method("fork")

class Endless(IterableDataset):
    def __iter__(self):
        return iter(int, 1)

class Own(DataLoader):
    def _get_iterator(self):
        return dataloader._SingleProcessDataLoaderIter(self)

def count_workers(rows):
    return getattr(get_worker_info(), "num_workers", 0)

for data, workers in (range(9), 0), (range(9), 1), (Endless(), 1):
    print(next(iter(DataLoader(data, num_workers=workers, collate_fn=count_workers))))
list(Own(range(2)))
kept = iter(shardfeed.Loader(range(9)))
next(kept)
"""


def test_python_m_shardfeed_applies_auto_and_prints_stats():
    command = [sys.executable, "-m", "shardfeed", "--workers=auto", "--seeds", "shardfeed", "-c", PROGRAM]
    done = subprocess.run(
        command, env={**os.environ, "SHARDFEED_STATS": "1"}, capture_output=True, text=True, check=True
    )
    assert done.stdout.split() == ["0", "32", "1"]
    assert done.stderr.count("after its last batch:\nTraining waited") == 4
    assert "--workers=auto is ignored" in done.stderr and "Using num_workers=1" in done.stderr
    assert "Own uses its own iterator" in done.stderr
    assert done.stderr.count("no effect on a DataLoader with num_workers=0") == 1
    assert "natively" not in done.stderr and "Pillow" not in done.stderr and "Traceback" not in done.stderr


@pytest.fixture
def submitted(monkeypatch):
    """Return a list that records the (epoch, batch number) of each task submitted to the worker pool."""
    steps, submit = [], Pool.submit
    monkeypatch.setattr(Pool, "submit", lambda pool, step, number: steps.append(step[:2]) or submit(pool, step, number))
    return steps


def test_overlap_epochs_prefetches_next_epoch_once(submitted):
    loader = Loader(Rows(6), num_workers=2, prefetch_factor=2, overlap_epochs=True)
    for epoch in range(3):
        loader.set_epoch(epoch)
        list(loader)
        assert submitted == [divmod(step, 6) for step in range(6 * epoch + 10)]
    loader.load_state_dict(loader.state_dict())
    list(loader)
    assert submitted.count((3, 0)) == 2
    loader.set_epoch(9)
    loader.set_epoch(4)
    list(loader)
    assert submitted.count((4, 0)) == 2


def test_overlap_epochs_has_no_effect_on_streams(submitted, tmp_path):
    (tmp_path / "rows.jsonl").write_text('{"id": 1}\n' * 50)
    list(Loader(Stream(tmp_path, length=6), collate_rows=list, num_workers=2, overlap_epochs=True))
    assert submitted == [(0, number) for number in range(6)]


@pytest.mark.parametrize("rows", [60, 100])
def test_auto_order_after_break_matches_pytorch_prefetching_64(rows):
    def run(kind, **options):
        loader = kind(range(rows), shuffle=True, generator=torch.Generator().manual_seed(0), **options)
        return [values(islice(loader, 4)) for _ in range(3)]

    assert run(DataLoader, num_workers="auto") == run(torch.utils.data.DataLoader, num_workers=1, prefetch_factor=64)


def test_advice_for_torch_dataloader_uses_command_line_flag():
    assert "--workers=auto" in advice_setup(torch.utils.data.DataLoader([0]), Settings()).for_waiting
    assert 'num_workers="auto"' in advice_setup(DataLoader([0]), Settings()).for_waiting


@pytest.mark.parametrize("seed", range(4))
def test_overlap_epochs_does_not_change_batches_or_state(seed):
    def run(**options):
        draws = random.Random(seed)
        loader = Loader(Rows([3, 13][seed % 2]), 2, **options)
        seen = [([], loader.state_dict())]
        moves = [
            lambda: None,
            lambda: loader.set_epoch(draws.randrange(3)),
            lambda: loader.skip(draws.randrange(3)),
            lambda: loader.load_state_dict(draws.choice(seen)[1]),
            lambda: seen.append((values(loader.epoch(draws.randrange(3), draws.randrange(2))), seen[-1][1])),
        ]
        for _ in range(40):
            draws.choice(moves)()
            seen += [(batch.tolist(), loader.state_dict()) for batch in islice(loader, draws.randrange(1, 12))]
        return seen

    assert run(num_workers=[2, "auto"][seed // 2], overlap_epochs=True) == run(num_workers=0)


@pytest.mark.parametrize("options, depth", [({"prefetch_bytes": 11 << 20}, 10), ({"prefetch_factor": 3}, 6), ({}, 30)])
def test_prefetch_depth_respects_configured_limits(options, depth, submitted, monkeypatch):
    override_pacer(monkeypatch, lambda: 0, lambda: 30)
    loader = Loader(Rows(40, lambda _: numpy.ones(1 << 20, "uint8")), num_workers=2, **options)
    assert max(len(submitted) - used for used, _ in enumerate(loader, 1)) == depth


def test_workers_prefetch_less_when_batches_grow(monkeypatch):
    used, asked = FORK.Value("i"), FORK.Event()

    def get(row):
        if row == 2:
            asked.wait(TIMEOUT_SECONDS)
        return row - used.value, numpy.ones(1 if row < 2 else 1 << 20, "uint8")

    override_pacer(monkeypatch, lambda: 0, lambda: 30)
    for used.value, (ahead, _) in enumerate(
        Loader(Rows(30, get), shuffle=False, num_workers=1, prefetch_bytes=1 << 20), 1
    ):
        if used.value == 2:
            asked.set()
            sum(range(10**7))
        assert ahead <= 3


def test_idle_workers_release_shared_memory():
    def shared_memory_bytes():
        links = [link for worker in loader._iterator._workers for link in os.scandir(f"/proc/{worker.pid}/fd")]
        files = [link.stat() for link in links if "shardfeed-worker" in os.readlink(link)]
        return sum({file.st_ino: 512 * file.st_blocks for file in files if file.st_ino not in inherited}.values())

    inherited = {link.stat().st_ino for link in os.scandir("/proc/self/fd")}
    loader = DataLoader(Rows(20, lambda row: numpy.full(1 << 20, row, "uint8")), num_workers=2, persistent_workers=True)
    for _ in range(2):
        for row, batch in enumerate(loader):
            assert (batch == row).all()
        eventually(lambda: 1 << 20 <= shared_memory_bytes() < 2 << 20)
        assert (batch == 19).all()


@BOTH_LOADERS
def test_stats_include_read_that_is_still_blocked(kind):
    mount = FORK.Event()
    loader = kind(Rows(2, lambda _: mount.wait()), num_workers=1)
    loop = threading.Thread(target=list, args=(loader,))
    loop.start()
    try:
        eventually(lambda: "I/O-bound" in loader.stats()["advice"] and loader.stats()["bottleneck"] == "user code")
        assert loader.stats()["wait_share"] == 1
    finally:
        mount.set()
        loop.join()


@BOTH_LOADERS
@pytest.mark.parametrize("workers", [0, 3])
def test_cpu_bound_dataset_is_not_reported_as_io_bound(kind, workers):
    loader = kind(Rows(24, lambda _: sum(range(10**6))), num_workers=workers)
    list(loader)
    assert "I/O-bound" not in loader.stats()["advice"] and loader.stats()["bottleneck"] == "user code"


def test_profiler_records_one_event_per_batch():
    batches = iter(Loader(range(9), num_workers=0))
    with torch.profiler.profile(activities=[torch.profiler.ProfilerActivity.CPU]) as profile:
        list(islice(batches, 3))
    assert [event.count for event in profile.key_averages() if "shardfeed.Loader" in event.key] == [3]
