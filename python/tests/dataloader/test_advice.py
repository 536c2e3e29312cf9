"""Tests that a real loader with a given bottleneck reports the matching advice in stats().

Sleeping simulates slow storage, or a training step on a GPU. Other files test the advice about samplers and shards
(test_reports.py), downloads (loader/test_stats.py), transforms that run in Python
(images/test_dataloader_native.py) and mounts (bench/test_mount_advice.py).
"""

import os
import subprocess
import sys
import threading
import time

import numpy
import pytest
import torch
from file_server import Files, Server
from test_pace import BOTH_LOADERS, Rows

import shardfeed
from shardfeed import DataLoader, Loader, Stream
from shardfeed._running import stats
from shardfeed._pace import procfs, usage

TIMEOUT_SECONDS = 60  # seconds

pytestmark = pytest.mark.filterwarnings("ignore:This DataLoader will create")


def simulate_slow_read(row):
    time.sleep(0.02)
    return row


def burn_cpu(row):
    sum(range(500_000))
    return row


def assert_advice(loader, *fragments, train=lambda step: None):
    """Run epochs until loader.stats()["advice"] contains every fragment, or fail after a timeout.

    Retrying is necessary because a short run on a busy machine may really have a different bottleneck.
    """
    deadline = time.monotonic() + TIMEOUT_SECONDS
    with loader:
        while True:
            for step, _ in enumerate(loader):
                train(step)
            advice = loader.stats()["advice"]
            if all(fragment in advice for fragment in fragments):
                return
            assert time.monotonic() < deadline, advice


@pytest.fixture
def two_cores(monkeypatch):
    monkeypatch.setenv("GOMAXPROCS", "2")


@BOTH_LOADERS
def test_advice_when_loader_is_not_the_bottleneck(kind, monkeypatch):
    steps = []
    # Make each training step appear to take a minute.
    monkeypatch.setattr(stats, "perf_counter", lambda: time.perf_counter() + 60 * len(steps))
    assert_advice(kind(range(12), num_workers=0), "not the bottleneck", train=steps.append)


@BOTH_LOADERS
def test_advice_when_too_few_batches_were_measured(kind):
    loader = kind(Rows(2, simulate_slow_read), num_workers=0)
    list(loader)
    assert "too few batches" in loader.stats()["advice"]


class SlowIterableDataset(torch.utils.data.IterableDataset):
    def __init__(self, count):
        self.count = count

    def __iter__(self):
        return map(simulate_slow_read, range(self.count))


@pytest.mark.parametrize(
    "make, fix",
    [
        (lambda rows: Loader(rows, num_workers=2), "; set persistent_workers=True"),
        (lambda rows: Loader(rows, num_workers=2, persistent_workers=True), "; set overlap_epochs=True"),
        (
            lambda rows: Loader(rows, sampler=range(2), num_workers=2, persistent_workers=True),
            "remove the custom sampler",
        ),
        (lambda rows: DataLoader(rows, num_workers=2), "set persistent_workers=True"),
        (lambda rows: DataLoader(rows, num_workers=2, persistent_workers=True), "; use shardfeed.Loader with overlap"),
        (
            lambda rows: DataLoader(SlowIterableDataset(1), num_workers=2, persistent_workers=True),
            "; make epochs longer",
        ),
    ],
)
def test_advice_for_short_epochs(make, fix):
    assert_advice(
        make(Rows(2, simulate_slow_read)),
        "each epoch starts with an empty prefetch queue",
        fix,
        train=simulate_slow_read,
    )


@BOTH_LOADERS
def test_advice_for_slow_samples(kind):
    rows = Rows(48, lambda row: time.sleep(0.2 * (row % 24 == 12)) or row)
    loader = kind(rows, shuffle=False, num_workers=4, prefetch_factor=1, persistent_workers=True)
    assert_advice(loader, "slow samples", "set prefetch_factor=8", train=lambda step: time.sleep(0.01))


@BOTH_LOADERS
def test_advice_for_slow_samples_with_large_prefetch_queue(kind):
    rows = Rows(60, lambda row: time.sleep(0.3 * (row == 2)) or row)
    loader = kind(rows, shuffle=False, num_workers=3, prefetch_factor=16, persistent_workers=True)
    assert_advice(loader, "the prefetch queue is large", train=lambda step: time.sleep(0.01))


@BOTH_LOADERS
def test_advice_for_gradient_accumulation(kind):
    def train(step):
        time.sleep(0.2 * (step % 12 == 0))

    loader = kind(Rows(48, simulate_slow_read), num_workers=2, prefetch_factor=2, persistent_workers=True)
    assert_advice(loader, "gradient accumulation", "set prefetch_factor=8", train=train)


@BOTH_LOADERS
def test_advice_for_slow_storage(kind):
    assert_advice(kind(Rows(20, simulate_slow_read), num_workers=2, persistent_workers=True), 'num_workers="auto"')


def test_advice_for_io_bound_iterable_dataset():
    assert_advice(
        DataLoader(SlowIterableDataset(10), num_workers=2, persistent_workers=True), "beyond the number of CPU cores"
    )


PROGRAM = """
import time
from torch.utils.data import DataLoader

list(DataLoader(range(8), num_workers=1, collate_fn=lambda rows: time.sleep(0.2), multiprocessing_context="fork"))
"""


def test_advice_for_slow_storage_under_python_m_shardfeed():
    command = [sys.executable, "-m", "shardfeed", "-c", PROGRAM]
    done = subprocess.run(command, env={**os.environ, "SHARDFEED_STATS": "1"}, capture_output=True, text=True)
    assert "--workers=auto" in done.stderr


@BOTH_LOADERS
def test_advice_for_slow_storage_with_auto_workers(kind):
    rows = Rows(4, lambda row: time.sleep(0.1) or row)
    assert_advice(kind(rows, num_workers="auto", persistent_workers=True), "workers are added automatically")


@BOTH_LOADERS
@pytest.mark.filterwarnings("ignore:.*SHARDFEED_WORKER_BYTES")
def test_advice_when_memory_limits_the_worker_count(kind, monkeypatch):
    monkeypatch.setenv("SHARDFEED_WORKER_BYTES", "1000")
    loader = kind(Rows(20, simulate_slow_read), num_workers="auto", persistent_workers=True)
    assert_advice(loader, "allows only 1 worker", "increase SHARDFEED_WORKER_BYTES")


def test_advice_for_io_bound_stream(tmp_path):
    class SlowFiles(Files):
        def do_GET(self):
            time.sleep(0.2)
            super().do_GET()

    for number in range(20):  # many files, so that training also stalls after the first batch
        (tmp_path / f"{number}.jsonl").write_text('{"id": 1}\n' * 10)
    with Server(("127.0.0.1", 0), SlowFiles) as server:
        server.folder = tmp_path
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        stream = Stream(f"http://127.0.0.1:{server.server_port}/ranges/{{0..19}}.jsonl", length=200, lanes=1, window=10)
        try:
            assert_advice(Loader(stream, 10), "the Stream's lanes")
        finally:
            server.shutdown()


@BOTH_LOADERS
def test_cause_is_reported_as_unknown_without_schedstat(kind, monkeypatch):
    read = procfs.read_text
    monkeypatch.setattr(usage, "is_linux", lambda: True)
    monkeypatch.setattr(procfs, "is_linux", lambda: True)
    # Simulate gVisor, which has no schedstat file.
    monkeypatch.setattr(procfs, "read_text", lambda path: "" if path.endswith("schedstat") else read(path))
    assert_advice(kind(Rows(20, simulate_slow_read), num_workers=2, persistent_workers=True), "unknown cause")


@BOTH_LOADERS
@pytest.mark.parametrize("workers, fix", [(1, "set num_workers=2"), (2, "use more cores")])
def test_advice_for_cpu_bound_dataset(kind, workers, fix, two_cores):
    loader = kind(Rows(20, burn_cpu), num_workers=workers, persistent_workers=True)
    assert_advice(loader, "CPU-bound", fix, "precompute the deterministic preprocessing steps", "cache their results")
    is_dataloader = isinstance(loader, shardfeed.DataLoader)
    assert ("executor" in loader.stats()["advice"]) == (is_dataloader and workers == 2)


def test_advice_for_slow_collate_fn_in_main_process(table):
    assert_advice(Loader(table(20), 2, collate_fn=burn_cpu), "collate_fn runs in the main process")


@BOTH_LOADERS
def test_advice_for_batches_that_are_slow_to_unpickle(kind):
    loader = kind(Rows(20, lambda _: SlowToUnpickle()), num_workers=1, persistent_workers=True, collate_fn=list)
    assert_advice(loader, "few arrays instead of many objects")


class SlowToUnpickle:
    def __reduce__(self):
        return burn_cpu, (0,)


def test_advice_for_wide_rows(tmp_path):
    shardfeed.write(tmp_path / "wide", {"x": numpy.zeros((128, 1 << 19), "uint8")})
    assert_advice(Loader(tmp_path / "wide", 16, num_workers=1), "read fewer columns in larger batches")


@pytest.mark.parametrize("sampler", [None, range(64)])
@pytest.mark.parametrize("read", [iter, lambda loader: loader.batches(0, 8)])
def test_waits_for_the_reader_process_are_measured(tmp_path, read, sampler):
    shardfeed.write(tmp_path / "wide", {"x": numpy.zeros((64, 1 << 19), "uint8")})
    with Loader(tmp_path / "wide", 8, sampler=sampler, num_workers=1) as loader:
        list(read(loader))
        pacer = loader._times.pacer
        steps = pacer.meter.start + pacer.meter.others + pacer.latest
        assert 0 < steps.blocked <= steps.wait


def test_advice_for_files_that_are_slow_to_parse(tmp_path):
    (tmp_path / "a.jsonl").write_text('{"id": 1, "score": 0.12345}\n' * 50_000)
    assert_advice(Loader(Stream(tmp_path, length=200_000), 5000), "run shardfeed convert once")


def write_large_images(folder, extension):
    image = pytest.importorskip("PIL.Image").new("RGB", (1500, 1500))
    (folder / "class").mkdir()
    for number in range(8):
        image.save(folder / "class" / f"{number}.{extension}")
    return folder


def make_image_folder(folder):
    torchvision = pytest.importorskip("torchvision")
    steps = [torchvision.transforms.Resize(16), torchvision.transforms.ToTensor()]
    return torchvision.datasets.ImageFolder(folder, torchvision.transforms.Compose(steps))


def test_advice_for_large_images(tmp_path):
    folder = write_large_images(tmp_path, "jpg")
    assert_advice(Loader(folder, image_size=256), "store smaller images")
    assert_advice(DataLoader(make_image_folder(folder)), "store smaller images")


def test_advice_for_images_decoded_in_python(tmp_path):
    assert_advice(
        DataLoader(make_image_folder(write_large_images(tmp_path, "bmp"))), "store the images as plain JPEG files"
    )


@pytest.mark.parametrize("options", [{}, {"transform": dict}, {"sampler": range(64), "transform": dict}])
def test_reader_process_reports_rows_per_request(table, options):
    with Loader(table(64), 16, **options) as loader:
        list(loader)
        assert loader._reader.calls().call({"Stats": True})["batch_rows"] == 16
