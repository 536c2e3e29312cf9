"""Tests of the data stall benchmarks, `shardfeed bench --recipes=waits`. Grain runs only if installed."""

import dataclasses
import importlib.util
import os
import shutil
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path
from types import SimpleNamespace

import pytest

pytest.importorskip("psutil")
pytest.importorskip("datasets")
pytest.importorskip("torchvision")
sys.path.append(str(Path(__file__).parents[3] / "bench"))

from recipes import contest, meter, mount, pace, runner, s3, wait_data, waits
from recipes.recipe import Job


@pytest.fixture
def job(tmp_path):
    return Job(tmp_path, tmp_path, 0, True)


@pytest.fixture
def may_mount():
    """Skip the test unless this process can mount a FUSE file system."""
    if not os.access("/dev/fuse", os.W_OK) or subprocess.run(["unshare", "--mount", "true"]).returncode:
        pytest.skip("a mount needs root and /dev/fuse")


@pytest.mark.parametrize("recipe", waits.RECIPES, ids=lambda recipe: recipe.name)
def test_data_stall_benchmarks_produce_results(job, may_mount, recipe):
    result = contest.measure(dataclasses.replace(recipe, systems=recipe.systems[:2]), job, 1, {})
    if absent := result["missing"].keys() & {"sshfs", "rclone", "versitygw", "boto3"}:
        pytest.skip(f"it needs {absent}")
    assert result["missing"] == {}
    assert result["rows"]


@pytest.mark.parametrize("peer", [waits.BEST, "Grain", waits.THREAD_POOL])
@pytest.mark.parametrize("recipe", waits.READ_AHEAD, ids=lambda recipe: recipe.name)
def test_read_ahead_benchmarks_run_with_competing_loaders(job, request, recipe, peer):
    if recipe.name.endswith("sshfs"):
        request.getfixturevalue("may_mount")
    (system,) = (system for system in recipe.systems if system.name == peer)
    if peer == "Grain" and importlib.util.find_spec("grain") is None:  # in CI, importorskip would fail
        pytest.skip("Grain is not among the tests' requirements; bench/peers/setup installs it")
    pytest.importorskip(system.module)
    untuned = dataclasses.replace(system, settings=system.settings[:1])
    result = contest.measure(dataclasses.replace(recipe, systems=[untuned]), job, 1, {})
    if absent := result["missing"].keys() & {"sshfs", "boto3"}:
        pytest.skip(f"it needs {absent}")
    assert result["missing"] == {}
    assert [entry["name"] for entry in result["rows"][0]["systems"]] == [peer]


@pytest.mark.parametrize("dataset", [wait_data.FileImages, wait_data.HTTPImages, wait_data.S3Images])
def test_read_ahead_and_thread_pool_match_local_dataset(job, dataset):
    import torch

    if dataset is wait_data.S3Images:
        pytest.importorskip("boto3")
    wait_data.write_images(256, job, job.root)
    indices = [200, 3, 100, 40]
    torch.manual_seed(0)
    local = wait_data.CustomImages(job.root)
    expected = [local[index] for index in indices]
    with s3.serve_minimal(job.root):
        marked = wait_data.with_read_ahead(dataset, job.root)
        torch.manual_seed(0)
        torch.testing.assert_close([marked[index] for index in indices], expected)
        pooled = wait_data.ThreadPoolImages(dataset, job.root, threads=4)
        torch.manual_seed(0)
        torch.testing.assert_close(pooled.__getitems__(indices), expected)


def test_shardfeed_reads_ahead_with_two_workers(job):
    wait_data.write_images(256, job, job.root)
    make_loader = waits.read_ahead_loops(wait_data.FileImages)["shardfeed"].args[0]
    loader = make_loader(job.root)
    assert (len(list(loader)), loader.num_workers) == (8, 2)
    assert loader.stats()["read_ahead"]["reads"] > 0


def test_fake_s3_adds_latency_and_rejects_path_traversal(job):
    folder = job.root / "served"
    folder.mkdir()
    (folder / "inside").write_bytes(b"content")
    (job.root / "outside").write_bytes(b"private")
    with s3.serve_minimal(folder):
        endpoint, opener = os.environ["AWS_ENDPOINT_URL"], urllib.request.build_opener()
        began = time.monotonic()
        with opener.open(f"{endpoint}/bucket/inside") as response:
            assert response.read() == b"content"
        assert time.monotonic() - began >= s3.DELAY
        with pytest.raises(urllib.error.HTTPError, match="404"):
            opener.open(f"{endpoint}/bucket/../outside")


def test_stall_percentage_excludes_the_first_batch(job, monkeypatch):
    spent = []
    clock = SimpleNamespace(perf_counter=lambda: sum(spent), sleep=spent.append)
    monkeypatch.setattr(waits, "time", clock)
    monkeypatch.setattr(meter, "time", clock)
    sizes = iter([300, 320])
    monkeypatch.setattr(waits, "memory", lambda processes: SimpleNamespace(value=next(sizes)))
    turn = waits.train(
        lambda folder: map(spent.append, [7, 2, 0]), lambda batch: spent.append(1), 2, 3, job, job.root, lambda: 5e6
    )
    expected = {"lost": 9, "memory": 20, "wait": 25, "first batch": 7, "read before it": 5}
    assert {name: turn[name].value for name in expected} == expected
    assert contest.cost(turn) == 9


def test_stall_percentage_excludes_the_warmup_period(job, monkeypatch):
    spent = []
    clock = SimpleNamespace(perf_counter=lambda: sum(spent), sleep=spent.append)
    for module in waits, meter, pace:
        monkeypatch.setattr(module, "time", clock)
    monkeypatch.setattr(pace, "shuffled", lambda kind, costs: map(spent.append, costs))
    work = pace.loop(
        lambda folder: [70, 4, 4, 4, 2, 0], pace.SHARDFEED, steps=2, warm=10, pause=3, check=lambda batch: None
    )
    assert work(dataclasses.replace(job, tiny=False), job.root)["wait"].value == 25


@pytest.mark.parametrize("name", ["wait-epochs", "wait-computing"])
def test_worker_autotuning_benchmarks_produce_results(job, name):
    (recipe,) = (recipe for recipe in pace.RECIPES if recipe.name == name)
    result = contest.measure(dataclasses.replace(recipe, systems=recipe.systems[:1]), job, 1, {})
    assert result["missing"] == {}
    assert result["rows"]


@pytest.mark.parametrize(
    ("cuda", "reason"),
    [(None, "requires PyTorch built for CUDA 13"), ("13.0", "failed to build the simulated accelerator")],
)
def test_unavailable_simulated_accelerator_is_reported(job, monkeypatch, cuda, reason):
    monkeypatch.setattr("torch.accelerator", SimpleNamespace(is_available=lambda: False), raising=False)
    monkeypatch.setattr("torch.version.cuda", cuda)
    monkeypatch.setenv("PATH", str(job.root))
    with pytest.raises(runner.Failure, match=reason):
        pace.measure_pinning(pace.SHARDFEED, job, job.root)


def test_check_numbers_rejects_unshuffled_or_wrong_rows():
    rows = wait_data.Numbers(lambda number: None)
    numbers, squares = zip(*(rows[index] for index in range(64)))
    wait_data.check_numbers((numbers[::2], squares[::2]))
    with pytest.raises(ValueError, match="not shuffled"):
        wait_data.check_numbers((numbers[:32], squares[:32]))
    with pytest.raises(ValueError, match="rows are wrong"):
        wait_data.check_numbers((numbers[::2], squares[1::2]))


def test_mount_permission_error_is_reported(job, monkeypatch):
    libc = SimpleNamespace(unshare=lambda flags: -1)
    monkeypatch.setattr(mount, "ctypes", SimpleNamespace(CDLL=lambda *args, **options: libc, get_errno=lambda: 1))
    recipe = waits.scenario("name", "title", lambda job, folder: None, {"shardfeed": waits.index})
    assert "can't mount" in contest.measure(recipe, job, 1, {})["missing"]["shardfeed"]


def test_killed_benchmark_leaves_no_mount_behind(job, may_mount):
    def run(job):
        with mount.mounted(job, job.root) as (view, _):
            assert os.path.ismount(view)
            os.killpg(os.getpid(), signal.SIGKILL)  # kills this process and the FUSE server

    mount.build(job)
    with pytest.raises(runner.Failure, match="died"):
        runner.Runner(run, job, {}, spawn=False).turn()
    assert str(job.scratch) not in Path("/proc/self/mounts").read_text()


def test_check_rows_rejects_unshuffled_or_wrong_rows():
    rows = wait_data.token_rows(128, 8, "int32")
    wait_data.check_rows({"input_ids": rows[::2]})
    with pytest.raises(ValueError, match="not shuffled"):
        wait_data.check_rows({"input_ids": rows[:64]})
    with pytest.raises(ValueError, match="rows are wrong"):
        wait_data.check_rows({"input_ids": rows[::2, 1:]})


def test_benchmark_settings_are_passed_to_loader_and_dataset(job):
    loader = waits.dataloader(
        "torch.utils.data", lambda folder, num_proc: range(num_proc), 1, job.root, workers=2, num_proc=7
    )
    assert (loader.num_workers, len(loader)) == (2, 7)


@pytest.mark.skipif(not shutil.which("sshfs"), reason="it needs sshfs")
def test_sshfs_benchmark_runs_on_an_sshfs_mount(job, may_mount):
    def work(job, folder, bytes_read):
        return {"": waits.Figure(Path("/proc/self/mounts").read_text().count(f"{folder} fuse.sshfs"), "mounts")}

    recipe = waits.scenario("name", "title", lambda job, folder: None, {"shardfeed": work}, client="sshfs")
    assert contest.measure(recipe, job, 1, {})["rows"][0]["systems"][0]["values"] == [1]


def test_benchmark_is_skipped_if_sshfs_is_missing(job, monkeypatch):
    monkeypatch.setattr(mount, "PATH", str(job.root))
    recipe = waits.scenario("name", "title", lambda job, folder: None, {"shardfeed": waits.index}, client="sshfs")
    assert list(contest.measure(recipe, job, 1, {})["missing"]) == ["sshfs"]
