"""The examples run."""

import os
import subprocess
import sys
from pathlib import Path

import numpy
import pytest

import shardfeed
from launcher import on_loopback

EXAMPLES = Path(__file__).parents[2] / "examples" / "python"


@pytest.fixture(autouse=True)
def loopback(monkeypatch):
    for name, value in on_loopback(os.environ).items():
        monkeypatch.setenv(name, value)


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """Return a folder with data/train and data/test: images that show their label."""
    folder = tmp_path_factory.mktemp("examples")
    for name, rows in ("train", 1000), ("test", 150):
        label = numpy.arange(rows) % 10
        image = numpy.zeros((rows, 28, 28), "uint8")
        image[numpy.arange(rows), label] = 255
        shardfeed.write(folder / "data" / name, {"image": image, "label": label})
    return folder


def run(folder, *command):
    """Run an example in the folder, and return what it prints."""
    done = subprocess.run(
        [sys.executable, *map(str, command)], cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, encoding="utf-8", timeout=300
    )
    assert done.returncode == 0, done.stdout
    return done.stdout


def test_plain(folder):
    pytest.importorskip("torch")
    assert "150 of 150 right" in run(folder, EXAMPLES / "plain.py")


def test_ddp(folder):
    pytest.importorskip("torch")
    printed = run(folder, "-m", "torch.distributed.run", "--standalone", "--nproc-per-node=2", EXAMPLES / "ddp.py")
    for rank in 0, 1:
        for epoch in 0, 1, 2:
            assert f"rank {rank}: epoch {epoch}, 16 batches" in printed


def test_resume(monkeypatch):
    pytest.importorskip("torch")
    # These options of torchrun make the ranks its forks, which saves six imports of PyTorch. test_ddp has its defaults.
    monkeypatch.setenv("PET_RUN_PATH", "1")
    monkeypatch.setenv("PET_START_METHOD", "fork")
    done = subprocess.run([sys.executable, EXAMPLES / "resume.py"], check=True, stdout=subprocess.PIPE, encoding="utf-8", timeout=300)
    assert "20014 samples in 418 steps" in done.stdout
