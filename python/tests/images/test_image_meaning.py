"""Tests that masks, boxes and images of more than 8 bits keep their meaning in rows and batches."""

import json
import struct

import numpy
import pytest

import shardfeed
from shardfeed import Dataset, Images, Loader, Stream

Image = pytest.importorskip("PIL.Image")


def quadrants(values, dtype):
    return numpy.array(values, dtype).reshape(2, 2).repeat(8, 0).repeat(8, 1)


def first_batch(data, **options):
    return next(iter(Loader(data, 1, as_="numpy", num_workers=0, **options)))


def to_array(row):
    return {name: numpy.array(value) for name, value in row.items()}


def write_classes(folder, name, content):
    for label in "ill", "well":
        (folder / label).mkdir(parents=True)
        if isinstance(content, bytes):
            (folder / label / name).write_bytes(content)
        else:
            Image.fromarray(content).save(folder / label / name)
    return folder


def write_scene(folder, **fields):
    Image.fromarray(quadrants([0, 80, 160, 240], "uint8")).convert("RGB").save(folder / "photo.png")
    (folder / "metadata.jsonl").write_text(json.dumps({"file_name": "photo.png", **fields}) + "\n")
    return folder


@pytest.mark.parametrize("source", [Dataset, Stream])
@pytest.mark.parametrize("transform", [None, to_array])
@pytest.mark.parametrize(
    "images, side",
    [
        (None, 16),
        (Images(5, interpolation="bicubic"), 5),
        (Images(5, dtype="float32", layout="chw"), 5),
        ({"image": Images(5, flip=True)}, 5),
    ],
)
@pytest.mark.filterwarnings("error::UserWarning")
def test_palette_mask_keeps_its_classes(tmp_path, source, transform, images, side):
    mask = Image.frombytes("P", (16, 16), quadrants([0, 1, 2, 255], "uint8").tobytes())
    mask.putpalette(bytes(range(256)) * 3)
    mask.save(tmp_path / "classes.png")
    data = source(write_scene(tmp_path, mask_file_name="classes.png"))
    [got] = first_batch(data, images=images, transform=transform)["mask"]
    assert got.shape == (side, side) and numpy.unique(got).tolist() == [0, 1, 2, 255]


@pytest.mark.parametrize("name", ["0.png", "0.tif"])
def test_16_bit_scan_is_never_clipped(tmp_path, name):
    scan = quadrants([300, 1000, 4000, 60000], "uint16")
    path = write_classes(tmp_path / "scans", name, scan)
    assert numpy.array_equal(Dataset(path)[0]["image"], scan)
    for options in {}, dict(transform=to_array, images=Images(mode="rgb")):
        for source in Dataset, Stream:
            with pytest.raises((OSError, ValueError), match=r"16-bit.*set dtype to uint16"):
                first_batch(source(path), skip_bad=5, **options)
    assert numpy.array_equal(first_batch(path, images=Images(mode="gray", dtype="uint16"))["image"][0, ..., 0], scan)
    shardfeed.write(tmp_path / "transformed", path, transform=lambda row: {"copy": row["image"].copy()}, num_workers=0)
    shardfeed.write(tmp_path / "rows", [Dataset(path)[0]], num_workers=0)
    assert numpy.array_equal(Dataset(tmp_path / "transformed")[0]["copy"], scan)
    assert numpy.array_equal(Dataset(tmp_path / "rows")[0]["image"], scan)


@pytest.mark.parametrize("dtype", ["float32", "int32"])
def test_32_bit_tiff_in_class_directory_reaches_transform(tmp_path, dtype):
    pixels = quadrants([-3.5, 0.25, 700, 70000], dtype)
    path = write_classes(tmp_path, "0.tif", pixels)
    assert numpy.array_equal(first_batch(path, transform=to_array)["image"][0], pixels)
    assert numpy.array_equal(first_batch(Stream(path, to_array))["image"][0], pixels)


def test_tiff_with_13_channels_reaches_transform_as_bytes(tmp_path):
    pixels_at = 8 + 2 + 9 * 12 + 4
    tags = {256: 2, 257: 2, 258: 16, 259: 1, 262: 1, 273: pixels_at, 277: 13, 278: 2, 279: 104}
    directory = b"".join(struct.pack("<HHII", tag, 3, 1, value) for tag, value in tags.items())
    bits = struct.pack("<HHII", 258, 3, 13, pixels_at + 104)
    directory = directory[:24] + bits + directory[36:]
    file = b"II*\0" + struct.pack("<IH", 8, 9) + directory + bytes(4) + bytes(range(104)) + b"\x10\0" * 13
    path = write_classes(tmp_path / "whole", "0.tif", file)
    assert Dataset(path)[0]["image"] == Dataset(path / "ill")[0]["image"] == file
    with pytest.raises(OSError, match=r"more than four channels.*in a transform"):
        first_batch(path)
    assert first_batch(path, transform=lambda row: {"size": len(row["image"])})["size"].tolist() == [len(file)]
    with pytest.raises(OSError, match=r"0\.tif"):
        Dataset(write_classes(tmp_path / "cut", "0.tif", file[:150]))[0]


@pytest.mark.parametrize("source", [Dataset, Stream])
@pytest.mark.parametrize("options", [dict(pad={"bbox": 0}), dict(transform=to_array)], ids=["batches", "rows"])
@pytest.mark.filterwarnings("error::UserWarning")
def test_boxes_stop_a_resize(tmp_path, source, options):
    path = write_scene(tmp_path, bbox=[8, 8, 16, 16])
    with pytest.raises((OSError, ValueError), match=r'"bbox" contains coordinates.* columns, or remove image_size'):
        first_batch(source(path), image_size=8, skip_bad=5, **options)
    assert first_batch(source(path, columns=["image"]), image_size=8)["image"].shape == (1, 8, 8, 3)
    for size in None, 16:
        assert first_batch(source(path), image_size=size, **options)["bbox"].tolist() == [[8, 8, 16, 16]]


def test_boxes_stop_a_resize_before_a_streams_transform(tmp_path):
    stream = Stream(write_scene(tmp_path, bbox=[8, 8, 16, 16]), to_array, image_size=8, skip_bad=5)
    with pytest.raises((OSError, ValueError), match="contains coordinates"):
        first_batch(stream)


def test_mask_is_recognized_if_the_first_is_missing(tmp_path):
    write_scene(tmp_path)
    Image.fromarray(quadrants([0, 1, 2, 3], "uint8")).save(tmp_path / "classes.png")
    (tmp_path / "metadata.csv").write_text("file_name,mask_file_name\nphoto.png,lost.png\nphoto.png,classes.png\n")
    (tmp_path / "metadata.jsonl").unlink()
    with pytest.warns(UserWarning, match="lost.png"):
        assert first_batch(tmp_path, skip_bad=1, shuffle=False)["mask"].shape == (1, 16, 16)
