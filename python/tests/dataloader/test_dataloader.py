"""Tests for DataLoader's API and workers. test_dataloader_differential.py compares its batches with PyTorch's."""

import gc
import inspect
import multiprocessing
import os
import pickle
import re
import signal
import subprocess
import sys
import threading
from pathlib import Path

import numpy
import pytest

torch = pytest.importorskip("torch")

from noisy import Noisy, Stream, batches_to_lists, seed_all
from torch.utils.data import Subset, default_collate

import shardfeed
from shardfeed import DataLoader

TorchDataLoader = torch.utils.data.DataLoader


def test_api_matches_pytorch_dataloader():
    assert issubclass(DataLoader, TorchDataLoader) and DataLoader[int]
    assert inspect.signature(DataLoader) == inspect.signature(TorchDataLoader)
    assert "DataLoader" not in shardfeed.__all__
    loader = DataLoader(dataset=range(100), batch_size=10)
    assert (len(loader), len(loader.sampler), len(iter(loader))) == (10, 100, 10)
    list(loader)
    assert vars(loader).keys() == vars(TorchDataLoader(range(100))).keys()
    assert batches_to_lists(pickle.loads(pickle.dumps(loader))) == batches_to_lists(loader)
    with pytest.raises(AttributeError, match="has no attribute 'Dataloader'"):
        shardfeed.Dataloader  # noqa: B018


def test_no_sharding_or_workers_by_default(monkeypatch):
    class PidDataset(Noisy):
        value = 1

        def __getitem__(self, row):
            return self.value * os.getpid()

    for name, value in {"RANK": "1", "WORLD_SIZE": "2", "LOCAL_RANK": "1"}.items():
        monkeypatch.setenv(name, value)
    loader = DataLoader(PidDataset(), 22)
    assert batches_to_lists(loader) == [[os.getpid()] * 22]
    loader.dataset.value = 0
    assert batches_to_lists(loader) == [[0] * 22]


class LargeSampleDataset:
    def __len__(self):
        return 12

    def __getitem__(self, row):
        return {
            "tensor": torch.full((3, 64, 64), float(row)),
            "array": numpy.full(9000, row),
            "row": row,
            "name": str(row),
        }


@pytest.mark.parametrize("data", [LargeSampleDataset(), Subset(LargeSampleDataset(), range(1, 12))])
@pytest.mark.parametrize("collate", [None, lambda samples: default_collate(samples)])
def test_large_batches_stay_valid_after_loader_is_deleted(data, collate):
    loader = DataLoader(data, 2, num_workers=1, collate_fn=collate, persistent_workers=True)
    kept = [*loader, *loader]
    mapped = re.findall(r"/dev/shm/[^/\n]+$", Path("/proc/self/maps").read_text(), re.MULTILINE)
    assert not [name for name in mapped if os.path.exists(name)]  # such a file would outlive a killed process
    del loader
    for got, want in zip(kept, [*TorchDataLoader(data, 2), *TorchDataLoader(data, 2)]):
        assert got.pop("name") == want.pop("name")
        torch.testing.assert_close(got, want)


@pytest.mark.parametrize("kind", [torch.Tensor, numpy.ndarray, int])
def test_default_collate_fn_map_is_respected(kind, monkeypatch):
    monkeypatch.setitem(
        torch.utils.data._utils.collate.default_collate_fn_map, kind, lambda values, collate_fn_map: "own"
    )
    batch = next(iter(DataLoader(LargeSampleDataset(), 2, num_workers=1)))
    assert batch[{torch.Tensor: "tensor", numpy.ndarray: "array", int: "row"}[kind]] == "own"


def snapshot_resources():
    return len(os.listdir("/proc/self/fd")), threading.active_count(), multiprocessing.active_children()


class FailingDataset(Noisy):
    def __getitem__(self, row):
        if row == 5:
            raise KeyError("five")
        return row


@pytest.mark.parametrize("ending", ["end", "break", "error", "persistent"])
def test_iteration_leaks_no_files_threads_or_processes(ending):
    gc.collect()
    gc.disable()
    try:
        before = snapshot_resources()
        loader = DataLoader(
            FailingDataset() if ending == "error" else Noisy(),
            2,
            num_workers=2,
            persistent_workers=ending == "persistent",
        )
        try:
            assert len(batches_to_lists(loader, 2 if ending == "break" else None)) in (2, 11)
        except KeyError as error:
            assert "Caught KeyError in DataLoader worker process 0" in str(error) and "row 5" in str(error)
        if ending == "persistent":
            del loader
        assert snapshot_resources() == before
    finally:
        gc.enable()


def test_dead_worker_raises_and_next_epoch_recovers():
    class CrashingDataset(Noisy):
        dies = True

        def __getitem__(self, row):
            if row == 7 and self.dies:
                os.kill(os.getpid(), signal.SIGKILL)
            return row

    loader = DataLoader(CrashingDataset(), 2, num_workers=2, persistent_workers=True)
    with pytest.raises(RuntimeError, match=r"DataLoader worker \(pid\(s\) \d+\) exited unexpectedly\..*SIGKILL.*row 7"):
        list(loader)
    loader.dataset.dies = False
    assert len(list(loader)) == 11


def test_iteration_can_continue_after_timeout():
    gate = multiprocessing.Event()

    class BlockingDataset(Noisy):
        def __getitem__(self, row):
            assert gate.wait(60)
            return row

    batches = iter(DataLoader(BlockingDataset(), 11, num_workers=1, timeout=0.2))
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


def test_workers_flush_multiprocessing_queue_before_exit():
    queue = multiprocessing.Queue()
    list(
        DataLoader(range(3), num_workers=1, collate_fn=lambda rows: queue.put([str(n) for n in range(1000 * rows[0])]))
    )
    assert [len(queue.get(timeout=60)) for _ in range(3)] == [0, 1000, 2000]


def test_unpicklable_batch_raises_and_iteration_continues():
    batches = iter(DataLoader(range(2), num_workers=1, collate_fn=lambda rows: rows[0] or threading.Lock()))
    with pytest.raises(TypeError, match="pickling the result of batch 0"):
        next(batches)
    assert list(batches) == [1]


def test_stats_report_batch_count_and_bottleneck():
    loader = DataLoader(Noisy(), 4)
    assert loader.stats()["bottleneck"] == "none"
    list(loader)
    stats = loader.stats()
    assert stats.keys() == shardfeed.Loader([1], as_="numpy").stats().keys()
    assert (stats["batches"], stats["bottleneck"]) == (6, "user code") and stats["user_code"] > 0
    assert "num_workers" in str(stats)


def test_profiler_records_dataloader_events():
    with torch.profiler.profile(activities=[torch.profiler.ProfilerActivity.CPU]) as profile:
        list(DataLoader(range(2)))
    assert any("enumerate(DataLoader)" in event.name for event in profile.events())


@pytest.mark.parametrize("data", [Noisy(), Stream()])
@pytest.mark.parametrize("persistent", [False, True])
def test_windows_fallback_to_pytorch_workers_gives_same_batches(data, persistent, monkeypatch):
    def run():
        seed_all(0)
        loader = DataLoader(data, 3, shuffle=isinstance(data, Noisy), num_workers=2, persistent_workers=persistent)
        first = batches_to_lists(loader, 3)
        loader.load_state_dict(loader.state_dict())
        return first, batches_to_lists(loader), batches_to_lists(loader, 2), batches_to_lists(loader)

    want = run()
    monkeypatch.setattr("shardfeed._dataloader.fetchers.worker_fetcher.is_unix", lambda: False)
    monkeypatch.delattr("shardfeed._dataloader.fetchers.worker_fetcher.Pool")
    assert run() == want
    with pytest.raises(KeyError, match="five"):
        list(DataLoader(FailingDataset(), num_workers=1))


def test_spawned_worker_runs_and_exits_cleanly_without_fork(tmp_path):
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


@pytest.mark.parametrize("second", [-1, -(2**63), 2**63 - 1, 2**63, True, 0.5, None], ids=repr)
def test_integers_are_collated_as_in_pytorch(second):
    def outcome(loader_class):
        try:
            [[column]] = loader_class([(1,), (second,)], 2)
        except (RuntimeError, TypeError, ValueError) as error:
            return type(error)
        return column.dtype, column.tolist()

    assert outcome(DataLoader) == outcome(torch.utils.data.DataLoader)
