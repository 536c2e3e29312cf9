"""Tests for executors on realistic clusters, with nannies, conflicting packages, competing jobs and faulty hosts."""

import importlib
import os
import random
import resource
import signal
import subprocess
import sys

import numpy as np
import pytest

torch = pytest.importorskip("torch")
distributed = pytest.importorskip("distributed")

import remote_helpers
import shardfeed
from dask_cluster import HOST
from remote_helpers import (
    FunctionDataset,
    RandomDataset,
    assert_matches_local,
    wait_until,
    make_loader,
    machine_name_setup,
    capture_warnings,
    read_batches,
)

cluster = remote_helpers.cluster


def test_project_module_shadows_installed_module(cluster, tmp_path, monkeypatch):
    for folder, result in ("installed", "0"), ("project", "row"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "shadowed.py").write_text(f"def sample(row): return {result}")
    cluster.add(1, f"import sys; sys.path.append('{tmp_path}/installed')")
    monkeypatch.syspath_prepend(tmp_path / "project")
    assert_matches_local(FunctionDataset(importlib.import_module("shadowed").sample), cluster.address)


def test_dataset_can_read_dask_array(cluster):
    array = pytest.importorskip("dask.array").arange(16, chunks=4)
    cluster.add()
    assert (
        torch.cat(list(make_loader(FunctionDataset(lambda row: int(array[row])), cluster.address, timeout=120))).sum()
        == 120
    )


@pytest.mark.skipif(sys.platform != "linux", reason="the nanny's setting is for glibc")
def test_dask_nanny_does_not_cause_excess_page_faults(cluster, tmp_path):
    def page_faults(row):
        before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
        arrays = [np.ones(1 << 20, "uint8") for _ in range(16)]
        del arrays
        return resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before

    # This keeps the nanny and its worker on loopback, like dask_cluster.own_address.
    (tmp_path / "sitecustomize.py").write_text(
        f"import distributed; distributed.utils._get_ip = lambda *a, **k: {HOST!r}"
    )
    variables = dict(os.environ, PYTHONPATH=os.pathsep.join([str(tmp_path), *sys.path]))
    flags = f"--host {HOST} --no-dashboard --dashboard-address {HOST}:0 --nthreads 1 --local-directory .".split()
    command = [sys.executable, "-m", "dask", "worker", cluster.address, *flags]
    with subprocess.Popen(command, env=variables, cwd=tmp_path) as nanny, capture_warnings():
        try:
            assert (
                torch.cat(list(make_loader(FunctionDataset(page_faults), cluster.address, timeout=240))).median() < 100
            )
        finally:
            nanny.terminate()


def test_in_process_scheduler_leaves_random_state_unchanged(cluster):
    options = {"host": HOST, "protocol": "tcp://", "dashboard_address": f"{HOST}:0"}
    with distributed.LocalCluster(n_workers=0, scheduler_kwargs={"dashboard": False}, **options) as own:
        cluster.address = own.scheduler_address
        cluster.add()
        with cluster.client(direct_to_workers=False) as client:
            loader = make_loader(range(16), client)
            before = random.getstate()
            assert len(read_batches(loader)) == 4 and random.getstate() == before


def test_crashing_worker_is_avoided_in_later_epochs(cluster, tmp_path):
    def sample(row):
        if "MACHINE" in os.environ:
            (tmp_path / str(os.getpid())).touch()
            os._exit(1)
        return row, random.random()

    cluster.add(1, machine_name_setup("bad"))
    cluster.add()
    wanted = read_batches(make_loader(FunctionDataset(sample)), 2)
    loader = make_loader(FunctionDataset(sample), cluster.address)
    with pytest.warns(UserWarning, match="will avoid the Dask worker"):
        first = read_batches(loader)
    crashes = set(tmp_path.iterdir())
    assert first + read_batches(loader) == wanted
    assert set(tmp_path.iterdir()) == crashes


@pytest.mark.parametrize("state", ["paused", "occupied"])
def test_an_unavailable_worker_is_not_used(cluster, state):
    cluster.add()
    client = cluster.client()
    if state == "paused":
        client.run(lambda dask_worker: setattr(dask_worker, "status", distributed.core.Status.paused))
        wait_until(lambda: not client.sync(client.scheduler.ncores_running))
    else:
        distributed.fire_and_forget(client.submit(signal.pause, workers=list(client.nthreads())))
        wait_until(lambda: any(client.processing().values()))
    cluster.add()
    assert_matches_local(RandomDataset(), cluster.address, timeout=120)


def test_frozen_worker_is_avoided_in_next_epoch(cluster, monkeypatch):
    cluster.add()
    victim = cluster.add()
    loader = make_loader(range(160), cluster.address, timeout=120)
    with monkeypatch.context() as patch:
        patch.setattr("shardfeed._dataloader.remote.dispatch._MIN_OVERDUE_SECONDS", 3)
        first = read_batches(loader, at={16: lambda: os.kill(victim, signal.SIGSTOP)})
    assert first + read_batches(loader) == read_batches(make_loader(range(160)), 2)


def test_remote_write_seeds_captured_random_function(cluster, tmp_path):
    def noise(row, draw=random.uniform):
        return {"noise": draw(0, 1)}

    cluster.add()
    rows = [{"id": row} for row in range(40)]
    shardfeed.write(tmp_path / "local", rows, transform=noise, num_workers=0)
    shardfeed.write(tmp_path / "tasks", rows, transform=noise, executor=cluster.client(), tasks=4)
    assert list(shardfeed.Dataset(tmp_path / "tasks")) == list(shardfeed.Dataset(tmp_path / "local"))
