"""Tests that Image.open reads a file on slow storage in one call, and otherwise behaves as usual."""

import io
import itertools
import os
import struct
import warnings
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy
import pytest

pytest.importorskip("torch")
pytest.importorskip("PIL")

from PIL import Image, ImageSequence, features

from shardfeed import DataLoader
from shardfeed._imaging import whole_files

IO_COUNTERS = Path("/proc/thread-self/io")


@pytest.fixture(autouse=True)
def slow_storage(monkeypatch):
    """Use a clock by which opening a file takes one second."""
    monkeypatch.setattr(whole_files, "perf_counter", itertools.count().__next__)
    Image.init()  # importing a plugin later would count as bytes read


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


def bytes_read():
    """Return the bytes that this thread has received from read calls, before and after reading that counter."""
    if not IO_COUNTERS.exists():
        pytest.skip("requires Linux's I/O counters")
    text = IO_COUNTERS.read_bytes()
    count = int(text.split()[1])
    return count, count + len(text)


def measure(function, *args):
    """Return the result of a call, and the number of bytes that it read."""
    _, before = bytes_read()
    result = function(*args)
    after, _ = bytes_read()
    return result, after - before


def bytes_read_by_open(path, needs_pixels=True):
    image, count = measure(Image.open, path)
    with image:
        if needs_pixels:
            image.load()
    return count


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("name, progressive", [("a.jpg", False), ("a.jpg", True), ("a.png", False)])
def test_files_after_the_first_few_are_read_whole(tmp_path, name, progressive, workers):
    """Only the plain JPEG file is deferred, so the others also cover batches in which recording is paused."""
    path = write_image(tmp_path / name, quality=95, progressive=progressive)
    usual, size = bytes_read_by_open(path), path.stat().st_size
    assert usual < size
    counts = load(lambda _: bytes_read_by_open(path), workers=workers)
    assert counts[:2] == 2 * [usual]
    assert counts[3:] == 13 * [size]
    assert bytes_read_by_open(path) == usual


def test_reading_only_headers_reads_no_extra_bytes(path):
    assert set(load(lambda _: bytes_read_by_open(path, needs_pixels=False))) == {bytes_read_by_open(path)}


def test_reading_only_the_first_frame_reads_no_extra_bytes(tmp_path):
    path = write_image(tmp_path / "frames.tiff", side=200, frames=16)  # Pillow 11 reads 3 buffers of 128 KiB
    assert max(load(lambda _: bytes_read_by_open(path))) <= bytes_read_by_open(path)


def test_whole_reads_stop_when_pixels_are_no_longer_needed(path):
    if io.DEFAULT_BUFFER_SIZE > path.stat().st_size // 20:  # opening the file would read half of it
        write_image(path, side=1500, quality=95)
    counts = load(lambda index: bytes_read_by_open(path, needs_pixels=index < 64), count=80)
    assert counts[63] == path.stat().st_size
    assert set(counts[72:]) == {bytes_read_by_open(path)}


def test_large_files_are_read_as_usual(path, monkeypatch):
    monkeypatch.setattr(whole_files, "_MAX_FILE_BYTES", path.stat().st_size - 1)
    assert set(load(lambda _: bytes_read_by_open(path))) == {bytes_read_by_open(path)}


def write_psd(path, side, frames):
    """Write an uncompressed RGB Photoshop file with one layer for each frame."""
    random, plane = numpy.random.default_rng(0), side * side
    channels = b"".join(struct.pack(">hI", channel, 2 + plane) for channel in range(3))
    record = struct.pack(">4iH", 0, 0, side, side, 3) + channels + b"8BIMnorm\xff\0\0\0" + bytes(4)
    planes = b"".join(bytes(2) + random.bytes(plane) for _ in range(3 * frames))
    layers = struct.pack(">h", frames) + frames * record + planes
    header = b"8BPS" + struct.pack(">H6xHIIHH8x", 1, 3, side, side, 8, 3)
    sizes = struct.pack(">II", 4 + len(layers), len(layers))
    path.write_bytes(header + sizes + layers + bytes(2) + random.bytes(3 * plane))
    return path


def write_tiled_tiff(path, side, frames):
    """Write an uncompressed grayscale TIFF file whose pages have four tiles, stored in reverse order."""
    random, tile_side = numpy.random.default_rng(0), side // 2
    data = bytearray(b"II*\0")
    for _ in range(frames):
        start = len(data) + 4  # the page's tiles follow the offset of its tags
        tiles = random.bytes(side * side)
        offsets = struct.pack("<4I", *(start + tile * tile_side**2 for tile in (3, 2, 1, 0)))
        data += struct.pack("<I", start + len(tiles) + len(offsets)) + tiles + offsets
        tags = {256: side, 257: side, 258: 8, 262: 1, 322: tile_side, 323: tile_side}
        entries = [(tag, 4, 1, value) for tag, value in tags.items()] + [(324, 4, 4, start + len(tiles))]
        data += struct.pack("<H", len(entries)) + b"".join(struct.pack("<HHII", *entry) for entry in entries)
    path.write_bytes(data + bytes(4))
    return path


PAGES = 12
STACKS = {
    "tiff": lambda folder: write_image(folder / "a.tif", 96, PAGES),
    "tiff-tiled": lambda folder: write_tiled_tiff(folder / "a.tif", 160, PAGES),
    "tiff-lzw": lambda folder: write_image(folder / "a.tif", 96, PAGES, compression="tiff_lzw"),
    "gif": lambda folder: write_image(folder / "a.gif", 48, PAGES),
    "apng": lambda folder: write_image(folder / "a.png", 96, PAGES),
    "mpo": lambda folder: write_image(folder / "a.mpo", 256, 2),  # Pillow writes wrong offsets for many frames
    "webp": lambda folder: write_image(folder / "a.webp", 64, PAGES, method=0),
    "ico": lambda folder: write_image(folder / "a.ico", 128),
    "psd": lambda folder: write_psd(folder / "a.psd", 96, PAGES),
}
PAGE_ORDERS = {
    "header": [],
    "first": [0],
    "middle": [PAGES // 2],
    "all": range(PAGES),
    "random": numpy.random.default_rng(0).permutation(PAGES).tolist(),
}


def read_pages(path, pages):
    """Return a checksum of each of the given pages."""
    checksums = []
    with Image.open(path) as image:
        for page in pages:
            if image.format == "ICO":
                sizes = sorted(image.info["sizes"])
                image.size = sizes[page % len(sizes)]
            elif image.format == "MPO":
                image.seek(page % image.n_frames)
            elif image.format == "PSD":
                image.seek(page + 1)  # layers are numbered from 1
            else:
                image.seek(page)
            checksums.append(zlib.crc32(image.tobytes()))
    return checksums


def compare_with_pillow(samples):
    """Check the pixels of each (path, pages) pair, and return the bytes that shardfeed and plain Pillow read for it."""
    expected, plain = zip(*[measure(read_pages, *sample) for sample in samples])
    pixels, ours = zip(*load(lambda index: measure(read_pages, *samples[index]), count=len(samples)))
    assert pixels == expected
    return numpy.array(ours), numpy.array(plain)


@pytest.mark.parametrize("order", PAGE_ORDERS)
@pytest.mark.parametrize("kind", STACKS)
def test_total_bytes_are_limited_for_any_pages(tmp_path, kind, order):
    """Reading all pages in between turns whole reads on, so that they also hit the samples that need fewer pages."""
    if kind == "webp" and not features.check("webp"):
        pytest.skip("requires Pillow with WebP")
    if (kind, order) == ("apng", "random"):
        pytest.skip("Pillow can't rewind an APNG file from its middle")
    path = STACKS[kind](tmp_path)
    sample, all_pages = (path, PAGE_ORDERS[order]), (path, PAGE_ORDERS["all"])
    ours, plain = compare_with_pillow(4 * [sample] + 6 * [all_pages] + 8 * [sample])
    assert max(ours.cumsum() / plain.cumsum()) <= 1.5


def test_seeks_do_not_read_a_whole_file_again(tmp_path):
    path = STACKS["tiff"](tmp_path)
    ours, plain = compare_with_pillow(8 * [(path, PAGE_ORDERS["random"])])
    assert set(ours[3:]) == {path.stat().st_size}
    assert all(ours <= plain)


@pytest.mark.parametrize(
    "photo_name, photo_side, stack_pages",
    [("photo.jpg", 500, 12), ("photo.tif", 96, 100), ("photo.tif", 1000, 160)],
    ids=["other extension", "much larger than the photos", "over the size limit"],
)
def test_photos_do_not_cause_a_whole_read_of_a_stack(tmp_path, photo_name, photo_side, stack_pages):
    photo = write_image(tmp_path / photo_name, photo_side)
    stack = write_image(tmp_path / "stack.tif", 96, stack_pages)
    ours, plain = compare_with_pillow(12 * [(photo, [0])] + [(stack, [5])])
    assert ours[-1] <= plain[-1]


def test_long_header_of_a_deferred_jpeg_is_read_once(tmp_path):
    path = write_image(tmp_path / "a.jpg", side=200, icc_profile=bytes(200_000))
    counts = load(lambda _: measure(lambda: Image.open(path).convert("RGB").size)[1])
    assert max(counts[1:]) == path.stat().st_size  # the first sample may import modules


@pytest.mark.parametrize("is_slow", [False, True])
def test_video_of_a_motion_photo_is_not_read(path, monkeypatch, is_slow):
    if not is_slow:
        monkeypatch.setattr(whole_files, "perf_counter", lambda: 0.0)
    path.write_bytes(path.read_bytes() + bytes(2 << 20))

    def bytes_read_by_convert(_):
        return measure(lambda: Image.open(path).convert("RGB").size)[1]

    assert max(load(bytes_read_by_convert)[1:]) <= 1.5 * bytes_read_by_convert(0)  # the first sample may import modules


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
    monkeypatch.setattr(whole_files._Usage, "spare_bytes", lambda _: float("inf"))
    path = write_image(tmp_path / name, side=96, **options)
    if kept_share is None:
        path.unlink()
    else:
        os.truncate(path, int(kept_share * path.stat().st_size))
    assert load(lambda _: describe(path), count=4) == 4 * [describe(path)]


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
