"""Tests that cluster failures never change batches, and that mismatched workers and bad options are reported."""

import importlib
import multiprocessing
import os
import random
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

torch = pytest.importorskip("torch")
pytest.importorskip("distributed")

import faults
import remote_helpers
from dask_cluster import FORK
from remote_helpers import (
    FunctionDataset,
    RandomDataset,
    assert_matches_local,
    wait_until,
    is_running,
    make_loader,
    machine_name_setup,
    capture_warnings,
    snapshot,
    read_batches,
    reader_pids,
)


cluster = remote_helpers.cluster
REMOTE = "shardfeed._dataloader.remote"


def test_killed_worker_does_not_change_batches(cluster, tmp_path):
    cluster.add()
    victim = cluster.add(2, machine_name_setup("victim"))
    assert_matches_local(RandomDataset(96, tmp_path), cluster.address, at={8: lambda: os.kill(victim, signal.SIGKILL)})
    assert reader_pids(tmp_path)
    wait_until(lambda: not any(map(is_running, reader_pids(tmp_path))))


def test_frozen_worker_does_not_change_batches(cluster, monkeypatch):
    monkeypatch.setattr(f"{REMOTE}.dispatch._MIN_OVERDUE_SECONDS", 1)
    cluster.add()
    victim = cluster.add()
    assert_matches_local(
        RandomDataset(160), cluster.address, at={16: lambda: os.kill(victim, signal.SIGSTOP)}, timeout=120
    )


def test_new_worker_takes_over_after_only_worker_dies(cluster):
    def sample(row):
        if "MACHINE" in os.environ:
            os.kill(victim, signal.SIGKILL)
        return row, random.random()

    victim = cluster.add(1, machine_name_setup("victim"))
    client = cluster.client()
    wanted = read_batches(make_loader(FunctionDataset(sample)))
    batches = iter(make_loader(FunctionDataset(sample), client, timeout=120))
    wait_until(lambda: not client.nthreads())
    cluster.add()
    assert list(map(snapshot, batches)) == wanted


def test_single_crash_is_retried(cluster, tmp_path):
    def sample(row):
        if "MACHINE" in os.environ and not os.listdir(tmp_path):
            (tmp_path / "crashed").touch()
            os._exit(1)
        return random.random()

    cluster.add(1, machine_name_setup("a"))
    assert_matches_local(FunctionDataset(sample), cluster.address)
    assert os.listdir(tmp_path)


@pytest.mark.parametrize("in_order", [True, False])
def test_batch_that_always_crashes_is_not_delivered(cluster, in_order):
    worker = cluster.add(2, machine_name_setup("a"))
    dataset = FunctionDataset(lambda row: os._exit(1) if row == 37 and "MACHINE" in os.environ else row, 48)
    loader, got = make_loader(dataset, cluster.address, shuffle=False, in_order=in_order), []
    batches = iter(loader)
    with pytest.raises(RuntimeError, match="batch 9.*row 37"):
        got.extend(batches)
    with pytest.raises(RuntimeError):
        next(batches)
    resumed = make_loader(dataset, shuffle=False, in_order=in_order)
    resumed.load_state_dict(loader.state_dict())
    assert sorted(torch.cat([*got, *resumed]).tolist()) == list(range(48))
    assert is_running(worker)


@pytest.mark.parametrize("bad", [1, 5, 17])
def test_accelerate_loses_no_prefetched_batch(cluster, bad):
    prepare = pytest.importorskip("accelerate").Accelerator(cpu=True).prepare
    cluster.add(1, machine_name_setup("a"))
    dataset = FunctionDataset(lambda row: os._exit(1) if row == bad and "MACHINE" in os.environ else row, 32)
    loader, got = prepare(make_loader(dataset, cluster.address, shuffle=False)), []
    with pytest.raises(RuntimeError, match=f"row {bad}"):
        got.extend(loader)
    resumed = prepare(make_loader(dataset, shuffle=False))
    resumed.load_state_dict(loader.state_dict())
    assert torch.cat([*got, *resumed]).tolist() == list(range(32))


def test_loader_recovers_from_hang_in_first_batch(cluster, tmp_path, monkeypatch):
    def sample(row):
        if "MACHINE" in os.environ and not os.listdir(tmp_path):
            (tmp_path / "hung").touch()
            signal.pause()
        return random.random()

    monkeypatch.setattr(f"{REMOTE}.worker_setup._FINGERPRINT_SECONDS", 1)
    cluster.add(1, machine_name_setup("a"))
    assert_matches_local(FunctionDataset(sample), cluster.address, timeout=120)
    assert os.listdir(tmp_path)


def test_scheduler_death_raises_and_state_is_resumable(cluster):
    cluster.add()
    wanted = read_batches(make_loader(RandomDataset(96)))
    loader = make_loader(RandomDataset(96), cluster.address)
    batches = map(snapshot, loader)
    got = [next(batches) for _ in range(3)]
    os.kill(cluster.scheduler, signal.SIGKILL)
    with pytest.raises(RuntimeError, match="Cannot reach the Dask scheduler"):
        got.extend(batches)
    resumed = make_loader(RandomDataset(96))
    resumed.load_state_dict(loader.state_dict())
    assert got + read_batches(resumed) == wanted


def test_empty_cluster_warns_and_times_out(cluster, monkeypatch):
    monkeypatch.setattr(f"{REMOTE}.pool.EMPTY_SECONDS", 0)
    with pytest.warns(UserWarning, match="has no workers"), pytest.raises(RuntimeError, match="timed out after 1 s"):
        read_batches(make_loader(RandomDataset(), cluster.address, timeout=1))


def assert_cleaned_up(cluster, log):
    client = cluster.client()
    wait_until(lambda: not client.run_on_scheduler(lambda dask_scheduler: len(dask_scheduler.tasks)))
    wait_until(lambda: not any(map(is_running, reader_pids(log))))
    assert reader_pids(log) and client.submit(abs, -1).result() == 1


def test_scheduler_records_do_not_grow(cluster):
    def records(dask_scheduler):
        spans = dask_scheduler.extensions["spans"].spans.values()
        return sum(len(span.groups) + len((span.metadata or {}).get("collections", ())) for span in spans)

    cluster.add()
    client, counts = cluster.client(), []
    at = dict.fromkeys([8, 40], lambda: counts.append(client.run_on_scheduler(records)))
    read_batches(make_loader(RandomDataset(192), cluster.address, num_workers=1, prefetch_factor=1), at=at)
    assert counts == [1, 1]


def test_idle_dataset_is_dropped_and_sent_again(cluster, tmp_path):
    cluster.add(2, machine_name_setup("a") + f"from {REMOTE} import host; host.IDLE_SECONDS = 1")
    at = {2: lambda: wait_until(lambda: not any(map(is_running, reader_pids(tmp_path))))}
    with assert_matches_local(RandomDataset(64, tmp_path), cluster.address, at=at) as loader:
        for _ in loader:
            break
    assert_cleaned_up(cluster, tmp_path)


def test_killed_program_leaves_no_stuck_child(cluster, tmp_path):
    cluster.add(1, machine_name_setup("a"))
    logged = RandomDataset(log=tmp_path)
    dataset = FunctionDataset(lambda row: (logged[row], signal.pause()))
    program = FORK.Process(target=lambda: read_batches(make_loader(dataset, cluster.address)))
    program.start()
    try:
        wait_until(lambda: reader_pids(tmp_path))
    finally:
        program.kill()
        program.join()
    assert_cleaned_up(cluster, tmp_path)


def test_worker_with_different_results_warns(cluster):
    cluster.add(1, machine_name_setup("a"))
    (address,) = cluster.client().nthreads()
    cluster.add()
    with capture_warnings() as messages:
        read_batches(make_loader(FunctionDataset(lambda row: "MACHINE" in os.environ), cluster.address), 2)
    assert len(messages) == 1 and address in messages[0] and "different values" in messages[0]


@pytest.mark.parametrize("folder, module, text", [("site-packages", "clips", "version"), ("src", "cuts", "source")])
def test_worker_with_different_code_warns(cluster, tmp_path, monkeypatch, folder, module, text):
    for last in 14, 15:
        path = tmp_path / str(last) / folder
        path.mkdir(parents=True)
        (path / f"{module}.py").write_text(f"__version__ = '{last}'\ndef sample(row): return min(row, {last})")
    cluster.add(1, f"import sys; sys.path.insert(0, '{tmp_path}/14/{folder}'); import {module}")
    monkeypatch.syspath_prepend(path)
    with pytest.warns(UserWarning, match=f"{text} of {module}"):
        read_batches(
            make_loader(FunctionDataset(importlib.import_module(module).sample), cluster.address, shuffle=False)
        )


@pytest.mark.parametrize(
    "setup, text",
    [
        ("import sys; sys.modules['remote_helpers'] = None", "Cannot load the Dataset"),
        (f"from {REMOTE} import host; host.RELEASE = 'Python 2'", "has Python 2"),
    ],
)
def test_incompatible_worker_raises(cluster, setup, text):
    cluster.add(1, setup)
    loader = make_loader(RandomDataset(), cluster.address)
    with pytest.raises(RuntimeError, match=text):
        read_batches(loader)
    assert "at batch 0" in repr(loader)


def test_unsupported_loader_configurations_raise(cluster):
    with pytest.raises(ValueError, match="IterableDataset"):
        make_loader(torch.utils.data.ChainDataset([]), cluster.address, shuffle=False)
    for workers in 0, "auto":
        with pytest.raises(ValueError, match="Set num_workers"):
            make_loader(RandomDataset(), cluster.address, num_workers=workers)
    with pytest.raises(TypeError, match="must be a Dask Client"):
        make_loader(RandomDataset(), ThreadPoolExecutor())
    dataset = RandomDataset()
    for value in threading.Lock(), multiprocessing.Value("i"), torch.zeros(1).share_memory_():
        dataset.value = value
        with pytest.raises(TypeError, match="cannot be sent to other machines"):
            iter(make_loader(dataset, cluster.address, persistent_workers=True))


def test_executor_supports_skip_bad_but_not_restart_workers(cluster):
    cluster.add(1)
    dataset = faults.Rows({faults.BAD: "raise"})
    with pytest.warns(UserWarning, match="Skipping row 37"):
        remote = faults.samples_of(faults.seeded_loader(dataset, executor=cluster.address, skip_bad=1))
    assert remote == faults.samples_of(faults.seeded_loader(dataset, skip_bad=1))
    with pytest.raises(ValueError, match="Cannot use restart_workers .* executor"):
        faults.seeded_loader(dataset, executor=cluster.address, restart_workers=True)
