"""Tests of media folders and NumPy files, compared with Hugging Face datasets, Pillow and NumPy."""

import json
import shutil
import struct
from pathlib import Path

import numpy
import pytest

from shardfeed import Dataset, Loader

Image = pytest.importorskip("PIL.Image")


def random_image(seed, width=5):
    return Image.fromarray(numpy.random.default_rng(seed).integers(0, 256, (3, width, 3), numpy.uint8))


def to_lists(value):
    """Recursively convert images and arrays to nested lists."""
    if isinstance(value, dict):
        return {key: to_lists(item) for key, item in value.items()}
    if isinstance(value, list):
        return [to_lists(item) for item in value]
    return numpy.asarray(value).tolist() if isinstance(value, (Image.Image, numpy.ndarray)) else value


def read_rows(data):
    return [to_lists(data[i]) for i in range(len(data))]


def first_batch(path, **options):
    return next(iter(Loader(path, batch_size=100, shuffle=False, as_="numpy", **options)))


@pytest.mark.parametrize("kind", ["jsonl", "parquet", "zip"])
def test_metadata_file_is_read_like_hugging_face_imagefolder(tmp_path, kind):
    datasets, pandas = pytest.importorskip("datasets"), pytest.importorskip("pandas")
    folder = tmp_path / "photos"
    (folder / "more").mkdir(parents=True)
    names = ["0.png", "more/1.tga", "more/2.bmp"]
    for i, name in enumerate(names):
        random_image(i).save(folder / name)
    rows = [
        {
            "before_file_name": names[i],
            "frames_file_names": names[i:],
            "turns": [{"file_name": names[-i], "say": f"q{i}"}],
            "objects": {"boxes": [[i, 1.5]], "crop_file_name": names[0]},
        }
        for i in range(3)
    ]
    if kind == "parquet":
        pandas.DataFrame(rows).to_parquet(folder / "metadata.parquet")
    else:
        (folder / "metadata.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    want = datasets.load_dataset("imagefolder", data_dir=str(folder), cache_dir=str(tmp_path / "hf"), split="train")
    if kind == "zip":
        folder = Path(shutil.make_archive(str(folder), "zip", folder))
    assert read_rows(Dataset(folder)) == read_rows(want)


def test_pbm_bitmap_decoding_matches_pillow(tmp_path):
    bitmap = random_image(0, width=11).convert("1")
    bitmap.save(tmp_path / "a.pbm")
    assert to_lists(first_batch(tmp_path)["image"][0]) == to_lists(bitmap.convert("RGB"))


def test_reads_mds_images_with_different_sizes_and_modes(tmp_path):
    images = [random_image(i, 9 + i).convert(mode) for i, mode in enumerate(["RGB", "L", "RGBA", "1", "LA", "I;16"])]
    shards = []
    for i, image in enumerate(images):
        value = struct.pack("<3I", *image.size, len(image.mode)) + image.mode.encode() + image.tobytes()
        size = (tmp_path / f"{i}.mds").write_bytes(struct.pack("<4I", 1, 12, 16 + len(value), len(value)) + value)
        columns = {"column_encodings": ["pil"], "column_names": ["x"], "column_sizes": [None]}
        shards.append({**columns, "samples": 1, "raw_data": {"basename": f"{i}.mds", "bytes": size}})
    (tmp_path / "index.json").write_text(json.dumps({"shards": shards}))
    assert to_lists(first_batch(tmp_path)["x"]) == [to_lists(image.convert("RGB")) for image in images]


def test_numpy_dtypes_round_trip_through_npz(tmp_path):
    arrays = {"bool": numpy.array([True, False]), "bytes": numpy.array([b"a\0b", b"\xff"])}
    for order, prefix in ("<", "little_"), (">", "big_"):
        for code in ["i1", "i2", "i4", "i8", "u1", "u2", "u4", "u8", "f2", "f4", "f8"]:
            ends = numpy.finfo(code) if code[0] == "f" else numpy.iinfo(code)
            arrays[prefix + code] = numpy.array([[ends.min, 0, 1], [2, 3, ends.max]], order + code, order="F")
        arrays[prefix + "text"] = numpy.array(["", "\u0100 \U0001f600"], order + "U4")
    arrays["words"] = numpy.array([["a", "bb", ""], ["c", "d", '"']], order="F")
    want = to_lists(arrays)
    record = numpy.dtype([("n", "u1"), ("at", [("x", ">f8", (2,))]), ("café", "U2")], align=True)
    arrays["r"] = numpy.array([(1, ([0.5, 2],), "ab"), (2, ([3, 4],), "c")], record)
    want.update({"r.n": [1, 2], "r.at.x": [[0.5, 2], [3, 4]], "r.café": ["ab", "c"]})
    arrays["complex"], want["complex"] = numpy.array([1 + 2j, 3j]), [[1, 2], [0, 3]]
    numpy.savez_compressed(tmp_path / "a.npz", version=3, **arrays)
    with pytest.warns(UserWarning, match="skipping .*version.npy"):
        assert to_lists(dict(first_batch(tmp_path))) == want


def test_npz_object_array_raises_only_if_selected(tmp_path):
    numpy.savez(tmp_path / "a.npz", objects=numpy.array([{}, None]), names=["a", "b", "c"], x=[5, 6])
    assert first_batch(tmp_path, columns=["x"])["x"].tolist() == [5, 6]
    with pytest.raises(ValueError, match="pickle"):
        first_batch(tmp_path, columns=["objects"])


def test_datetime_arrays_are_converted_to_the_finest_unit(tmp_path):
    times = [numpy.array(["2001-02-03"], "M8[D]"), numpy.array(["1969-12-31T23:59:58"], "M8[s]")]
    for i, array in enumerate(times):
        numpy.save(tmp_path / f"time_{i}.npy", array)
    assert first_batch(tmp_path)["time"].tolist() == numpy.concatenate(times).view("i8").tolist()


def test_media_folder_has_an_opt_in_file_name_column(tmp_path):
    names = ["no/3_bob.wav", "yes/7_ann.wav"]
    for name in names:
        (tmp_path / "clips" / name).parent.mkdir(parents=True)
        (tmp_path / "clips" / name).write_bytes(name.encode())
    clips = Dataset(tmp_path / "clips")
    assert clips.column("file_name") == names
    assert clips.select([1]).column("file_name") == names[1:]
    assert clips.columns == ["audio", "label"]
    assert Dataset(tmp_path / "clips", columns=["audio", "file_name"])[1] == {
        "audio": names[1].encode(),
        "file_name": names[1],
    }
    assert (
        list(next(iter(Loader(tmp_path / "clips", 2, shuffle=False, columns=["file_name", "label"])))["file_name"])
        == names
    )
    with pytest.raises(KeyError, match="media files also has the column 'file_name'"):
        clips.column("name")
    with pytest.raises(ValueError, match='"file_name" is also available if you add it to columns'):
        Dataset(tmp_path / "clips", columns=["name"])
    (tmp_path / "table.csv").write_text("x\n1\n")
    with pytest.raises(KeyError, match="Column 'file_name' was not found"):
        Dataset(tmp_path / "table.csv").column("file_name")


def test_advice_for_an_empty_image_file(tmp_path):
    random_image(0).save(tmp_path / "0.png")
    (tmp_path / "1.png").touch()
    with pytest.raises(OSError, match=r"1\.png.*the image is empty; replace or remove it, or set skip_bad"):
        Dataset(tmp_path)[1]
    with pytest.warns(UserWarning, match=r"1\.png"):
        (batch,) = Loader(tmp_path, 2, skip_bad=1, transform=lambda row: {"width": row["image"].width})
    assert set(batch["width"].tolist()) == {5}
