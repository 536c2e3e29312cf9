"""Tests that token files and image folders are read in place, without being copied to the cache."""

import os
import shutil
import subprocess

import numpy as np
import pytest

from shardfeed import Dataset, Loader


@pytest.mark.parametrize("types", [("<u2", "<u2"), (">u4", ">u4"), ("<i4", ">i4")])
def test_npy_token_files_are_read_in_either_byte_order(types, tmp_path):
    np.save(tmp_path / "0.npy", np.arange(8).astype(types[0]))
    np.save(tmp_path / "1.npy", np.arange(8, 20).astype(types[1]))
    assert [row["tokens"].tolist() for row in Dataset(tmp_path, tokens=4)] == np.arange(20).reshape(5, 4).tolist()


def test_file_changed_after_indexing_fails_only_when_read(tmp_path, command):
    (tmp_path / "data").mkdir()
    for number in range(3):
        np.full(8 << 20, 300 + number, "uint16").tofile(tmp_path / f"data/{number}.bin")
    subprocess.run(
        [command, "index", tmp_path / "data", "--token-type", "uint16", "--out", tmp_path / "data.index"], check=True
    )
    os.truncate(tmp_path / "data/2.bin", 4096)
    data = Dataset(tmp_path / "data.index")
    assert data[0]["tokens"][0] == 300
    with pytest.raises((OSError, ValueError), match="2.bin"):
        data[len(data) - 1]


@pytest.fixture
def photos(tmp_path):
    """Return an image folder with eight PNG files in two classes."""
    for number in range(8):
        (tmp_path / f"mount/{number % 2}").mkdir(parents=True, exist_ok=True)
        pytest.importorskip("PIL.Image").new("RGB", (4, 4)).save(tmp_path / f"mount/{number % 2}/{number}.png")
    return tmp_path / "mount"


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("transform", [None, lambda row: row["label"]])
def test_missing_data_directory_raises_despite_skip_bad(transform, photos):
    with Loader(photos, 2, skip_bad=100, as_="numpy", transform=transform) as loader:
        shutil.rmtree(photos)
        with pytest.raises(OSError, match="check that it is mounted") as caught:
            list(loader)
        assert "skip_bad" not in str(caught.value)


def test_worker_reports_invalid_max_requests_setting(photos, monkeypatch):
    torchvision = pytest.importorskip("torchvision")
    from shardfeed import DataLoader

    monkeypatch.setenv("SHARDFEED_MAX_REQUESTS", "many")
    transform = torchvision.transforms.Compose([torchvision.transforms.Resize(2), torchvision.transforms.ToTensor()])
    with pytest.raises(ValueError, match='invalid SHARDFEED_MAX_REQUESTS value "many"'):
        list(DataLoader(torchvision.datasets.ImageFolder(photos, transform), num_workers=1))
