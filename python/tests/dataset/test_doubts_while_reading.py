"""Tests the errors about a dataset's files that arise only when the files are read."""

import io
import re
import subprocess
import tarfile

import pytest

from shardfeed import Dataset, Loader, Stream
from shardfeed._feed.launch import program


def write_tar(path, *names):
    with tarfile.open(path, "w") as archive:
        for name in names:
            member = tarfile.TarInfo(name)
            member.size = len(name)
            archive.addfile(member, io.BytesIO(name.encode()))
    return str(path)


def name_files(source, folder, *names):
    """Return the argument with which source names files: a list for a Stream, and braces for a Dataset."""
    return [folder / name for name in names] if source is Stream else f"{folder}/{{{','.join(names)}}}"


def first_batch(data, rows, **options):
    with Loader(data, rows, shuffle=False, num_workers=0, as_="numpy", **options) as loader:
        return next(iter(loader))


@pytest.mark.parametrize("source", [Dataset, Stream])
def test_skip_bad_does_not_skip_splits_in_tar_archives(tmp_path, source):
    files = [write_tar(tmp_path / "0.tar", "train/0.txt"), write_tar(tmp_path / "1.tar", "test/1.txt")]
    for path in tmp_path, name_files(source, tmp_path, "0.tar", "1.tar"):
        with pytest.raises(ValueError, match=r'different splits.*not held-out data.* split\W+(to )?"\*"'):
            first_batch(source(path, skip_bad=10), 2)
    assert list(first_batch(source(tmp_path, split="*"), 2)["__key__"]) == ["train/0", "test/1"]
    assert list(first_batch(source(files[0]), 1)["__key__"]) == ["train/0"]


def test_unpacking_gives_the_training_rows(tmp_path):
    archive = write_tar(tmp_path / "a.tar", "d/test/0.txt", "d/train/1.txt")
    with pytest.raises(ValueError, match="unpack the archives and open the training directory") as caught:
        Dataset(archive, split="train")
    subprocess.run(["tar", "-xf", archive, "-C", tmp_path], check=True)
    training = re.search(r'include both "(.*?)"', str(caught.value))[1]
    assert [row["text"] for row in Dataset(tmp_path / training)] == ["d/train/1.txt"]


@pytest.mark.parametrize("source", [Dataset, Stream])
def test_a_list_of_files_may_name_unrelated_tables(tmp_path, source):
    (tmp_path / "orders.csv").write_text("id,sum\n1,5\n")
    (tmp_path / "users.csv").write_text("id,age\n2,30\n")
    with pytest.raises(ValueError, match="different tables"):
        first_batch(source(tmp_path, columns=["id"], skip_bad=10), 2)
    assert list(
        first_batch(source(name_files(source, tmp_path, "orders.csv", "users.csv"), columns=["id"]), 2)["id"]
    ) == [1, 2]


def test_the_command_advises_its_own_flag(tmp_path):
    archive = write_tar(tmp_path / "a.tar", "train/0.txt", "test/1.txt")
    command = [program(), "inspect", archive]
    assert re.search(r'--split (to )?"\*"', subprocess.run(command, capture_output=True, text=True, check=False).stderr)
    subprocess.run([*command, "--split", "*"], capture_output=True, check=True)
