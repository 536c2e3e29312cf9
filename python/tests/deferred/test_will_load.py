"""Tests that Pillow can load every corrupt JPEG that will_load accepts, and that the deferred image matches it.

Set SHARDFEED_DAMAGED=50000 to try more files.
"""

import io
import os
import random

import pytest

pytest.importorskip("torch")
pytest.importorskip("PIL")

from chain_files import damage, encode, picture
from PIL import Image

import shardfeed
from shardfeed._deferred import images, jpeg

pytestmark = pytest.mark.filterwarnings("ignore::PIL.Image.DecompressionBombWarning")

BATCH = 250
MAX_PIXELS = 300_000  # a corrupt header may claim a huge size
OPTIONS = [
    {},
    {"optimize": True},
    {"restart_marker_blocks": 1},
    {"restart_marker_rows": 1},
    {"quality": 100},
    {"quality": 3},
    {"keep_rgb": True},
]


def make_valid_jpegs():
    """Return small valid JPEGs with various encoder options, plus one that Pillow needs several reads to load."""
    files = []
    for k, options in enumerate(OPTIONS):
        files += [
            encode(picture(k, (41 + k, 35)), "JPEG", subsampling=each, **options)
            for each in ([0] if "keep_rgb" in options else [0, 1, 2])
        ]
        files.append(encode(picture(k, (33, 26 + k), "L"), "JPEG", **options))
    return [*files, encode(picture(0, (280, 220)), "JPEG", quality=100, subsampling=0)]


def find_markers(data, markers):
    return [place for marker in markers for place in [data.find(bytes([0xFF, marker]))] if place > 0]


def corrupt_jpeg_structure(content, rng):
    """Return the JPEG `content` with a randomly corrupted header field, segment order, restart marker or scan."""
    data = bytearray(content)
    segments = find_markers(data, [0xC0, 0xC4, 0xDA, 0xDB, 0xDD, 0xE0, 0xEE])
    restarts = find_markers(data, range(0xD0, 0xD8))
    if not segments:
        return content
    start = rng.choice(segments)
    end = start + 2 + int.from_bytes(data[start + 2 : start + 4], "big")
    fault = rng.choice(["field", "field", "field", "drop", "repeat", "interval", "restart", "short scan"])
    if fault == "field":
        place = min(start + rng.randint(1, 21), len(data) - 1)
        data[place] = rng.choice([0, 1, 2, 3, 4, 0x11, 0x12, 0x21, 0x22, 0x41, 0x44, 0xC1, 0xFF, rng.randrange(256)])
    elif fault == "drop":
        del data[start:end]
    elif fault == "repeat":
        place = rng.choice(segments)
        data[place:place] = data[start:end]
    elif fault == "interval":
        data[start:start] = b"\xff\xdd\x00\x04\x00" + bytes([rng.randrange(9)])
    elif fault == "restart" and restarts:
        place = rng.choice(restarts)
        data[place : place + 2] = rng.choice(
            [b"", b"\xff", 2 * data[place : place + 2], bytes([0xFF, rng.randrange(0xD0, 0xD8)])]
        )
    else:
        data[rng.randrange(start, len(data)) :] = b"\xff\xd9"
    return bytes(data)


def make_corrupt_jpeg(seed, files):
    rng = random.Random(seed)
    content = rng.choice(files)
    if rng.random() < 0.6:
        content = damage(content, rng)[1]
        if rng.random() < 0.7:
            return content
    for _ in range(rng.choice([1, 1, 2])):
        content = corrupt_jpeg_structure(content, rng)
    return content


def is_accepted(content):
    try:
        image = Image.open(io.BytesIO(content))
    except OSError, Image.DecompressionBombError:
        return False
    return (
        image.mode in ("L", "RGB")
        and image.width * image.height <= MAX_PIXELS
        and jpeg.will_load(content, image.mode, image.size)
    )


def open_full_and_cropped(content):
    """Return the full image and its bottom-right quarter, which exercises partial JPEG decoding."""
    image = Image.open(io.BytesIO(content))
    return image.copy(), image.crop((image.width // 2, image.height // 2, image.width, image.height))


class FullAndCroppedDataset:
    def __init__(self, contents):
        self.contents = contents

    def __len__(self):
        return len(self.contents)

    def __getitem__(self, row):
        # open the file twice, to decode each separately
        whole, part = open_full_and_cropped(self.contents[row])[0], open_full_and_cropped(self.contents[row])[1]
        return whole, part, images.pixels_of(whole) is not None


def test_accepted_corrupt_jpegs_match_pillow():
    files, count = make_valid_jpegs(), int(os.environ.get("SHARDFEED_DAMAGED", "1000"))
    accepted = deferred = native = 0
    wrong = []
    for start in range(0, count, BATCH):
        contents = {seed: make_corrupt_jpeg(seed, files) for seed in range(start, start + BATCH)}
        contents = {seed: content for seed, content in contents.items() if is_accepted(content)}
        with shardfeed.DataLoader(FullAndCroppedDataset(list(contents.values())), BATCH, collate_fn=list) as loader:
            (batch,) = loader
            native += loader.stats()["native"]["samples"]
        for (seed, content), (whole, part, was_deferred) in zip(contents.items(), batch):
            if [image.tobytes() for image in open_full_and_cropped(content)] != [whole.tobytes(), part.tobytes()]:
                wrong.append(seed)
            deferred += was_deferred
        accepted += len(contents)
    assert not wrong, f"the pixels differ from Pillow's for seeds {wrong}"
    assert count / 10 < accepted < count * 0.9
    assert deferred == accepted
    assert native > accepted / 2


def test_valid_jpegs_are_accepted():
    assert all(map(is_accepted, make_valid_jpegs()))
