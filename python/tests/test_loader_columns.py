"""Columns of all types, as Python's datasets writes them."""

import base64
import hashlib
import json
import os
import pathlib

import numpy
import pytest

from shardfeed import write
from test_loader import make

SETS = pathlib.Path(__file__).parents[2] / "internal/storage/testdata/huggingface"


CORPUS = [pathlib.Path(os.environ["SHARDFEED_CORPUS"], "huggingface")] if os.environ.get("SHARDFEED_CORPUS") else []
PADS = {"mixed": ["flags", "tags", "big"], "tensors": ["rows", "pairs", "lists"], "tokens": ["input_ids", "attention_mask"]}


def sets():
    for folder in [SETS, *CORPUS]:
        if (folder / "expected.json").exists():
            for name, about in json.loads((folder / "expected.json").read_text()).items():
                if about.get("columns") and name != "photos":  # decoders differ a little
                    yield pytest.param(folder / name, about["columns"], id=f"{folder.parent.name}-{name}")


@pytest.mark.parametrize("path, want", list(sets()))
def test_digests(path, want):
    """All values are those that datasets reads."""
    digests = {column: hashlib.sha256() for column in want}
    pad = PADS.get(path.name)
    for batch in make(path, 7, shuffle=False, pad=pad and dict.fromkeys(pad)):
        for column in want:
            values = batch[column]
            for value in values if isinstance(values, list) else [values]:
                digests[column].update(value.encode() if isinstance(value, str) else bytes(value))
    assert {column: digest.hexdigest() for column, digest in digests.items()} == want


def test_packed():
    for batch in make(SETS / "mixed", 6, columns=["big"], pad={"big": None}):
        offsets = batch["big_offsets"]
        assert list(batch) == ["big", "big_offsets"] and len(offsets) == len(batch.samples) + 1
        for row, sample in enumerate(batch.samples):
            assert batch["big"][offsets[row] : offsets[row + 1]].tolist() == list(range(sample))


def test_matrices(tmp_path):
    rows = [{"age": i, "label": i % 2, "income": i / 2} for i in range(9)]
    write(tmp_path / "table", rows)
    for of in [["age", "income"], None]:
        for batch in make(tmp_path / "table", 4, columns=["x", "label"], matrices={"x": of}):
            assert list(batch) == ["x", "label"] and batch["x"].dtype == numpy.float32
            assert batch["x"].tolist() == [[i, i / 2] for i in batch.samples]


@pytest.mark.parametrize("most", [None, 1, 7, 100])
def test_padded(most):
    for batch in make(SETS / "mixed", 6, columns=["raw", "big", "ok"], pad={"big": -100}, max_length=most):
        width = min(max(batch.samples), most or 100)
        assert batch["big"].shape == (len(batch.samples), width) and batch["big"].dtype == numpy.int16
        for row, sample in zip(batch["big"], batch.samples):
            n = min(sample, width)
            assert row.tolist() == list(range(n)) + [-100] * (width - n)
        assert batch["ok"].tolist() == [sample % 3 == 0 for sample in batch.samples]
        assert batch["raw"] == [bytes(range(sample)) for sample in batch.samples]


@pytest.mark.parametrize("value", [0.5, float("-inf")])
def test_padded_pairs(value):
    for batch in make(SETS / "tensors", 6, columns=["pairs"], pad={"pairs": value}):
        for row, sample in zip(batch["pairs"], batch.samples):
            n = sample % 3
            assert row[:n].tolist() == [[sample, k] for k in range(n)] and (row[n:] == value).all()


def test_padding_too_large():
    with pytest.raises(ValueError, match=r"1e\+300.*float32"):
        make(SETS / "tensors", columns=["pairs"], pad={"pairs": 1e300})


def test_text():
    for batch in make(SETS / "mixed", 6, columns=["text", "raws"]):
        assert batch["text"] == ["é" * (sample % 9) for sample in batch.samples]
        assert batch["raws"] == [bytes([sample]) for sample in batch.samples]


@pytest.mark.parametrize(
    "pad, error, message",
    [
        (None, ValueError, "flags.*variable-length.*pad="),
        ({"flags": 0, "tags": 0}, ValueError, '"big".*variable-length'),
        ({"flags": 0, "tags": 0, "big": 1 << 15}, ValueError, "32768.*int16"),
        ({"flags": 0, "tags": 0, "big": 0.5}, ValueError, "0.5.*int16"),
        ({"flags": 0, "tags": 0, "big": 0, "text": 0}, ValueError, "text"),
        ({"flags": 0, "tags": 0, "big": 0, "word": 0}, ValueError, "word"),
        (0, TypeError, "pad must be a dict.*but got 0"),
    ],
)
def test_wrong_padding(pad, error, message):
    with pytest.raises(error, match=message):
        make(SETS / "mixed", pad=pad)


def test_images():
    batch = next(iter(make(SETS / "images", 5)))
    for image in batch["image"]:
        assert image.dtype == numpy.uint8 and image.ndim == 3 and image.shape[2] == 3


def test_images_as_files(tmp_path):
    datasets = pytest.importorskip("datasets")
    datasets.disable_progress_bars()
    images = datasets.load_from_disk(SETS / "images").cast_column("image", datasets.Image(decode=False))
    images.save_to_disk(tmp_path / "saved")
    images.to_parquet(tmp_path / "images.parquet")
    for path in "saved", "images.parquet":
        batch = next(iter(make(tmp_path / path, 5, shuffle=False)))
        assert batch["image"] == [image["bytes"] for image in images[:5]["image"]]


def test_lists_of_images(tmp_path):
    datasets = pytest.importorskip("datasets")
    datasets.disable_progress_bars()
    files = [[b"one", b"two"], [], [b"three"]]
    features = datasets.Features({"images": datasets.List(datasets.Image())})
    rows = {"images": [[{"bytes": file, "path": None} for file in row] for row in files]}
    datasets.Dataset.from_dict(rows, features=features).save_to_disk(tmp_path / "saved")
    batch = next(iter(make(tmp_path / "saved", 3, shuffle=False)))
    assert [[base64.b64decode(file) for file in row] for row in batch["images"]] == files


def test_images_of_one_size():
    batch = next(iter(make(SETS / "images", 1)))
    assert batch["image"].ndim == 4 and batch["image"].shape[0] == 1


def test_unreadable_image(tmp_path, capfd):
    for file in (SETS / "images").iterdir():
        data = file.read_bytes()
        at = data.rfind(b"\x89PNG")
        if at > 0 and "00001" in file.name:
            data = data[:at] + b"\x89PNK" + data[at + 4 :]
        (tmp_path / file.name).write_bytes(data)
    with pytest.raises(OSError, match=f'sample 23: {tmp_path}.*"image".*convert the file.*skip_bad'):
        list(make(tmp_path, 2))
    loader = make(tmp_path, 2, shuffle=False, skip_bad=1)
    for epoch in range(2):
        rows = [row for batch in loader for row in batch.samples.tolist()]
        assert rows == [*range(23), 0]  # the last row is bad, and the next good one is the first
    assert capfd.readouterr().err.count("skipping sample 23") == 1


@pytest.mark.parametrize("size, shape", [(7, (7, 7)), ((3, 5), (3, 5))])
def test_image_size(size, shape):
    for batch in make(SETS / "images", 5, image_size=size):
        assert batch["image"].shape == (len(batch["label"]), *shape, 3) and batch["image"].any()


def pictures(epoch=0, skip=0, **options):
    """Return the images of an epoch by row, as bytes."""
    loader = make(SETS / "images", options.pop("batch", 4), image_size=(6, 8), tail="uneven", **options)
    return {
        row: image.tobytes() for batch in loader.epoch(epoch, skip) for row, image in zip(batch.samples, batch["image"])
    }


def test_image_crop():
    """Random parts depend only on seed, epoch and row."""
    want = pictures(image_crop="random", seed=3)
    assert len(want) > 20
    for options in [dict(num_workers=1, batch=7), dict(shuffle=False), dict(image_flip=False)]:
        assert pictures(image_crop="random", seed=3, **options) == want
    ranks = [pictures(image_crop="random", seed=3, rank=rank, world_size=3) for rank in range(3)]
    assert {**ranks[0], **ranks[1], **ranks[2]} == want
    resumed = pictures(image_crop="random", seed=3, skip=2)
    assert resumed == {row: want[row] for row in resumed} and len(resumed) == len(want) - 8
    for others in [pictures(), pictures(1, image_crop="random", seed=3), pictures(image_crop="random", seed=4)]:
        assert sum(others[row] != want[row] for row in want) > len(want) / 2


@pytest.mark.parametrize("crop", ["center", "random"])
def test_image_flip(crop):
    plain, flipped = pictures(image_crop=crop), pictures(image_crop=crop, image_flip=True)
    mirrored = 0
    for row, image in plain.items():
        pixels = numpy.frombuffer(image, "u1").reshape(6, 8, 3)
        mirror = pixels[:, ::-1].tobytes()
        assert flipped[row] in (image, mirror)
        mirrored += flipped[row] != image
    assert len(plain) / 5 < mirrored < len(plain) * 4 / 5


@pytest.mark.parametrize(
    "options, message", [(dict(image_crop="random"), "image_size"), (dict(image_crop="middle"), "must be center, random")]
)
def test_wrong_image_crop(options, message):
    with pytest.raises(ValueError, match=message):
        make(SETS / "images", **options)
