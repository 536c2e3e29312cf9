"""Tests that compare Dataset rows with Hugging Face datasets, and decoded images with Pillow."""

import io
import json
import pickle
import random
import struct
import sys
import tarfile
from datetime import date, datetime, time, timedelta
from decimal import Decimal

import numpy
import pytest

import shardfeed
from shardfeed._feed.lazy_images import pillow
from shardfeed._feed.rows import decode

datasets = pytest.importorskip("datasets")
pa = pytest.importorskip("pyarrow")
parquet = pytest.importorskip("pyarrow.parquet")
Image = pytest.importorskip("PIL.Image")
ImageOps = pytest.importorskip("PIL.ImageOps")

NAN = float("nan")
MOMENTS = [datetime(1969, 12, 31, 23, 59, 59), datetime(2024, 7, 1, 12)]
LEAVES = {
    pa.bool_(): [True, False],
    pa.int8(): [-128, 0, 5],
    pa.uint8(): [0, 255],
    pa.int16(): [-300, 1],
    pa.uint32(): [2**32 - 1, 1],
    pa.int64(): [-(2**63), 0, 2**31],
    pa.uint64(): [2**64 - 1, 0],
    pa.float16(): list(numpy.array([0.1, -6e-8, NAN, -numpy.inf], "f2")),
    pa.float32(): [0.1, 2.0, NAN],
    pa.float64(): [0.1, -0.0, float("inf")],
    pa.string(): ["", 'é"\n😀', "null"],
    pa.large_string(): ["a", ""],
    pa.binary(): [b"", b"\xff\0"],
    pa.date32(): [date(1900, 1, 1), date(2024, 2, 29)],
    pa.time32("s"): [time(23, 59, 59)],
    pa.time64("us"): [time(1, 2, 3, 4)],
    pa.duration("ms"): [timedelta(days=-3, milliseconds=1)],
    pa.timestamp("s"): MOMENTS,
    pa.timestamp("us", "Europe/Paris"): MOMENTS,
    pa.timestamp("ms", "+05:30"): MOMENTS,
    pa.decimal128(5, 2): [Decimal("-1.50"), Decimal("0.00")],
    pa.decimal256(50, 3): [Decimal("9" * 45 + ".001")],
}


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(datasets.config, "HF_DATASETS_CACHE", tmp_path / "datasets")
    return tmp_path / "cache"


def read_rows(path, **options):
    data = shardfeed.Dataset(path, **options)
    return [data[i] for i in range(len(data))]


def to_comparable(value):
    """Convert a value to a form in which == compares types and dict key order as well as contents."""
    if isinstance(value, dict):
        return dict, [(key, to_comparable(item)) for key, item in value.items()]
    if isinstance(value, (list, tuple)):
        return type(value), [to_comparable(item) for item in value]
    if isinstance(value, Image.Image):
        return value.mode, value.size, value.tobytes(), value.getpalette()
    return type(value), str(value)


def assert_rows_equal(got, want):
    assert len(got) == len(want) > 0
    for i, row in enumerate(want):
        assert list(got[i]) == list(row)
        for name, value in row.items():
            assert to_comparable(got[i][name]) == to_comparable(value), (i, name)


def random_type(rng, depth):
    kind = rng.randrange(5) if depth else 0
    if kind == 0:
        return rng.choice(list(LEAVES))
    if kind < 3:
        return pa.struct(
            {name: random_type(rng, depth - 1) for name in rng.sample(["z", "a", "b.c"], rng.randint(1, 3))}
        )
    return rng.choice([pa.list_, pa.large_list, lambda of: pa.list_(of, 2)])(random_type(rng, depth - 1))


def random_value(rng, kind):
    # pyarrow can't read null fixed-size lists from Parquet.
    if rng.random() < 0.2 and "fixed_size_list" not in str(kind):
        return None
    if pa.types.is_struct(kind):
        return {field.name: random_value(rng, field.type) for field in kind}
    if kind in LEAVES:
        return rng.choice(LEAVES[kind])
    return [random_value(rng, kind.value_type) for _ in range(getattr(kind, "list_size", rng.randrange(4)))]


@pytest.fixture(params=["parquet", "save_to_disk", "compressed"])
def store(request, tmp_path, cache):
    """Yield a function that saves a Hugging Face dataset in the parametrized format and returns its path.

    On teardown, check that save_to_disk output was read in place, and that the other formats were cached.
    """

    def write(data):
        path, table = str(tmp_path / "data"), data.data.table
        if request.param == "parquet":
            parquet.write_table(table, path, row_group_size=7)
        elif request.param == "save_to_disk":
            data.save_to_disk(path, num_shards=2)
        else:
            with pa.ipc.new_file(path, table.schema, options=pa.ipc.IpcWriteOptions(compression="zstd")) as file:
                file.write_table(table, 7)
        return path

    yield write
    assert any(cache.rglob("*.arrow")) == (request.param != "save_to_disk")


@pytest.mark.parametrize("seed", range(2))
def test_random_arrow_types_match_hugging_face_rows(store, seed):
    rng = random.Random(seed)
    kinds = [*LEAVES, *map(pa.list_, LEAVES), *(random_type(rng, 3) for _ in range(25))]
    columns = {f"c.{i}": pa.array([random_value(rng, kind) for _ in range(20)], kind) for i, kind in enumerate(kinds)}
    data = datasets.Dataset(pa.table(columns))
    assert_rows_equal(read_rows(store(data)), data)


def random_image(mode, size=(12, 8)):
    return Image.frombytes(mode, size, random.Random(0).randbytes(4 * size[0] * size[1]))


def encode_image(image, kind="PNG", **options):
    file = io.BytesIO()
    image.save(file, kind, **options)
    return {"bytes": file.getvalue(), "path": None}


def test_feature_types_decode_as_in_hugging_face_datasets(store):
    turned = Image.Exif()
    turned[0x112] = 6
    files = [encode_image(random_image(mode)) for mode in ("1", "L", "LA", "I;16", "RGB", "RGBA")]
    files += [encode_image(random_image("RGB").quantize(5), exif=turned), encode_image(random_image("F"), "TIFF"), None]
    columns = {
        "image": (datasets.Image(), files),
        "pages": (datasets.List(datasets.Image()), [files[i:] for i in range(9)]),
        "pair": ({"left": datasets.Image()}, [{"left": file} for file in files]),
        "file": (datasets.Image(decode=False), files),
        "label": (datasets.ClassLabel(names=["a", "b"]), [0, 1, None] * 3),
        "grid": (datasets.Array2D((2, 2), "float32"), [[[i, 0.1], [2, 3]] for i in range(9)]),
        "points": (datasets.Array2D((None, 2), "int16"), [[[i, 1]] * (i + 1) for i in range(9)]),
        "tools": (datasets.List(datasets.Json()), [[{"a": [1, "x"]}, {"b": None}], [], None] * 3),
        "extra": (datasets.Json(), [{"a": 1.5}, [True], None] * 3),
    }
    features = datasets.Features({name: feature for name, (feature, _) in columns.items()})
    data = datasets.Dataset.from_dict({name: values for name, (_, values) in columns.items()}, features)
    assert_rows_equal(read_rows(store(data)), data)


def test_audio_is_returned_as_undecoded_bytes(store):
    rows = [{"audio": {"bytes": b"RIFF" * 9000, "path": "a.wav"}}, {"audio": None}]
    data = datasets.Dataset.from_list(rows).cast_column("audio", datasets.Audio())
    assert_rows_equal(read_rows(store(data)), rows)


@pytest.mark.parametrize("suffix", ["parquet", "arrow"])
def test_map_dictionary_and_null_columns_match_pyarrow(tmp_path, suffix):
    words = pa.dictionary(pa.int32(), pa.string())
    table = pa.table(
        {
            "map": pa.array([[("a", [1]), ("b", None)], None, []], pa.map_(pa.string(), pa.list_(pa.int8()))),
            "word": pa.array(["a", None, "a"], words),
            "words": pa.array([["a", None], None, ["b"]], pa.list_(words)),
            "nothing": [None] * 3,
            "empty": [[], [None], None],
            "a": [{"b": 1}, {"b": None}, None],
            "a.b": [4, 5, 6],
        }
    )
    path = tmp_path / f"data.{suffix}"
    with (parquet.ParquetWriter if suffix == "parquet" else pa.ipc.new_file)(path, table.schema) as file:
        file.write_table(table)
    assert_rows_equal(read_rows(path), table.to_pylist())
    assert_rows_equal(read_rows(path, columns=["map"]), table.select(["map"]).to_pylist())


def test_spark_int96_timestamps_are_read_as_datetimes(tmp_path):
    path = tmp_path / "data.parquet"
    parquet.write_table(pa.table({"at": MOMENTS}), path, use_deprecated_int96_timestamps=True, store_schema=False)
    assert read_rows(path) == [{"at": moment} for moment in MOMENTS]


def test_parquet_schemas_are_unified_across_files(tmp_path):
    files = [[{"x": [], "y": [[1, 2]]}], [{"x": [None, 1, 2], "y": [[1], []]}, {"x": None, "y": None}], [{"x": [3]}]]
    (tmp_path / "data").mkdir()
    for i, rows in enumerate(files):
        parquet.write_table(pa.Table.from_pylist(rows), tmp_path / "data" / f"{i}.parquet")
    assert read_rows(tmp_path / "data") == [{"y": None, **row} for rows in files for row in rows]


def test_jsonl_rows_match_hugging_face_datasets(tmp_path):
    rng = random.Random(0)
    choices = {
        "nothing": [None],
        "messages": [[], [{"role": "user", "content": 'é"\\\n😀'}, {"role": "tool", "content": None, "id": 1}]],
        "objects": [{"box": [[0.5, 2.0]], "name": ["a"]}, {"box": None, "name": None}, None],
        "a.b": [1, 2.5, None],
        "ids": [[1, 2], [], None],
        "scores": [[1.0, 2.0], [0.5, None]],
        "polygons": [[[1.0, 2.0]], [[1.5], []]],
        "flags": [[True, False], []],
    }
    path = tmp_path / "data.jsonl"
    path.write_text(
        "".join(json.dumps({name: rng.choice(of) for name, of in choices.items()}) + "\n" for _ in range(30))
    )
    assert_rows_equal(read_rows(path), datasets.Dataset.from_json(str(path)))


def test_json_nan_and_infinity_are_preserved(tmp_path):
    row = {"a": {"b": [NAN, -numpy.inf]}, "c": [NAN, 1.0]}
    rows = [row, {**row, "c": [None]}, row]
    (tmp_path / "data.jsonl").write_text("\n".join(map(json.dumps, rows)))
    assert_rows_equal(read_rows(tmp_path / "data.jsonl"), rows)


def test_csv_rows_match_hugging_face_datasets(tmp_path):
    path = tmp_path / "data.csv"
    path.write_text('id,sepal.length,text,ok\n1,0.5,"a,b",True\n0,,,False\n')
    assert_rows_equal(read_rows(path), datasets.Dataset.from_csv(str(path)))


def test_tensor_columns_are_writable_numpy_arrays(tmp_path):
    want = numpy.arange(24, dtype="f2").reshape(2, 3, 4)
    numpy.save(tmp_path / "x.npy", want)
    shardfeed.write(tmp_path / "shards", {"x": want})
    for name in ("x.npy", "shards"):
        got = read_rows(tmp_path / name)[1]["x"]
        numpy.testing.assert_array_equal(got, want[1], strict=True)
        assert got.flags.writeable


def test_read_options_apply_to_nested_fields(store):
    first = {"ids": [1, None, 3], "text": None, "s": {"x": None, "t": None, "ids": [1, 2, 3], "words": list("abc")}}
    second = {"ids": None, "text": "", "s": {"x": 0.5, "t": "a", "ids": None, "words": []}}
    path = store(datasets.Dataset.from_list([first, second]))
    got = read_rows(path, max_length=2, fill={"ids": 7, "text": "?", "s.x": 1, "s.t": "!"})
    filled = {"ids": [1, 7], "text": "?", "s": {"x": 1.0, "t": "!", "ids": [1, 2], "words": list("abc")}}
    assert_rows_equal(got, [filled, {**second, "ids": []}])
    assert read_rows(path, columns=["s"]) == [{"s": first["s"]}, {"s": second["s"]}]
    assert read_rows(path, columns=["s.x"]) == [{"s.x": None}, {"s.x": 0.5}]
    assert [row["m"].tolist() for row in read_rows(path, columns=["m"], matrices={"m": ["s.x"]}, fill={"s.x": 2})] == [
        [2],
        [0.5],
    ]


def write_images(path, **columns):
    data = datasets.Dataset.from_dict(columns, datasets.Features(dict.fromkeys(columns, datasets.Image())))
    parquet.write_table(data.data.table, path)
    return path


def test_masks_stay_aligned_after_random_crop_and_flip(tmp_path):
    classes = Image.fromarray(numpy.random.default_rng(0).choice([0, 100, 200], (4, 6)).astype("u1"))
    full, half = (classes.resize((6 * n, 4 * n), Image.NEAREST) for n in (48, 24))
    masks = {"P": encode_image(full.convert("P")), "L": encode_image(half), "I;16": encode_image(full.convert("I;16"))}
    masks["F"] = encode_image(full.convert("F"), "TIFF")
    columns = {**masks, "photo": encode_image(full, "JPEG", quality=95)}
    path = write_images(tmp_path / "data.parquet", **{name: [file] * 12 for name, file in columns.items()})
    random.seed(0)
    rows = read_rows(path, image_size=(40, 60), image_crop="random", image_flip=True)
    assert len({row["P"].tobytes() for row in rows}) > 6
    for row in rows:
        assert (row["photo"].mode, row["photo"].size) == ("RGB", (60, 40))
        for mode in masks:
            mask = numpy.asarray(row[mode], float)
            assert row[mode].mode == mode and set(mask.flat) <= {0, 100, 200}
            assert (abs(mask - numpy.asarray(row["photo"])[..., 0]) < 60).mean() > 0.95


def test_images_in_class_folders_are_converted_to_rgb(tmp_path):
    images = {"a": random_image("LA"), "b": random_image("RGB").quantize(5), "c": random_image("1", (1100, 1000))}
    for name, image in images.items():
        (tmp_path / "data" / name).mkdir(parents=True)
        image.save(tmp_path / "data" / name / "0.png")
    assert_rows_equal(
        read_rows(tmp_path / "data"),
        [{"image": image.convert("RGB"), "label": i} for i, image in enumerate(images.values())],
    )
    assert_rows_equal(
        read_rows(tmp_path / "data", columns=["image"]), [{"image": image.convert("RGB")} for image in images.values()]
    )
    assert_rows_equal(read_rows(tmp_path / "data" / "a"), [{"image": images["a"]}])


def test_exif_orientation_is_applied(tmp_path):
    turned = Image.Exif()
    turned[0x112] = 8
    files = [encode_image(random_image("L").resize(size), "JPEG", exif=turned) for size in [(24, 16), (1200, 900)]]
    for row, file in zip(read_rows(write_images(tmp_path / "data.parquet", image=files)), files):
        want = ImageOps.exif_transpose(Image.open(io.BytesIO(file["bytes"]))).convert("RGB")
        assert abs(numpy.asarray(row["image"], "i2") - numpy.asarray(want)).max() <= 3


def test_corrupt_image_does_not_affect_other_rows(tmp_path):
    good = [encode_image(random_image("RGB"), kind) for kind in ("JPEG", "PNG")]
    bad = [{"bytes": file["bytes"][:-60]} for file in good] + [{"bytes": b"text"}, {"path": "elsewhere.png"}]
    data = shardfeed.Dataset(write_images(tmp_path / "data.parquet", scan=bad + good))
    for i in range(4):
        with pytest.raises(OSError, match=r'data\.parquet.*column "scan"'):
            data[i]
    assert data[4]["scan"].size == data[5]["scan"].size == (12, 8)


def test_reading_images_without_pillow_raises_import_error(tmp_path, monkeypatch):
    path = write_images(tmp_path / "data.parquet", image=[encode_image(random_image("L"))])
    monkeypatch.setitem(sys.modules, "PIL.Image", None)
    pillow.cache_clear()
    with pytest.raises(ImportError, match="pip install pillow"):
        read_rows(path)


def test_row_unpickler_rejects_arbitrary_globals():
    row = pickle.dumps({"x": len})
    with pytest.raises(pickle.UnpicklingError, match=r"builtins\.len"):
        decode(bytearray(row + struct.pack("3q", 0, len(row), 1)))[0]


def test_json_in_tar_file_is_parsed_into_nested_dict(tmp_path):
    about = {"caption": "a", "size": {"width": 2, "height": None}}
    (tmp_path / "0.json").write_text(json.dumps(about))
    with tarfile.open(tmp_path / "data.tar", "w") as archive:
        archive.add(tmp_path / "0.json", "0.json")
    assert read_rows(tmp_path / "data.tar") == [{"__key__": "0", "json": about}]
