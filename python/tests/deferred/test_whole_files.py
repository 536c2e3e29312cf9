"""Tests that Image.open reads a file on slow storage in one call, and otherwise behaves as usual."""

import itertools
import os
import warnings
from concurrent.futures import ThreadPoolExecutor

import numpy
import pytest

pytest.importorskip("torch")
pytest.importorskip("PIL")

from PIL import Image, ImageSequence

from shardfeed import DataLoader
from shardfeed._imaging import whole_files


@pytest.fixture(autouse=True)
def slow_storage(monkeypatch):
    """Use a clock by which opening a file takes one second."""
    monkeypatch.setattr(whole_files, "perf_counter", itertools.count().__next__)


def write_image(path, side=500, frames=1, **options):
    pixels = numpy.random.default_rng(0).integers(0, 256, (frames, side, side, 3), "uint8")
    first, *others = map(Image.fromarray, pixels)
    if others:
        options.update(save_all=True, append_images=others)
    first.save(path, **options)
    return path


@pytest.fixture
def path(tmp_path):
    return write_image(tmp_path / "image.jpg", quality=95)


class Calls:
    def __init__(self, function, count):
        self.function, self.count = function, count

    def __len__(self):
        return self.count

    def __getitem__(self, index):
        return self.function(index)


def load(function, count=16, workers=0):
    """Return function(index) for each index below count, as computed inside a DataLoader."""
    options = {"num_workers": workers, "multiprocessing_context": "fork"} if workers else {}
    loader = DataLoader(Calls(function, count), 2, collate_fn=list, **options)
    return [sample for batch in loader for sample in batch]


def bytes_read_by_open(path, needs_pixels=True):
    with Image.open(path) as image:
        position = os.lseek(image.fp.fileno(), 0, os.SEEK_CUR)
        if needs_pixels:
            image.load()
    return position


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("name, progressive", [("a.jpg", False), ("a.jpg", True), ("a.png", False)])
def test_files_after_the_first_are_read_whole(tmp_path, name, progressive, workers):
    """Only the plain JPEG file is deferred, so the others also cover batches in which recording is paused."""
    path = write_image(tmp_path / name, quality=95, progressive=progressive)
    usual, size = bytes_read_by_open(path), path.stat().st_size
    assert usual < size
    assert load(lambda _: bytes_read_by_open(path), workers=workers) == [usual] + 15 * [size]
    assert bytes_read_by_open(path) == usual


def test_reading_only_headers_reads_no_extra_bytes(path):
    assert set(load(lambda _: bytes_read_by_open(path, needs_pixels=False))) == {bytes_read_by_open(path)}


def test_reading_only_the_first_frame_reads_no_extra_bytes(tmp_path):
    path = write_image(tmp_path / "frames.tiff", side=200, frames=4)
    assert set(load(lambda _: bytes_read_by_open(path))) == {bytes_read_by_open(path)}


def test_whole_reads_stop_when_pixels_are_no_longer_needed(path):
    counts = load(lambda index: bytes_read_by_open(path, needs_pixels=index < 64), count=80)
    assert counts[63] == path.stat().st_size
    assert set(counts[72:]) == {bytes_read_by_open(path)}


def test_buffer_size_is_limited(path, monkeypatch):
    monkeypatch.setattr(whole_files, "_MAX_BUFFER_BYTES", 200_000)
    assert load(lambda _: bytes_read_by_open(path))[-1] == 200_000


def test_fast_storage_is_read_as_usual(path, monkeypatch):
    monkeypatch.setattr(whole_files, "perf_counter", lambda: 0.0)
    assert set(load(lambda _: bytes_read_by_open(path))) == {bytes_read_by_open(path)}


def test_environment_variable_disables_whole_reads(path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    assert set(load(lambda _: bytes_read_by_open(path))) == {bytes_read_by_open(path)}


def test_other_threads_read_as_usual(path):
    with ThreadPoolExecutor(1) as pool:
        assert set(load(lambda _: pool.submit(bytes_read_by_open, path).result())) == {bytes_read_by_open(path)}


def test_image_open_patched_before_first_use_is_not_intercepted(path, monkeypatch):
    monkeypatch.setattr(whole_files, "_cached_diversion", whole_files._cached_diversion.__wrapped__)
    usual_bytes = bytes_read_by_open(path)
    calls, original = [], Image.open
    monkeypatch.setattr(Image, "open", lambda file: calls.append(file) or original(file))
    assert set(load(lambda _: bytes_read_by_open(path))) == {usual_bytes}
    assert calls == 16 * [path]


def describe(path):
    """Return everything that a program can observe when it reads all frames of an image file."""
    observed = []
    try:
        with Image.open(path) as image:
            file = image.fp
            observed.append((image.filename, file.name, file.mode, file.tell()))
            for frame in ImageSequence.Iterator(image):
                observed.append((frame.tobytes(), file.closed))
        observed.append(file.closed)
    except Exception as error:
        observed.append(repr(error))
    return observed


@pytest.mark.filterwarnings("ignore::UserWarning:PIL")
@pytest.mark.parametrize("kept_share", [1, 0.6, 0, None], ids=["intact", "truncated", "empty", "missing"])
@pytest.mark.parametrize(
    "name, options",
    [
        ("a.jpg", {}),
        ("a.png", {}),
        ("a.bmp", {}),
        ("a.png", {"frames": 3}),
        ("a.gif", {"frames": 3}),
        ("a.tiff", {"frames": 3}),
        ("a.tiff", {"frames": 3, "compression": "tiff_lzw"}),  # libtiff bypasses the buffer
    ],
)
def test_pixels_and_errors_match_pillow(tmp_path, monkeypatch, name, options, kept_share):
    monkeypatch.setattr(whole_files.WholeFiles, "is_useful", lambda _: True)
    path = write_image(tmp_path / name, side=96, **options)
    if kept_share is None:
        path.unlink()
    else:
        os.truncate(path, int(kept_share * path.stat().st_size))
    assert load(lambda _: describe(path), count=4) == 4 * [describe(path)]


@pytest.mark.skipif(not hasattr(Image, "WARN_POSSIBLE_FORMATS"), reason="requires a newer Pillow")
def test_warning_of_image_open_is_not_repeated(tmp_path, monkeypatch):
    path = write_image(tmp_path / "truncated.png", side=8)
    os.truncate(path, 10)
    monkeypatch.setattr(Image, "WARN_POSSIBLE_FORMATS", True)
    monkeypatch.delattr(Image, "__warningregistry__", raising=False)

    def warnings_of_three_calls(index):
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("default")
            for _ in range(3):
                describe(path)
        return [str(each.message) for each in caught if each.category is UserWarning]

    [messages] = load(warnings_of_three_calls, count=1)
    assert messages
    assert messages == warnings_of_three_calls(0)
