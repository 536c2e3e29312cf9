"""Written shards produce the same batches as their source, from local disk and from object storage."""

import datetime as dt
from decimal import Decimal

import numpy as np
import pytest

from shardfeed import Dataset, Loader, Stream, concat, mix, write
from stores import s3  # noqa: F401

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")

# ruff: noqa: F811


def write_parquet(path, table):
    pq.write_table(table, path)
    return str(path)


def write_shards(out, source):
    write(str(out), source, num_workers=0)
    return str(out)


def first_batch(data, size=4, **options):
    with Loader(data, size, shuffle=False, as_="numpy", num_workers=0, **options) as loader:
        first = next(iter(loader))
        return {name: (str(v.dtype), v.tolist()) if isinstance(v, np.ndarray) else v for name, v in first.items()}


def identity(row):
    return row


@pytest.fixture
def source(tmp_path):
    """Return the path of a Parquet file with list, struct and decimal columns."""
    rows = [
        {"input_ids": [i, 2, 3], "meta": {"ids": [7, i]}, "tags": ["a"] * i, "price": Decimal(i) / 4} for i in range(4)
    ]
    return write_parquet(tmp_path / "rows.parquet", pa.Table.from_pylist(rows))


PAD_VALUES = {"input_ids": 0, "meta.ids": 0}
READERS = {
    "pad": lambda path: first_batch(path, pad=PAD_VALUES),
    "offsets": lambda path: first_batch(path, pad=dict.fromkeys(PAD_VALUES), max_length=2),
    "max_length": lambda path: first_batch(path, pad=PAD_VALUES, max_length=1),
    "concat": lambda path: first_batch(concat([Dataset(path, pad=dict.fromkeys(PAD_VALUES))] * 2)),
    "stream": lambda path: first_batch(Stream(path), pad=PAD_VALUES, max_length=2),
    "stream_offsets": lambda path: first_batch(Stream(path), pad=dict.fromkeys(PAD_VALUES)),
    "transform": lambda path: first_batch(path, transform=identity, pad={"input_ids": None}, max_length=2),
    "stream_transform": lambda path: first_batch(Stream(path, transform=identity), pad={"input_ids": 0}, max_length=2),
    "buckets": lambda path: first_batch(Dataset(path).bucket(6), 1),
    "cut_buckets": lambda path: first_batch(Dataset(path, max_length=2).bucket(6), 1),
    "buckets_transform": lambda path: first_batch(Dataset(path).bucket(6), 1, transform=identity),
    "rows": lambda path: list(Dataset(path, max_length=2)),
    "field": lambda path: list(Dataset(path, columns=["meta.ids", "tags"])),
}


def test_equal_length_lists_read_the_same_after_write(tmp_path, source, s3):
    copies = write_shards(tmp_path / "out", source), write_shards(s3.url + "/out", source)
    for name, read in READERS.items():
        for copy in copies:
            assert read(copy) == read(source), (name, copy)


def test_equal_length_lists_need_no_padding(tmp_path, source):
    out = write_shards(tmp_path / "out", source)
    assert first_batch(out, 2)["input_ids"] == ("int64", [[0, 2, 3], [1, 2, 3]])
    assert first_batch(out, 2, max_length=2)["input_ids"] == ("int64", [[0, 2], [1, 2]])


def test_outputs_with_different_list_lengths_need_padding(tmp_path):
    parts = [write_shards(tmp_path / "out" / str(n), [{"ids": [n] * n}]) for n in (1, 2)]
    want = {"ids": ("int64", [[1, 0], [2, 2]])}
    pattern = str(tmp_path / "out/*/*.arrow")
    for data in pattern, Stream(pattern), concat([Dataset(part) for part in parts]):
        assert sorted(first_batch(data, 2, pad={"ids": 0})["ids"][1]) == want["ids"][1]
    with pytest.raises(Exception, match="has a variable-length list type"):
        first_batch(concat([Dataset(part, max_length=2) for part in parts]), 2)


@pytest.mark.parametrize("length", [1, 2])
def test_fixed_size_lists_fill_nulls_like_ragged_lists(tmp_path, length):
    values = [[1] * length, [None] * length, None, [2] * length]
    fixed, ragged = (
        pa.table({"x": pa.array(values, pa.list_(pa.int32(), size)), "n": range(4)}) for size in (length, -1)
    )
    for name, table in ("fixed", fixed), ("ragged", ragged):
        with pa.ipc.new_file(tmp_path / f"{name}.arrow", table.schema) as file:
            file.write(table)
    options = {"pad": {"x": None}, "fill": {"x": 9}}
    want = first_batch(str(tmp_path / "ragged.arrow"), **options)
    assert first_batch(str(tmp_path / "fixed.arrow"), **options) == want
    assert first_batch(Stream(str(tmp_path / "fixed.arrow")), **options) == want


def test_uint8_lists_are_returned_as_bytes_unless_padded(tmp_path):
    path = write_parquet(
        tmp_path / "a.parquet", pa.table({"mask": pa.array([[1], [0, 1]], pa.list_(pa.uint8())), "raw": [b"a", b"bc"]})
    )
    for data in path, Stream(path):
        assert first_batch(data, 2, pad={"mask": 7}) == {"mask": ("uint8", [[1, 7], [0, 1]]), "raw": [b"a", b"bc"]}
        with pytest.warns(UserWarning, match="lists of uint8, which are returned as bytes"):
            assert first_batch(data, 2)["mask"] == [b"\1", b"\0\1"]


def write_durations_parquet(path, unit):
    five, kind = dt.timedelta(seconds=5), pa.duration(unit)
    schema = pa.schema({"d": kind, "s": pa.struct({"d": kind}), "l": pa.list_(kind)})
    return write_parquet(path, pa.Table.from_pylist([{"d": five, "s": {"d": five}, "l": [five]}], schema))


def test_mixed_durations_are_converted_to_finest_unit(tmp_path):
    parts = [Dataset(write_durations_parquet(tmp_path / f"{unit}.parquet", unit)) for unit in ("s", "ms")]
    for data in concat(parts), mix(parts, [1, 1]), str(tmp_path), Stream(str(tmp_path)):
        assert first_batch(data, 2, pad={"l": 0}) == {
            "d": ("int64", [5000] * 2),
            "s.d": ("int64", [5000] * 2),
            "l": ("int64", [[5000]] * 2),
        }


def test_durations_mixed_with_integers_are_not_rescaled(tmp_path):
    write_parquet(tmp_path / "a.parquet", pa.table({"d": pa.array([5], pa.duration("s"))}))
    write_parquet(tmp_path / "b.parquet", pa.table({"d": [6]}))
    assert first_batch(str(tmp_path), 2) == {"d": ("int64", [5, 6])}


@pytest.mark.parametrize("is_copied", [False, True])
def test_max_length_truncates_tokens_but_not_embeddings(tmp_path, is_copied):
    rows = [{"ids": [1, 2, 3, 4][: 3 + i % 2], "vector": [0.5, 1.5, 2.5, 3.5]} for i in range(4)]
    out = write_shards(
        tmp_path / "out", write_parquet(tmp_path / "a.parquet", pa.Table.from_pylist(rows)) if is_copied else rows
    )
    vector = rows[0]["vector"]
    assert Dataset(out, max_length=2)[0] == {"ids": [1, 2], "vector": vector}
    for data in out, Stream(out):
        assert first_batch(data, 1, pad={"ids": 0}, max_length=2)["vector"] == ("float64", [vector])
    assert first_batch(Dataset(out, max_length=2).bucket(2), 1)["vector"] == ("float64", [vector])
    assert first_batch(out, 1, pad={"ids": 0, "vector": 0}, max_length=2)["vector"] == ("float64", [vector[:2]])
