"""Tests for DataLoader's API and workers. test_dataloader_differential.py compares its batches with PyTorch's."""

import gc
import inspect
import multiprocessing
import os
import pickle
import signal
import subprocess
import sys
import threading

import numpy
import pytest

torch = pytest.importorskip("torch")

from noisy import Noisy, Stream, lists, seed_all
from torch.utils.data import Subset, default_collate

import shardfeed
from shardfeed import DataLoader

STOCK = torch.utils.data.DataLoader


def test_class():
    assert issubclass(DataLoader, STOCK) and DataLoader[int]
    assert inspect.signature(DataLoader) == inspect.signature(STOCK)
    assert "DataLoader" not in shardfeed.__all__
    loader = DataLoader(dataset=range(100), batch_size=10)
    assert (len(loader), len(loader.sampler), len(iter(loader))) == (10, 100, 10)
    list(loader)
    assert vars(loader).keys() == vars(STOCK(range(100))).keys()
    assert lists(pickle.loads(pickle.dumps(loader))) == lists(loader)
    with pytest.raises(AttributeError, match="has no attribute 'Dataloader'"):
        shardfeed.Dataloader  # noqa: B018


def test_nothing_is_sharded_or_started_unasked(monkeypatch):
    class Where(Noisy):
        value = 1

        def __getitem__(self, row):
            return self.value * os.getpid()

    for name, value in {"RANK": "1", "WORLD_SIZE": "2", "LOCAL_RANK": "1"}.items():
        monkeypatch.setenv(name, value)
    loader = DataLoader(Where(), 22)
    assert lists(loader) == [[os.getpid()] * 22]
    loader.dataset.value = 0
    assert lists(loader) == [[0] * 22]


class Large:
    def __len__(self):
        return 12

    def __getitem__(self, row):
        return {
            "tensor": torch.full((3, 64, 64), float(row)),
            "array": numpy.full(9000, row),
            "row": row,
            "name": str(row),
        }


@pytest.mark.parametrize("data", [Large(), Subset(Large(), range(1, 12))])
@pytest.mark.parametrize("collate", [None, lambda samples: default_collate(samples)])
def test_large_batches_stay_while_they_are_kept(data, collate):
    before = set(os.listdir("/dev/shm"))
    loader = DataLoader(data, 2, num_workers=1, collate_fn=collate, persistent_workers=True)
    kept = [*loader, *loader]
    assert set(os.listdir("/dev/shm")) <= before
    del loader
    for got, want in zip(kept, [*STOCK(data, 2), *STOCK(data, 2)]):
        assert got.pop("name") == want.pop("name")
        torch.testing.assert_close(got, want)


@pytest.mark.parametrize("kind", [torch.Tensor, numpy.ndarray, int])
def test_collator_that_the_program_has_registered(kind, monkeypatch):
    monkeypatch.setitem(
        torch.utils.data._utils.collate.default_collate_fn_map, kind, lambda values, collate_fn_map: "own"
    )
    batch = next(iter(DataLoader(Large(), 2, num_workers=1)))
    assert batch[{torch.Tensor: "tensor", numpy.ndarray: "array", int: "row"}[kind]] == "own"


def resources():
    return len(os.listdir("/proc/self/fd")), threading.active_count(), multiprocessing.active_children()


class Failing(Noisy):
    def __getitem__(self, row):
        if row == 5:
            raise KeyError("five")
        return row


@pytest.mark.parametrize("ending", ["end", "break", "error", "persistent"])
def test_nothing_outlives_a_loop(ending):
    gc.collect()
    gc.disable()
    try:
        before = resources()
        loader = DataLoader(
            Failing() if ending == "error" else Noisy(), 2, num_workers=2, persistent_workers=ending == "persistent"
        )
        try:
            assert len(lists(loader, 2 if ending == "break" else None)) in (2, 11)
        except KeyError as error:
            assert "Caught KeyError in DataLoader worker process 0" in str(error) and "row 5" in str(error)
        if ending == "persistent":
            del loader
        assert resources() == before
    finally:
        gc.enable()


def test_dead_worker():
    class Dying(Noisy):
        dies = True

        def __getitem__(self, row):
            if row == 7 and self.dies:
                os.kill(os.getpid(), signal.SIGKILL)
            return row

    loader = DataLoader(Dying(), 2, num_workers=2, persistent_workers=True)
    with pytest.raises(RuntimeError, match=r"DataLoader worker \(pid\(s\) \d+\) exited unexpectedly\..*SIGKILL.*row 7"):
        list(loader)
    loader.dataset.dies = False
    assert len(list(loader)) == 11


def test_goes_on_after_a_timeout():
    gate = multiprocessing.Event()

    class Slow(Noisy):
        def __getitem__(self, row):
            assert gate.wait(60)
            return row

    batches = iter(DataLoader(Slow(), 11, num_workers=1, timeout=0.2))
    with pytest.raises(RuntimeError, match=r"DataLoader timed out after 0.2 seconds\. Worker 0"):
        next(batches)
    gate.set()
    got = []
    while len(got) < 22:
        try:
            got += next(batches).tolist()
        except RuntimeError as error:  # a busy machine may cause further timeouts
            assert "timed out" in str(error)
    assert got == list(range(22))


def test_what_workers_put_into_a_queue_arrives():
    queue = multiprocessing.Queue()
    list(
        DataLoader(range(3), num_workers=1, collate_fn=lambda rows: queue.put([str(n) for n in range(1000 * rows[0])]))
    )
    assert [len(queue.get(timeout=60)) for _ in range(3)] == [0, 1000, 2000]


def test_batch_that_cannot_be_pickled():
    batches = iter(DataLoader(range(2), num_workers=1, collate_fn=lambda rows: rows[0] or threading.Lock()))
    with pytest.raises(TypeError, match="pickling the result of batch 0"):
        next(batches)
    assert list(batches) == [1]


def test_stats():
    loader = DataLoader(Noisy(), 4)
    assert loader.stats()["bottleneck"] == "none"
    list(loader)
    stats = loader.stats()
    assert stats.keys() == shardfeed.Loader([1], as_="numpy").stats().keys()
    assert (stats["batches"], stats["bottleneck"]) == (6, "user code") and stats["user_code"] > 0
    assert "num_workers" in str(stats)


def test_profiler_sees_the_loader():
    with torch.profiler.profile(activities=[torch.profiler.ProfilerActivity.CPU]) as profile:
        list(DataLoader(range(2)))
    assert any("enumerate(DataLoader)" in event.name for event in profile.events())


@pytest.mark.parametrize("data", [Noisy(), Stream()])
@pytest.mark.parametrize("persistent", [False, True])
def test_on_workers_of_torch_on_windows(data, persistent, monkeypatch):
    def run():
        seed_all(0)
        loader = DataLoader(data, 3, shuffle=isinstance(data, Noisy), num_workers=2, persistent_workers=persistent)
        first = lists(loader, 3)
        loader.load_state_dict(loader.state_dict())
        return first, lists(loader), lists(loader, 2), lists(loader)

    want = run()
    monkeypatch.setattr("shardfeed._dataloader.fetchers.worker_fetcher.is_unix", lambda: False)
    monkeypatch.delattr("shardfeed._dataloader.fetchers.worker_fetcher.Pool")
    assert run() == want
    with pytest.raises(KeyError, match="five"):
        list(DataLoader(Failing(), num_workers=1))


def test_spawned_worker_and_exit(tmp_path):
    (tmp_path / "program.py").write_text(
        "import os, sys, torch\n"
        "del os.register_at_fork, os.fork  # as on Windows\n"
        "from shardfeed import DataLoader\n"
        "def size(rows): return rows, len(torch.utils.data.get_worker_info().dataset)\n"
        "if __name__ == '__main__':\n"
        "    batches = iter(DataLoader(range(9), 2, num_workers=1, collate_fn=size, multiprocessing_context='spawn'))\n"
        "    print(next(batches))\n"
    )
    done = subprocess.run([sys.executable, tmp_path / "program.py"], capture_output=True, text=True)
    assert (done.stdout, done.stderr, done.returncode) == ("([0, 1], 9)\n", "", 0)
