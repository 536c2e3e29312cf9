"""A Stream's transform receives the columns that its first rows lack, and an unused one never stops the Stream."""

import io
import json
import struct
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from itertools import islice

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet
import pytest
from table_formats import append_masked_crc, proto_field
from warned import does_not_warn

import shardfeed
from shardfeed import Dataset, Loader, Stream

ENDINGS = ["jsonl", "csv", "parquet"]


def write_rows(path, rows):
    if path.suffix == ".jsonl":
        path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    elif path.suffix == ".csv":
        pyarrow.csv.write_csv(pa.Table.from_pylist(rows), path)
    else:
        pyarrow.parquet.write_table(pa.Table.from_pylist(rows), path)


def write_two_files(folder, ending, late_values):
    """Write the IDs 0 to 3, and then a file with further IDs and the column "late"."""
    write_rows(folder / f"0.{ending}", [{"id": i} for i in range(4)])
    write_rows(folder / f"1.{ending}", [{"id": i, "late": value} for i, value in enumerate(late_values, 4)])
    return folder


def read_batch(stream, rows, **options):
    with Loader(stream, rows, shuffle=False, **{"num_workers": 0, **options}) as loader:
        return next(iter(loader))


def read_rows(path, rows, transform=dict, **options):
    return read_batch(Stream(path, transform), rows, collate_rows=list, **options)


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("ending", ENDINGS)
def test_filter_sees_column_of_later_file(tmp_path, ending, workers):
    write_two_files(tmp_path, ending, [True, False, None, True, False])
    with does_not_warn():
        rows = read_rows(tmp_path, 7, lambda row: None if row.get("late") else {"id": row["id"]}, num_workers=workers)
    assert [row["id"] for row in rows] == [0, 1, 2, 3, 5, 6, 8]


def test_late_json_keys_keep_their_values(tmp_path):
    rows = [{"id": i, "text": "x" * 500} for i in range(9000)]
    values = [1, 2.5, "a", [1, 2], {"b": [None, {"c": 1}]}, False, [], 2**60 + 1]
    for i, value in enumerate(values):
        rows[8000 + 3 * i]["late"] = value
        rows[8500 + i][f"key {i}"] = value
    write_rows(tmp_path / "rows.jsonl", rows)
    assert repr(read_rows(tmp_path, len(rows))) == repr(rows)


@pytest.mark.parametrize(
    "value",
    [
        "text",
        b"\xff",
        1.5,
        [[1], [2, None]],
        ["a"],
        {"a": 1, "b": {"c": "d"}},
        [{"a": 1}],
        Decimal("1.25"),
        date(2020, 1, 2),
        datetime(2020, 1, 2, 3, tzinfo=UTC),
        timedelta(seconds=3),
    ],
    ids=repr,
)
def test_late_parquet_column_keeps_its_values(tmp_path, value):
    rows = read_rows(write_two_files(tmp_path, "parquet", [value, None]), 6)
    assert rows[3:] == [{"id": 3}, {"id": 4, "late": value}, {"id": 5, "late": None}]


def test_late_columns_of_shards_are_like_those_of_a_dataset(tmp_path):
    numpy, image = pytest.importorskip("numpy"), pytest.importorskip("PIL.Image")
    file = io.BytesIO()
    image.new("RGB", (3, 2), "red").save(file, "PNG")
    late = {
        "meta": {"a": 2, "b": "new"},
        "extra": {"c": [1]},
        "array": numpy.ones((2, 2), "float32"),
        "time": datetime(2020, 1, 2),
        "flag": True,
        "photo": image.open(file),
    }
    shardfeed.write(tmp_path / "0", [{"id": 0, "meta": {"a": 1}}])
    shardfeed.write(tmp_path / "1", [{"id": 1, **late}])

    def describe(row):
        return {name: value.tobytes() if name == "photo" else repr(value) for name, value in row.items()}

    want = [describe(Dataset(tmp_path / name)[0]) for name in "01"]
    assert read_rows(str(tmp_path / "*" / "*.arrow"), 2, describe) == want


def test_late_tfrecord_features_keep_their_types(tmp_path):
    def write_records(name, *rows):
        file = b""
        for row in rows:
            features = (proto_field(1, proto_field(1, key.encode()) + proto_field(2, row[key])) for key in row)
            example = proto_field(1, b"".join(features))
            file += append_masked_crc(struct.pack("<Q", len(example))) + append_masked_crc(example)
        (tmp_path / name).write_bytes(file)

    def integers(*values):
        return proto_field(3, proto_field(1, bytes(values)))

    def text(value):
        return proto_field(1, proto_field(1, value))

    write_records("0.tfrecord", {"id": integers(0)})
    write_records(
        "1.tfrecord",
        {"id": integers(1), "flag": integers(0), "note": text(b"a"), "unused": integers(1), "mixed": text(b"a")},
        {"id": integers(2), "flag": integers(1), "unused": integers(1, 2), "mixed": text(b"\xff")},
    )
    rows = read_rows(tmp_path, 3, lambda row: {"values": (row["id"], row.get("flag"), row.get("note"))})
    assert [row["values"] for row in rows] == [(0, None, None), (1, 0, "a"), (2, 1, None)]


def test_batched_transform_sees_late_column(tmp_path):
    write_two_files(tmp_path, "parquet", [7, 8])
    stream = Stream(tmp_path, lambda rows: [{"late": row.get("late", 0)} for row in rows], batched=True)
    assert read_batch(stream, 6)["late"].tolist() == [0, 0, 0, 0, 7, 8]


@pytest.mark.parametrize("ending", ENDINGS)
def test_column_that_is_passed_on_is_none_in_earlier_rows(tmp_path, ending):
    stream = Stream(write_two_files(tmp_path, ending, ["a", "b"]), lambda row: {**row, "twice": 2 * row["id"]})
    batch = read_batch(stream, 6)
    assert batch["twice"].tolist() == [0, 2, 4, 6, 8, 10]
    assert batch["late"] == [None] * 4 + ["a", "b"]


def test_column_that_is_passed_on_does_not_stop_packing(tmp_path):
    stream = Stream(write_two_files(tmp_path, "jsonl", ["a", "b"]), lambda row: {**row, "input_ids": [row["id"] + 1]})
    assert set(read_batch(stream.pack(6), 1)["input_ids"][0].tolist()) <= set(range(1, 7))


def test_unreadable_column_raises_only_if_it_is_used(tmp_path):
    write_rows(tmp_path / "0.parquet", [{"id": 0}])
    invalid_text = pa.array([b"\xff"]).view(pa.string())
    pyarrow.parquet.write_table(pa.table({"id": [1], "late": invalid_text}), tmp_path / "1.parquet")
    for transform in dict, lambda row: {"id": row["id"]}:
        assert read_batch(Stream(tmp_path, transform), 2)["id"].tolist() == [0, 1]
    for transform in lambda row: None if row.get("late") else row, lambda row: {"value": row.get("late")}:
        with pytest.raises(ValueError, match='1.parquet: column "late".*UTF-8'):
            read_rows(tmp_path, 2, transform)


@pytest.mark.parametrize("cells", ["0 1", "1 2.5", "true False", "007 12", "a b", "NA 3"])
def test_late_csv_column_has_the_type_that_a_dataset_infers(tmp_path, cells):
    (tmp_path / "0.csv").write_text("id\n0\n")
    (tmp_path / "1.csv").write_text("id,late\n" + "".join(f"1,{cell}\n" for cell in cells.split()))
    assert repr(read_rows(tmp_path, 3)[1:]) == repr(list(Dataset(tmp_path / "1.csv")))


def test_late_csv_column_that_changes_its_type_raises_only_if_it_is_used(tmp_path):
    (tmp_path / "0.csv").write_text("id\n0\n")
    numbers = "".join(f"{i},{10**15 + i}\n" for i in range(1, 99_999))
    (tmp_path / "1.csv").write_text(f"id,late\n{numbers}99999,text\n")
    assert read_batch(Stream(tmp_path, lambda row: {"id": row["id"]}), 100_000)["id"].tolist() == list(range(100_000))
    with pytest.raises(ValueError, match='column "late".*type'):
        read_rows(tmp_path, 100_000, lambda row: {"is_set": bool(row.get("late"))})


@pytest.mark.parametrize("transform", [dict, lambda row: {"id": row["id"]}], ids=["passed on", "unused"])
def test_late_column_does_not_affect_order_or_saved_state(tmp_path, transform):
    """The states of v0.13.0, which ignored late columns, are those of a Stream that does not read them."""
    write_two_files(tmp_path, "jsonl", ["x" * 100_000] * 400)

    def make(**options):
        return Loader(Stream(tmp_path, transform, lanes=1, **options), 16, collate_rows=list, num_workers=0)

    def ids(batches):
        return [row["id"] for batch in islice(batches, 30) for row in batch]

    with does_not_warn(), make(columns=["id"]) as original, make() as resumed:
        batches = iter(original)
        next(batches)
        resumed.load_state_dict(original.state_dict())
        assert ids(resumed) == ids(batches)
