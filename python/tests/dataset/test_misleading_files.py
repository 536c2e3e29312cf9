"""Tests that files that would yield unexpected rows cause an actionable warning or error."""

import gzip
import io
import warnings
import copy
import json
import shutil

import numpy as np
import pytest

from shardfeed import Dataset, Loader, Stream
from warned import does_not_warn, warns_once

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
Image = pytest.importorskip("PIL.Image")


def write_files(folder, *names, content=None):
    """Create the named files in folder, and return folder. The default content is a small PNG image."""
    image = io.BytesIO()
    Image.new("RGB", (4, 4)).save(image, "png")
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content or image.getvalue())
    return folder


def write_archive(path, *names):
    folder = write_files(path.parent / ".unpacked", *names)
    shutil.make_archive(str(path.with_suffix("")), path.suffix[1:], folder)
    shutil.rmtree(folder)
    return path


def first_batch(data, rows=1, **options):
    with Loader(data, rows, shuffle=False, num_workers=0, as_="numpy", **options) as loader:
        return next(iter(loader))


def test_training_split_omits_a_file_named_testset(tmp_path):
    write_files(tmp_path, "trainset.csv", content=b"id,y\n1,0\n")
    with does_not_warn():
        assert len(Dataset(tmp_path, split="train")) == 1
    write_files(tmp_path, "testset.csv", content=b"id,y\n2,0\n3,1\n")
    with does_not_warn():
        assert len(Dataset(tmp_path, split="train")) == 1
        assert set(first_batch(Stream(tmp_path, split="train"), 3)["id"].tolist()) == {1}


def test_raises_if_splits_are_defined_only_by_list_files(tmp_path):
    write_files(tmp_path, "photos/0.png", "photos/1.png")
    write_files(tmp_path, "lists/train.txt", "lists/val.txt", content=b"0\n")
    for read in Dataset, Stream:
        with pytest.raises(ValueError, match="several splits.*lists/train.txt.*lists/val.txt.*metadata.csv"):
            first_batch(read(tmp_path, split="train"))


def coco_names(folder, suffix=".png"):
    return [f"{folder}/COCO_{split}2014_1{suffix}" for split in ("train", "val")]


def test_sample_names_do_not_divide_the_tar_archives_of_a_split(tmp_path):
    for number in range(6):
        write_archive(tmp_path / f"train/{number}.tar", *coco_names(number))
    for read in Dataset, Dataset, Stream:  # the second Dataset reads the cache
        for path, split in (tmp_path, "train"), (tmp_path / "train", None):
            with does_not_warn():
                assert len(set(first_batch(read(path, split=split, columns=["__key__"]), 12)["__key__"])) == 12


@pytest.mark.parametrize("path", ["train", ".", "train/*/*.png"])
def test_sample_names_do_not_silently_divide_a_split_directory(tmp_path, path):
    write_files(tmp_path, *coco_names("train/other"), *coco_names("train/person"))
    with does_not_warn():
        assert Dataset(tmp_path / path, split="train").column("label").tolist() == [0, 0, 1, 1]
        assert Dataset(tmp_path / path).column("label").tolist() == [0, 0, 1, 1]
        assert Dataset(tmp_path / "train", split="*").column("label").tolist() == [0, 0, 1, 1]
        assert Dataset(tmp_path / "train/*/COCO_train*").column("label").tolist() == [0, 1]


def test_sample_names_do_not_silently_divide_one_class_of_a_split(tmp_path):
    write_files(tmp_path, *coco_names("train/person"))
    with pytest.raises(ValueError, match=r'only 1 of the 2 files.*set split to "\*"'):
        Dataset(tmp_path / "train/person", split="train")
    with does_not_warn():
        assert len(Dataset(tmp_path / "train/person", split="*")) == 2


def test_raises_if_class_names_may_select_a_split(tmp_path):
    classes = ["bullet_train", "test_tube"]
    write_files(tmp_path, *(f"{name}/1.png" for name in classes))
    with pytest.raises(ValueError, match="a word in names such as bullet_train"):
        Dataset(tmp_path, split="train")
    with does_not_warn():
        assert Dataset(tmp_path, split="*").column("label").tolist() == list(range(len(classes)))


def test_raises_if_data_file_names_divide_a_split_directory(tmp_path):
    write_files(tmp_path, *coco_names("train", ".jsonl"), content=b'{"id": 1}\n')
    with pytest.raises(ValueError, match="only 1 of the 2 files"):
        Dataset(tmp_path / "train", split="train")
    with does_not_warn():
        assert len(Dataset(tmp_path / "train", split="*")) == 2


@pytest.mark.parametrize("layout", ["{}/0.png", "seg_{}/0.png", "{}_0.png", "training/{}/cat/0.png", "cat/{}/0.png"])
def test_ordinary_splits_are_selected_without_a_warning(tmp_path, layout):
    write_files(tmp_path, layout.format("train"), layout.format("test"))
    with does_not_warn():
        assert len(Dataset(tmp_path, split="train")) == 1
    with pytest.raises(ValueError, match="has the splits"):
        Dataset(tmp_path)


def test_arrays_of_images_and_masks_are_not_concatenated(tmp_path):
    for value, name in enumerate(["image", "mask"]):
        (tmp_path / f"{name}s").mkdir()
        np.save(tmp_path / f"{name}s/scan_0.npy", np.full((1, 2), value))
    with pytest.raises(ValueError, match='"masks".*"images".*image_0.npy and mask_0.npy'):
        Dataset(tmp_path)
    for name in "image", "mask":
        (tmp_path / f"{name}s/scan_0.npy").rename(tmp_path / f"{name}_0.npy")
    with does_not_warn():
        batch = first_batch(Dataset(tmp_path), 2)
    assert (batch["image"].tolist(), batch["mask"].tolist()) == ([[0, 0]], [[1, 1]])


def test_zip_archives_use_the_training_classes(tmp_path):
    for split, classes in {"train": "abc", "val": "ac", "test": "ab"}.items():
        write_archive(tmp_path / f"{split}.zip", *(f"{name}/0.png" for name in classes))
    for path, split in (tmp_path, "val"), (tmp_path / "val.zip", None):
        with does_not_warn():
            assert Dataset(path, split=split).column("label").tolist() == [0, 2]
    with does_not_warn():
        assert Dataset(tmp_path, split="train").column("label").tolist() == [0, 1, 2]
        assert Dataset(tmp_path, split="test").column("label").tolist() == [0, 1]


@pytest.mark.parametrize("column", ["audio", "mask"])
def test_missing_clip_or_mask_is_a_bad_row(tmp_path, column):
    if column == "audio":
        write_files(tmp_path, "0.wav", "2.wav", content=b"RIFF\x24\0\0\0WAVE" + bytes(32))
        rows = [{"file_name": f"{row}.wav", "id": row} for row in range(3)]
    else:
        write_files(tmp_path, "0.png", "1.png", "2.png", "m0.png", "m2.png")
        rows = [{"file_name": f"{row}.png", "mask_file_name": f"m{row}.png", "id": row} for row in range(3)]
    (tmp_path / "metadata.jsonl").write_text("\n".join(map(json.dumps, rows)))
    for _ in range(2):  # the second iteration reads both datasets from the cache
        with pytest.raises((ValueError, OSError), match="cannot find.*skip_bad"):
            Dataset(tmp_path)[0]
        with pytest.warns(UserWarning, match="cannot find"):
            assert [row["id"] for row in Dataset(tmp_path, skip_bad=1)] == [0, 2]
        with pytest.warns(UserWarning, match="cannot find"):
            data = Dataset(tmp_path, skip_bad=1, columns=[column, "id"])
            assert [row["id"] for row in data] == data.column("id").tolist() == [0, 2]
            assert first_batch(data.select([1]), columns=["id"])["id"].tolist() == [2]


@pytest.mark.parametrize("layout", ["{kind}/train/{town}/0.png", "train/{town}/{kind}/0.png"])
def test_image_folder_with_segmentation_masks_raises(tmp_path, layout):
    write_files(tmp_path, *(layout.format(kind=kind, town=town) for kind in ("gtFine", "leftImg8bit") for town in "ab"))
    with pytest.raises(ValueError, match="gtFine.*mask_file_name"):
        Dataset(tmp_path, split="train")


def test_text_file_with_wrong_extension_suggests_txt(tmp_path):
    text = "Ein Hund läuft.\n".encode() * 500
    with pytest.raises(ValueError, match='format.* "text".*ends in .txt'):
        len(Dataset(write_files(tmp_path, "a.de.gz", content=gzip.compress(text)) / "a.de.gz"))
    assert Dataset(write_files(tmp_path, "wiki.raw", content=text) / "wiki.raw")[499] == {"text": "Ein Hund läuft."}
    with does_not_warn():
        len(Dataset(write_files(tmp_path, "clip.raw", content=bytes(range(256))) / "clip.raw"))


@pytest.mark.parametrize("other", ["b.md", "b.txt.1"])
def test_warns_if_explicitly_listed_file_is_ignored(tmp_path, other):
    write_files(tmp_path, "a.txt", other, content=b"line\n")
    with pytest.warns(UserWarning, match=f"{other}; their names or extensions"):
        first_batch(Stream([tmp_path / "a.txt", tmp_path / other]))


def test_loader_warns_if_given_a_list_of_data_file_paths(tmp_path):
    names = [str(write_files(tmp_path, "a.csv", content=b"id\n1\n") / "a.csv")]
    with warns_once("glob pattern"):
        assert list(first_batch(names)) == names
    with does_not_warn():
        assert first_batch(names, collate_fn=len) == 1
        assert list(first_batch(["absent.csv"])) == ["absent.csv"]


@pytest.mark.parametrize(
    "kind, value, expected",
    [
        ("boolean", "false", False),
        ("double", "1.5", 1.5),
        ("string", "01", "01"),
        ("string", "a", "a"),
        ("long", "007", 7),
        ("date", "2026-01-31", "2026-01-31"),
    ],
)
def test_delta_partition_has_the_declared_type(tmp_path, kind, value, expected):
    name = f"part={value}/0.parquet"
    pq.write_table(pa.table({"id": [1]}), write_files(tmp_path, name) / name)
    schema = json.dumps({"fields": [{"name": "part", "type": kind}]})
    log = json.dumps({"metaData": {"schemaString": schema}}) + json.dumps({"add": {"path": name}})
    write_files(tmp_path, "_delta_log/0.json", content=log.encode())
    with warns_once(f'"part" has type "{kind}"') if kind == "date" else does_not_warn():
        data = Dataset(tmp_path)
        assert repr(data[0]["part"]) == repr(expected)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        assert repr(copy.deepcopy(data)[0]["part"]) == repr(expected)  # a copy does not read the log again


@pytest.mark.parametrize("names, differs", [(["id", "label"], True), (["id"], True), (["id", "y", "z"], False)])
def test_raises_if_iceberg_column_was_renamed_or_dropped(tmp_path, names, differs):
    pq.write_table(pa.table({"id": [1], "y": [2]}), write_files(tmp_path, "data/0.parquet") / "data/0.parquet")
    schemas = [
        {"schema-id": version, "fields": [{"id": number, "name": name} for number, name in enumerate(columns)]}
        for version, columns in enumerate([["id", "y"], names])
    ]
    table = {"current-schema-id": 1, "schemas": schemas, "snapshots": [{"summary": {"total-data-files": "1"}}]}
    write_files(tmp_path, "metadata/v1.metadata.json", content=json.dumps(table).encode())
    with pytest.raises(ValueError, match='"y" was renamed or dropped') if differs else does_not_warn():
        assert len(Dataset(tmp_path)) == 1


def test_float16_conversion_matches_numpy_for_all_values(tmp_path):
    halves = np.arange(1 << 16, dtype="uint16").view("float16")
    wanted = halves.astype("float32")
    pq.write_table(pa.table({"a": halves, "b": wanted}), tmp_path / "flat.parquet")
    matrix = first_batch(tmp_path / "flat.parquet", len(halves), matrices={"x": ["a", "b"]})["x"]
    np.testing.assert_array_equal(matrix[:, 0], wanted)
    ragged = pa.ListArray.from_arrays([0, 2], pa.ListArray.from_arrays([0, 1, len(halves)], pa.array(halves)))
    pq.write_table(pa.table({"a": ragged}), tmp_path / "nested.parquet")
    [[head, rest]] = first_batch(tmp_path / "nested.parquet")["a"]
    np.testing.assert_array_equal(head + rest, wanted)
