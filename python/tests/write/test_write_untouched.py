"""Columns that a transform does not modify keep their image bytes, class names and numeric types."""

import copy
import io
import json
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image, ImageDraw, ImageFile

import shardfeed
from shardfeed import Dataset, Loader, Stream

NAMES = ["cat", "dog"]
FEATURES = {"image": {"_type": "Image"}, "label": {"names": NAMES, "_type": "ClassLabel"}}


def encode_noise_image(mode, kind, size=(40, 24), **options):
    noise = np.random.default_rng(len(mode)).integers(0, 256, (size[1], size[0], 3), np.uint8)
    file = io.BytesIO()
    Image.fromarray(noise).convert(mode).save(file, kind, **options)
    return file.getvalue()


def make_rotation_exif():
    exif = Image.Exif()
    exif[0x112] = 6
    return exif


FILES = [
    *(encode_noise_image(mode, "JPEG") for mode in ("RGB", "L", "CMYK")),
    *(encode_noise_image(mode, "PNG", compress_level=1) for mode in ("RGB", "L", "P", "RGBA")),
    encode_noise_image("RGB", "WEBP"),
    *(encode_noise_image("RGB", kind, exif=make_rotation_exif()) for kind in ("JPEG", "WEBP", "PNG")),
    encode_noise_image("L", "JPEG", (1100, 1000), exif=make_rotation_exif(), quality=5),
]


def write_image_parquet(tmp_path, files=FILES):
    table = pa.table(
        {"image": [{"bytes": file, "path": "a"} for file in files], "label": [k % 2 for k in range(len(files))]}
    )
    pq.write_table(
        table.replace_schema_metadata({"huggingface": json.dumps({"info": {"features": FEATURES}})}),
        tmp_path / "a.parquet",
    )
    return tmp_path / "a.parquet"


def read_shards(folder):
    return pa.concat_tables([pa.ipc.open_file(file).read_all() for file in sorted(folder.glob("*.arrow"))])


def read_image_bytes(folder, column="image"):
    return [value["bytes"] for value in read_shards(folder)[column].to_pylist()]


def identity(row):
    return row


def read_pixels(row):
    assert np.asarray(row["image"]).shape[:2] == row["image"].size[::-1]
    return row


def deep_copy_row(row):
    return {**copy.deepcopy(row), "label": int(row["label"])}


@pytest.mark.parametrize(
    "transform",
    [None, identity, read_pixels, deep_copy_row, {"label": int}, {"image": lambda image: image.convert(image.mode)}],
)
def test_image_bytes_and_class_names_are_preserved(tmp_path, transform):
    shardfeed.write(tmp_path / "out", write_image_parquet(tmp_path), transform=transform, num_workers=0)
    assert read_image_bytes(tmp_path / "out") == FILES
    assert Dataset(tmp_path / "out").classes == NAMES


def filter_and_rename(row):
    return {"photo": row["image"], "y": row["label"], "zero": 0} if row["label"] == 0 else None


@pytest.mark.parametrize("kind", ["files", "stream", "datasets", "executor"])
def test_renamed_columns_keep_image_bytes_and_class_names(tmp_path, kind):
    data = write_image_parquet(tmp_path)
    if kind == "datasets":
        data = pytest.importorskip("datasets").Dataset(pq.read_table(data))
    with ThreadPoolExecutor(1) as executor:
        options = {"executor": executor, "tasks": 2} if kind == "executor" else {"num_workers": 2}
        shardfeed.write(
            tmp_path / "out", Stream(data) if kind == "stream" else data, transform=filter_and_rename, **options
        )
    assert read_image_bytes(tmp_path / "out", "photo") == FILES[::2]
    assert Dataset(tmp_path / "out").categories == {"y": NAMES}


def test_transform_receives_same_images_as_dataset_returns(tmp_path):
    path = write_image_parquet(tmp_path)
    seen = []
    shardfeed.write(tmp_path / "out", path, transform=lambda row: seen.append(row["image"]) or row, num_workers=0)
    for ours, row in zip(seen, Dataset(path)):
        assert (ours.mode, ours.size, ours.getexif().get(0x112)) == (row["image"].mode, row["image"].size, None)
        np.testing.assert_array_equal(ours, row["image"])


def test_filtering_by_width_does_not_decode_images(tmp_path, monkeypatch):
    files = [FILES[k] for k in (0, 1, 2, 3, 7, 8, 9, 11)]
    path = write_image_parquet(tmp_path, files)
    monkeypatch.setattr(ImageFile.ImageFile, "load", lambda image: pytest.fail("an image was decoded"))
    shardfeed.write(tmp_path / "out", path, transform=lambda row: row if row["image"].width else None, num_workers=0)
    assert read_image_bytes(tmp_path / "out") == files


def test_skip_bad_drops_truncated_image(tmp_path):
    with pytest.warns(UserWarning, match="row 1"):
        shardfeed.write(
            tmp_path / "out",
            Dataset(write_image_parquet(tmp_path, [FILES[0], FILES[0][:-200]]), skip_bad=1),
            num_workers=0,
        )
    assert read_image_bytes(tmp_path / "out") == FILES[:1]


CHANGES = {
    "paste": lambda image: image.paste(0, (0, 0, 9, 9)),
    "putpixel": lambda image: image.putpixel((1, 1), 7),
    "thumbnail": lambda image: image.thumbnail((8, 8)),
    "draw": lambda image: ImageDraw.Draw(image).line((0, 0, 9, 9), 3),
}


@pytest.mark.parametrize("change", CHANGES)
def test_in_place_image_edit_is_stored(tmp_path, change):
    wanted = []

    def transform(row):
        CHANGES[change](row["image"])
        wanted.append(row["image"].copy())
        return row

    shardfeed.write(tmp_path / "out", write_image_parquet(tmp_path, FILES[:-1]), transform=transform, num_workers=0)
    assert set(FILES).isdisjoint(read_image_bytes(tmp_path / "out"))
    for row, image in zip(Dataset(tmp_path / "out"), wanted):
        np.testing.assert_array_equal(row["image"], image)


def test_image_size_option_applies_to_written_images(tmp_path):
    data = Dataset(write_image_parquet(tmp_path, FILES[:5]), image_size=8)
    shardfeed.write(tmp_path / "out", data, num_workers=0)
    for ours, theirs in zip(Dataset(tmp_path / "out"), data):
        np.testing.assert_array_equal(ours["image"], theirs["image"])


@pytest.mark.parametrize("mode", ["CMYK", "F", "I"])
def test_image_modes_unsupported_by_png_round_trip(tmp_path, mode):
    image = Image.fromarray(np.arange(-6, 6, dtype="int32").reshape(3, 4) * 70_001).convert("F" if mode == "F" else "I")
    image = Image.open(io.BytesIO(FILES[2])).rotate(90) if mode == "CMYK" else image
    shardfeed.write(tmp_path / "out", [{"image": image}])
    back = Dataset(tmp_path / "out")[0]["image"]
    assert (back.mode, back.tobytes()) == (mode, image.tobytes())


def downscale_dog_images(row):
    return {**row, "image": row["image"].reduce(2)} if row["label"] else row


def test_image_format_applies_only_to_modified_images(tmp_path):
    path = write_image_parquet(tmp_path, [FILES[3]] * 2)
    for quality in 30, 95:
        shardfeed.write(
            tmp_path / str(quality),
            path,
            transform=downscale_dog_images,
            image_format="jpeg",
            image_quality=quality,
            num_workers=0,
        )
    (cat, rough), (_, fine) = read_image_bytes(tmp_path / "30"), read_image_bytes(tmp_path / "95")
    assert cat == FILES[3] and Image.open(io.BytesIO(rough)).format == "JPEG" and len(rough) < len(fine)
    shardfeed.write(
        tmp_path / "parts", path, transform=downscale_dog_images, image_format="jpeg", part=(0, 2), num_workers=0
    )
    with pytest.raises(ValueError, match="image_quality"):
        shardfeed.write(
            tmp_path / "parts",
            path,
            transform=downscale_dog_images,
            image_format="jpeg",
            image_quality=50,
            part=(1, 2),
            num_workers=0,
        )
    with pytest.raises(ValueError, match="image_quality has no effect"):
        shardfeed.write(tmp_path / "bad", path, image_quality=50)


@pytest.mark.parametrize("changed", [0, 150, 199])
def test_changing_one_label_drops_class_names(tmp_path, changed):
    (tmp_path / "a.csv").write_text("id,pet\n" + "".join(f"{k},{NAMES[k % 2]}\n" for k in range(200)))
    data = Dataset(tmp_path / "a.csv", types={"pet": "category"})

    def transform(row):
        return {"pet": 1 - row["pet"] if row["id"] == changed else row["pet"], "kept": row["pet"]}

    shardfeed.write(tmp_path / "out", data, transform=transform, rows_per_shard=50, num_workers=0)
    assert Dataset(tmp_path / "out").categories == {"kept": NAMES}
    for file in (tmp_path / "out").glob("*.arrow"):
        assert pa.ipc.open_file(file).schema.metadata[b"huggingface"].count(b"ClassLabel") == 1


def write_numeric_parquet(tmp_path):
    values = np.random.default_rng(0).random((8, 4), "float32")
    table = pa.table(
        {
            "fixed": pa.FixedSizeListArray.from_arrays(values.ravel(), 4),
            "half": pa.FixedSizeListArray.from_arrays(values.ravel().astype("float16"), 4),
            "ragged": pa.array([row[: k % 4] for k, row in enumerate(values)], pa.list_(pa.float32())),
            "tokens": pa.array([[k] * (k % 3) for k in range(8)], pa.list_(pa.uint16())),
            "score": values[:, 0],
            "small": np.arange(8, dtype="int8"),
        }
    )
    pq.write_table(table, tmp_path / "a.parquet")
    return table


def duplicate_rows(rows):
    for row in rows:
        yield from (row, row)


@pytest.mark.parametrize("source", ["file", "table"])
@pytest.mark.parametrize(
    "options",
    [{}, {"transform": identity}, {"transform": duplicate_rows, "batched": True}, {"transform": {"fixed": list}}],
)
def test_write_preserves_narrow_numeric_dtypes(tmp_path, source, options):
    table = write_numeric_parquet(tmp_path)
    shardfeed.write(tmp_path / "out", table if source == "table" else tmp_path / "a.parquet", num_workers=0, **options)
    out = read_shards(tmp_path / "out")
    assert out.take(list(range(0, len(out), len(out) // 8))).to_pydict() == table.to_pydict()
    assert [getattr(kind, "value_type", kind) for kind in out.schema.types] == [
        getattr(kind, "value_type", kind) for kind in table.schema.types
    ]


def modify_floats(row):
    assert type(row["fixed"]) is list
    row["fixed"][0] = 0.1
    return {"fixed": row["fixed"], "v": row["half"], "score": row["score"] / 3}


@pytest.mark.parametrize("kind", ["loader", "stream", "write"])
def test_only_changed_floats_become_float64(tmp_path, kind):
    write_numeric_parquet(tmp_path)
    data, options = tmp_path / "a.parquet", {}
    if kind == "write":
        shardfeed.write(tmp_path / "out", data, transform=modify_floats, num_workers=0)
        data = tmp_path / "out"
    elif kind == "stream":
        data = Stream(data, modify_floats)
    else:
        options = {"transform": modify_floats}
    with Loader(data, 8, as_="numpy", num_workers=0, **options) as loader:
        batch = next(iter(loader))
    assert {name: str(values.dtype) for name, values in batch.items()} == {
        "fixed": "float64",
        "v": "float16",
        "score": "float64",
    }
    assert (batch["fixed"][:, 0] == 0.1).all()


def nest_label_and_image(row):
    return {"label": row["label"] if row["label"] else None, "about": {"label": row["label"]}, "photos": [row["image"]]}


def test_labels_and_images_survive_nesting_and_nulls(tmp_path):
    shardfeed.write(
        tmp_path / "out", write_image_parquet(tmp_path, FILES[:2]), transform=nest_label_and_image, num_workers=0
    )
    data = Dataset(tmp_path / "out")
    assert [(row["label"], row["about"], row["photos"][0].size) for row in data] == [
        (None, {"label": 0}, (40, 24)),
        (1, {"label": 1}, (40, 24)),
    ]
    assert data.categories == {"label": NAMES}
    [shard] = (tmp_path / "out").glob("*.arrow")
    assert shard.stat().st_size < 3 * sum(map(len, FILES[:2])) + 4000


def test_class_names_survive_long_run_of_null_labels(tmp_path):
    (tmp_path / "a.csv").write_text(
        "id,pet\n" + "".join(f"{k},{NAMES[k % 2] if 64 <= k < 128 else ''}\n" for k in range(200))
    )
    shardfeed.write(
        tmp_path / "out",
        Dataset(tmp_path / "a.csv", types={"pet": "category"}),
        transform=identity,
        rows_per_shard=50,
        num_workers=0,
    )
    assert Dataset(tmp_path / "out").categories == {"pet": NAMES}


def test_pngs_decoded_as_rgb_are_read_back_as_rgb(tmp_path):
    (tmp_path / "photos/a").mkdir(parents=True)
    photo = Image.fromarray(np.random.default_rng(0).integers(0, 255, (8, 12, 3), "uint8"))
    for mode in "L", "P", "RGBA":
        photo.convert(mode).save(tmp_path / f"photos/a/{mode}.png")
    shardfeed.write(
        tmp_path / "out",
        tmp_path / "photos",
        transform=lambda row: {"image": row["image"].convert("RGB")},
        num_workers=0,
    )
    got, want = (
        [(row["image"].mode, row["image"].tobytes()) for row in Dataset(tmp_path / name)] for name in ("out", "photos")
    )
    assert got == want
