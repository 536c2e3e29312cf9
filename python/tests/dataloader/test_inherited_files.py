"""Tests that both loaders warn if forked workers read from an inherited file, whose offset they share."""

import contextlib
import os
import zipfile

import numpy
import pytest

pytest.importorskip("torch")
from torch.utils import data

from faults import faulty_decoder
from shardfeed import DataLoader, Loader
from videos import write_video
from warned import does_not_warn, warns_once

pytestmark = pytest.mark.parametrize("kind", [DataLoader, Loader])


class Records(data.Dataset):
    def __init__(self, file, read):
        self.file, self.read = file, read

    def __len__(self):
        return 8

    def __getitem__(self, index):
        return self.read(self.file, index)


def seek_and_read(file, index):
    file.seek(index)
    return file.read(1)


@pytest.fixture
def path(tmp_path):
    (tmp_path / "records").write_bytes(b"abcdefgh")
    return tmp_path / "records"


@pytest.mark.parametrize(
    "mode, buffering, read",
    [
        ("rb", -1, seek_and_read),
        ("r", -1, seek_and_read),
        ("r+b", -1, seek_and_read),
        ("rb", 0, lambda file, _: file.read(1)),
        ("rb", -1, lambda file, _: len(numpy.fromfile(file, "uint8", 1))),
    ],
)
def test_reading_inherited_file_warns_once_across_epochs(kind, path, mode, buffering, read):
    with open(path, mode, buffering) as file, warns_once(str(path), "worker_init_fn"):
        loader = kind(Records(file, read), 4, num_workers=1, persistent_workers=False)
        assert len(list(loader) + list(loader)) == 4


def test_sequential_reader_still_gets_each_row_once(kind, path):
    with open(path, "rb", 0) as file, pytest.warns(UserWarning, match="share one position"):
        batches = list(kind(Records(file, lambda file, _: file.read(1)[0]), 2, num_workers=2))
    assert sorted(numpy.concatenate(batches)) == list(b"abcdefgh")


@pytest.mark.parametrize("fault", ["raise", "SIGKILL"])
def test_zip_file_warns_even_if_the_first_batch_fails(kind, path, fault):
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("member", bytes(100_000))
    with zipfile.ZipFile(path) as archive, warns_once(str(path)), pytest.raises((ValueError, RuntimeError)):
        dataset = Records(archive, lambda archive, _: archive.read("member") and faulty_decoder(fault))
        list(kind(data.Subset(dataset, range(8)), 4, num_workers=1))


def test_pread_does_not_warn_if_main_process_moves_offset(kind, path):
    with open(path, "rb", 0) as file, does_not_warn():
        for _ in kind(Records(file, lambda file, index: os.pread(file.fileno(), 1, index)), 1, num_workers=1):
            assert file.read(1)


def test_reopening_file_in_each_worker_avoids_warning(kind, path):
    def reopen(worker):
        dataset.file.close()
        dataset.file = open(path, "rb")

    dataset = Records(open(path, "rb"), seek_and_read)
    with contextlib.closing(dataset.file), does_not_warn():
        (batch,) = kind(dataset, 8, shuffle=False, num_workers=1, worker_init_fn=reopen)
    assert b"".join(batch) == b"abcdefgh"


def test_writing_to_log_file_does_not_warn(kind, path):
    with open(path, "w+", buffering=1) as log, does_not_warn():
        list(kind(Records(log, lambda log, index: log.write(f"{index}\n")), 4, num_workers=1))
    assert len(path.read_text().split()) == 8


def test_file_at_end_of_large_concat_dataset_warns(kind, path):
    with open(path, "rb") as file, warns_once(str(path)):
        parts = [[b"x"] for _ in range(300)] + [Records(file, seek_and_read)]
        list(kind(data.ConcatDataset(parts), 100, num_workers=1))


def test_seeking_through_the_descriptor_warns(kind, path):
    def seek_repeatedly(file, index):
        return sum(os.lseek(file.fileno(), 1, os.SEEK_CUR) for _ in range(50_000))

    with open(path, "rb") as file, warns_once(str(path)):
        list(kind(Records(file, seek_repeatedly), 1, num_workers=1))


needs_proc = pytest.mark.skipif(not os.path.isdir("/proc/self/fd"), reason="requires /proc")


@needs_proc
def test_skip_bad_reports_decoder_that_was_opened_before_the_fork(kind, tmp_path):
    av = pytest.importorskip("av")
    path = write_video(tmp_path / "recording.mp4", frames=120, size=128)

    def read(video, index):
        video.seek(index * 12 * 1024, stream=video.streams.video[0])
        return next(video.demux()).size

    with av.open(path) as video, warns_once(path, "skip_bad may also skip good rows"):
        list(kind(Records(video, read), 1, num_workers=1, skip_bad=8))


@needs_proc
def test_skip_bad_ignores_files_that_only_the_training_loop_moves(kind, path):
    descriptor = os.open(path, os.O_RDONLY)
    dataset = Records(descriptor, lambda descriptor, index: os.pread(descriptor, 1, index))
    with open(path, "rb", 0) as unrelated, does_not_warn():
        batches = iter(kind(dataset, 1, num_workers=1, skip_bad=8))
        assert unrelated.read(1)
        for _ in batches:
            assert os.read(descriptor, 1)
    os.close(descriptor)
