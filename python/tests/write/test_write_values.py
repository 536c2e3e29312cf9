"""Every type of value that Dataset returns survives a round trip through write and convert."""

import itertools
import json
import subprocess
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from zoneinfo import ZoneInfo

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import shardfeed
from shardfeed import Dataset, Loader, Stream, _command

ROWS = 200
SOUND = bytes(range(256)) * 8

# The value of each column in row i. Most columns change their type or shape after the first few blocks.
VALUES = {
    "id": lambda i: i,
    "none": lambda i: None,
    "late_text": lambda i: None if i < 130 or i % 3 else f"t{i}",
    "early_number": lambda i: i if i < 9 else None,
    "flag": lambda i: None if i % 7 == 0 else i % 2 == 0,
    "flags": lambda i: [True, False][: i % 3],
    "pair": lambda i: None if i % 5 == 0 else [0.5, float(i)],
    "longer": lambda i: None if i % 5 == 0 else [i] * (2 if i < 140 else 3),
    "odd_floats": lambda i: [float("nan"), float("inf"), -0.0][i % 3],
    "hash": lambda i: i if i < 100 else 2**64 - i,
    "huge": lambda i: -i if i < 150 else 10**30 + i,
    "tags": lambda i: [] if i < 70 else ["a", "ü\n"][: i % 3],
    "nested": lambda i: [[1, 2], [3, 4]] if i < 150 else [[1], [], None, [2, None]],
    "map": lambda i: [(1, 2), (3, i)] if i > 70 else [],
    "unrounded": lambda i: [[0.5], [2**53 + 1]],
    "signed": lambda i: [-1, 2**63 + 1],
    "text_map": lambda i: [("a", 1.0)],
    "messages": lambda i: [
        {"role": "user", "content": "hi" if i % 2 else [{"image": b"\xff"}], "$$bytes": float("-inf")}
    ],
    "meta": lambda i: (
        None
        if i < 66 or i % 11 == 0
        else {}
        if i < 129
        else {"url": "u" * i, "deep": {"n": i if i < 195 else "n" * i, "no": None}, f"k{i % 3}": 1.0}
    ),
    "counts": lambda i: {f"word{i}-{k}": k for k in range(2)},
    "by_number": lambda i: {"a": b"b" * i} if i < 150 else {1: "one", (2, 3): None},
    "audio": lambda i: None if i % 9 == 0 else {"bytes": SOUND + bytes([i]), "path": f"{i}.wav"},
    "naive": lambda i: None if i < 80 else datetime(1960, 1, 1, 0, 0, 0, i),
    "zoned": lambda i: datetime(
        2024, 7, 1, tzinfo=[UTC, ZoneInfo("Europe/Paris"), timezone(timedelta(hours=-3, minutes=-30))][i % 3]
    ),
    "day": lambda i: date(2020, 1, 1) + timedelta(i),
    "clock": lambda i: time(1, 2, 3, i),
    "wait": lambda i: timedelta(-i, 1, 2),
    "price": lambda i: Decimal("12345678901234567890.10") + i,
    "inner": lambda i: {
        "at": datetime(2020, 1, 1),
        "prices": [Decimal("1.50")],
        "ok": True,
        "tags": ["x"] if i > 100 else [],
    },
}


def make_rows(names=VALUES):
    return [{name: VALUES[name](i) for name in names} for i in range(ROWS)]


def assert_rows_equal(got, want):
    """Assert that the rows are equal. Values are compared by repr, so types must match and NaN equals NaN."""
    got = list(got)
    assert len(got) == len(want)
    for i, (row, wanted) in enumerate(zip(got, want)):
        assert list(row) == list(wanted)
        for name, value in wanted.items():
            assert (i, name, repr(row[name])) == (i, name, repr(value))


def identity(row):
    return row


def first_batch(path, **options):
    with Loader(Dataset(path, **options), 4, shuffle=False, as_="numpy") as loader:
        return {name: (str(getattr(values, "dtype", "")), repr(values)) for name, values in next(iter(loader)).items()}


@pytest.mark.parametrize("rows_per_shard", [None, 50])
def test_all_value_types_round_trip(tmp_path, rows_per_shard):
    shardfeed.write(tmp_path / "a", iter(make_rows()), rows_per_shard=rows_per_shard)
    assert_rows_equal(Dataset(tmp_path / "a"), make_rows())
    assert json.loads((tmp_path / "a/index.json").read_text())["version"] == 2


def test_values_survive_multi_part_write_and_rewrite(tmp_path):
    for part in 2, 0, 1:
        shardfeed.write(tmp_path / "a", make_rows(), part=(part, 3))
    assert_rows_equal(Dataset(tmp_path / "a"), make_rows())
    shardfeed.write(tmp_path / "b", Stream(tmp_path / "a"), transform=identity, num_workers=2)
    assert_rows_equal(Dataset(tmp_path / "b"), make_rows())
    run_convert(tmp_path / "a", tmp_path / "c")
    assert_rows_equal(Dataset(tmp_path / "c"), make_rows())
    assert_rows_equal(Dataset(tmp_path / "a", columns=["price", "meta"]), make_rows(["price", "meta"]))


def test_nested_fields_are_flattened_in_batches(tmp_path):
    shardfeed.write(
        tmp_path / "a",
        [
            {
                "meta": {"n": 1, "ok": True},
                "at": datetime(1970, 1, 1, 0, 0, 1),
                "price": Decimal("1.5"),
                "flag": True,
                "v": [1, 2],
            }
        ]
        * 4,
    )
    types = {name: dtype for name, (dtype, _) in first_batch(tmp_path / "a").items()}
    assert types == {
        "meta.n": "int64",
        "meta.ok": "bool",
        "at": "int64",
        "price": "float64",
        "flag": "uint8",
        "v": "int64",
    }
    assert Dataset(tmp_path / "a", columns=["meta.n"])[0] == {"meta.n": 1}


def test_audio_bytes_are_not_duplicated_in_shard(tmp_path):
    shardfeed.write(tmp_path / "a", make_rows(["audio"]))
    assert (tmp_path / "a/part-00000.arrow").stat().st_size < ROWS * len(SOUND)


def test_arrays_and_images_round_trip(tmp_path):
    image = pytest.importorskip("PIL.Image").new("L", (3, 2), 7)
    data = [
        {
            "mask": np.array([True, False]),
            "image": image if i > 70 else None,
            "more": {"frames": [image], "x": np.ones(2, "float32")},
        }
        for i in range(80)
    ]
    shardfeed.write(tmp_path / "a", data)
    got = Dataset(tmp_path / "a")
    assert got[0]["image"] is None
    assert repr(got[0]["mask"]) == repr(data[0]["mask"])
    assert repr(got[0]["more"]["x"]) == repr(data[0]["more"]["x"])
    assert got[79]["image"].tobytes() == got[0]["more"]["frames"][0].tobytes() == image.tobytes()


def run_convert(source, out):
    subprocess.run([_command.path(), "convert", source, "--out", out, "--rows", "64"], check=True)


def table():
    """Return an Arrow table with scalar, temporal, decimal and nested columns."""
    names = [
        "id",
        "late_text",
        "flag",
        "flags",
        "pair",
        "longer",
        "tags",
        "naive",
        "day",
        "clock",
        "wait",
        "price",
        "inner",
    ]
    columns = {name: [VALUES[name](i) for i in range(ROWS)] for name in names}
    columns["bools"] = [True] * ROWS
    columns["equal"] = [[1, 2]] * ROWS
    columns["zoned"] = pa.array(range(ROWS), pa.timestamp("ms", "Asia/Tokyo"))
    columns["map"] = pa.array([[("a", 1)]] * ROWS, pa.map_(pa.string(), pa.int32()))
    columns["struct"] = [None if i % 2 else {"a": None, "sound": SOUND} for i in range(ROWS)]
    columns["chat"] = [[{"role": "user", "content": "long " * i}, None] for i in range(ROWS)]
    return pa.table(columns)


def test_parquet_values_survive_write_and_convert(tmp_path):
    source = tmp_path / "a.parquet"
    pq.write_table(table(), source)
    want = list(Dataset(source))
    run_convert(source, tmp_path / "converted")
    assert_rows_equal(Dataset(tmp_path / "converted"), want)
    options = {"columns": ["flag", "naive", "day", "zoned", "struct.sound", "tags"], "fill": 0}
    assert first_batch(tmp_path / "converted", **options) == first_batch(source, **options)
    shardfeed.write(tmp_path / "written", source, num_workers=0)
    assert_rows_equal(Dataset(tmp_path / "written"), want)
    shardfeed.write(tmp_path / "table", table(), rows_per_shard=64)
    assert_rows_equal(Dataset(tmp_path / "table"), want)


def test_mixed_type_json_survives_write_and_convert(tmp_path):
    want = [
        {"any": [i, "a", 1.5, [1], {"a": 1}][i // 45], "meta": {"a": 1} if i % 2 else {"b": {"c": None}}}
        for i in range(ROWS)
    ]
    source = tmp_path / "a.jsonl"
    source.write_text("".join(json.dumps(row) + "\n" for row in want))
    shardfeed.write(tmp_path / "written", source, transform=identity, num_workers=0)
    run_convert(source, tmp_path / "converted")
    for name in "written", "converted":
        assert_rows_equal(Dataset(tmp_path / name), want)


def test_hf_datasets_can_load_written_shards(tmp_path):
    datasets = pytest.importorskip("datasets")
    shardfeed.write(
        tmp_path / "a", make_rows([name for name in VALUES if name != "huge"]), rows_per_shard=100
    )  # the JSON parser of datasets only supports integers of up to 64 bits
    loaded = datasets.load_dataset(
        "arrow", data_files=str(tmp_path / "a/*.arrow"), cache_dir=str(tmp_path / "cache"), split="train"
    )
    assert (len(loaded), loaded[199]["meta"]["url"]) == (ROWS, "u" * 199)


@pytest.mark.parametrize(
    ("good", "bad", "problem"),
    [
        ({"a": 1}, {"a": {1}}, "Cannot store a value of type set. Convert it"),
        (["a"], [object()], "Cannot store a value of type object"),
        (date(2020, 1, 1), datetime(2020, 1, 1), "is a datetime, but was a date in earlier rows; convert the values"),
        ("text", {"a": 1}, "is a dict, but was .* in earlier rows; convert the values"),
    ],
)
@pytest.mark.parametrize("row", [128, 131])
def test_invalid_value_raises_and_write_can_resume(tmp_path, good, bad, problem, row):
    def data(last):
        return ({"x": value} for value in itertools.chain([good] * 128, [None] * (row - 128), [last]))

    with pytest.raises(ValueError, match=f"row {row}: column 'x'.*{problem}".replace("'", ".")):
        shardfeed.write(tmp_path / "a", data(bad), resume=True)
    assert shardfeed.write(tmp_path / "a", data(good), resume=True) == row + 1
    assert_rows_equal(Dataset(tmp_path / "a"), list(data(good)))
