"""Tests of the advice in Loader.stats() when the files are on the slow file system in bench/slowfs."""

import multiprocessing
import os
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor
from itertools import islice
from pathlib import Path

import pytest

from shardfeed import Loader

pytest.importorskip("psutil")
sys.path.append(str(Path(__file__).parents[3] / "bench"))

from recipes import mount
from recipes.recipe import Job


@pytest.fixture(scope="module")
def job(tmp_path_factory):
    if not os.access("/dev/fuse", os.W_OK) or subprocess.run(["unshare", "--mount", "true"]).returncode:
        pytest.skip("a mount needs root and /dev/fuse")
    folder = tmp_path_factory.mktemp("slowfs")
    job = Job(folder, folder, 0, True)
    mount.build(job)
    return job


def get_advice_on_slow_mount(job, folder, batch_size, options):
    """Read eight batches through a high-latency mount, and return the tuning advice from Loader.stats()."""
    with mount.mounted(job, folder, "-latency 400ms") as (view, _):
        tokens = {"tokens": 1024, "token_type": "uint16"}
        with Loader(view / "tokens.bin", batch_size, as_="numpy", num_workers=2, **tokens, **options) as loader:
            for _ in islice(loader, 8):
                pass
            return loader.stats()["advice"]


@pytest.mark.parametrize(
    "batch_size, options, fix",
    [
        (16, {}, "copy the data to a faster disk or file system"),
        (16, {"transform": dict}, "copy the data to a faster disk or file system"),
        (2, {}, 'num_workers="auto"'),
    ],
)
def test_slow_mount_advice_depends_on_batch_size(job, tmp_path, batch_size, options, fix):
    """On a slow mount, stats() recommends faster storage for large batches, and more workers for small ones."""
    with open(tmp_path / "tokens.bin", "wb") as file:
        file.truncate(1 << 30)
    # Use a subprocess, because mounting moves the calling process into a new mount namespace.
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process:
        assert fix in process.submit(get_advice_on_slow_mount, job, tmp_path, batch_size, options).result()
