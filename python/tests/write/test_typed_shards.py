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


def parquet(path, table):
    pq.write_table(table, path)
    return str(path)


def written(out, source):
    write(str(out), source, num_workers=0)
    return str(out)


def batch(data, size=4, **options):
    with Loader(data, size, shuffle=False, as_="numpy", num_workers=0, **options) as loader:
        first = next(iter(loader))
        return {name: (str(v.dtype), v.tolist()) if isinstance(v, np.ndarray) else v for name, v in first.items()}


def same(row):
    return row


@pytest.fixture
def source(tmp_path):
    """Return the path of a Parquet file with list, struct and decimal columns."""
    rows = [
        {"input_ids": [i, 2, 3], "meta": {"ids": [7, i]}, "tags": ["a"] * i, "price": Decimal(i) / 4} for i in range(4)
    ]
    return parquet(tmp_path / "rows.parquet", pa.Table.from_pylist(rows))


BOTH = {"input_ids": 0, "meta.ids": 0}
READINGS = {
    "pad": lambda path: batch(path, pad=BOTH),
    "offsets": lambda path: batch(path, pad=dict.fromkeys(BOTH), max_length=2),
    "max_length": lambda path: batch(path, pad=BOTH, max_length=1),
    "concat": lambda path: batch(concat([Dataset(path, pad=dict.fromkeys(BOTH))] * 2)),
    "stream": lambda path: batch(Stream(path), pad=BOTH, max_length=2),
    "stream_offsets": lambda path: batch(Stream(path), pad=dict.fromkeys(BOTH)),
    "transform": lambda path: batch(path, transform=same, pad={"input_ids": None}, max_length=2),
    "stream_transform": lambda path: batch(Stream(path, transform=same), pad={"input_ids": 0}, max_length=2),
    "buckets": lambda path: batch(Dataset(path).bucket(6), 1),
    "cut_buckets": lambda path: batch(Dataset(path, max_length=2).bucket(6), 1),
    "buckets_transform": lambda path: batch(Dataset(path).bucket(6), 1, transform=same),
    "rows": lambda path: list(Dataset(path, max_length=2)),
    "field": lambda path: list(Dataset(path, columns=["meta.ids", "tags"])),
}


def test_lists_of_one_length_are_lists(tmp_path, source, s3):
    copies = written(tmp_path / "out", source), written(s3.url + "/out", source)
    for name, read in READINGS.items():
        for copy in copies:
            assert read(copy) == read(source), (name, copy)


def test_lists_of_one_length_need_no_pad(tmp_path, source):
    out = written(tmp_path / "out", source)
    assert batch(out, 2)["input_ids"] == ("int64", [[0, 2, 3], [1, 2, 3]])
    assert batch(out, 2, max_length=2)["input_ids"] == ("int64", [[0, 2], [1, 2]])


def test_folders_with_other_lengths(tmp_path):
    parts = [written(tmp_path / "out" / str(n), [{"ids": [n] * n}]) for n in (1, 2)]
    want = {"ids": ("int64", [[1, 0], [2, 2]])}
    pattern = str(tmp_path / "out/*/*.arrow")
    for data in pattern, Stream(pattern), concat([Dataset(part) for part in parts]):
        assert sorted(batch(data, 2, pad={"ids": 0})["ids"][1]) == want["ids"][1]
    with pytest.raises(Exception, match="has a variable-length list type"):
        batch(concat([Dataset(part, max_length=2) for part in parts]), 2)


@pytest.mark.parametrize("length", [1, 2])
def test_nulls_in_lists_of_a_fixed_size(tmp_path, length):
    values = [[1] * length, [None] * length, None, [2] * length]
    fixed, ragged = (
        pa.table({"x": pa.array(values, pa.list_(pa.int32(), size)), "n": range(4)}) for size in (length, -1)
    )
    for name, table in ("fixed", fixed), ("ragged", ragged):
        with pa.ipc.new_file(tmp_path / f"{name}.arrow", table.schema) as file:
            file.write(table)
    options = {"pad": {"x": None}, "fill": {"x": 9}}
    want = batch(str(tmp_path / "ragged.arrow"), **options)
    assert batch(str(tmp_path / "fixed.arrow"), **options) == want
    assert batch(Stream(str(tmp_path / "fixed.arrow")), **options) == want


def test_a_list_of_uint8_is_a_list(tmp_path):
    path = parquet(
        tmp_path / "a.parquet", pa.table({"mask": pa.array([[1], [0, 1]], pa.list_(pa.uint8())), "raw": [b"a", b"bc"]})
    )
    for data in path, Stream(path):
        assert batch(data, 2, pad={"mask": 7}) == {"mask": ("uint8", [[1, 7], [0, 1]]), "raw": [b"a", b"bc"]}
        with pytest.warns(UserWarning, match="lists of uint8, which are returned as bytes"):
            assert batch(data, 2)["mask"] == [b"\1", b"\0\1"]


def durations(path, unit):
    five, kind = dt.timedelta(seconds=5), pa.duration(unit)
    schema = pa.schema({"d": kind, "s": pa.struct({"d": kind}), "l": pa.list_(kind)})
    return parquet(path, pa.Table.from_pylist([{"d": five, "s": {"d": five}, "l": [five]}], schema))


def test_durations_get_the_finest_unit(tmp_path):
    parts = [Dataset(durations(tmp_path / f"{unit}.parquet", unit)) for unit in ("s", "ms")]
    for data in concat(parts), mix(parts, [1, 1]), str(tmp_path), Stream(str(tmp_path)):
        assert batch(data, 2, pad={"l": 0}) == {
            "d": ("int64", [5000] * 2),
            "s.d": ("int64", [5000] * 2),
            "l": ("int64", [[5000]] * 2),
        }


def test_durations_beside_plain_numbers_stay_numbers(tmp_path):
    parquet(tmp_path / "a.parquet", pa.table({"d": pa.array([5], pa.duration("s"))}))
    parquet(tmp_path / "b.parquet", pa.table({"d": [6]}))
    assert batch(str(tmp_path), 2) == {"d": ("int64", [5, 6])}


@pytest.mark.parametrize("is_copied", [False, True])
def test_max_length_leaves_embeddings_beside_tokens(tmp_path, is_copied):
    rows = [{"ids": [1, 2, 3, 4][: 3 + i % 2], "vector": [0.5, 1.5, 2.5, 3.5]} for i in range(4)]
    out = written(tmp_path / "out", parquet(tmp_path / "a.parquet", pa.Table.from_pylist(rows)) if is_copied else rows)
    vector = rows[0]["vector"]
    assert Dataset(out, max_length=2)[0] == {"ids": [1, 2], "vector": vector}
    for data in out, Stream(out):
        assert batch(data, 1, pad={"ids": 0}, max_length=2)["vector"] == ("float64", [vector])
    assert batch(Dataset(out, max_length=2).bucket(2), 1)["vector"] == ("float64", [vector])
    assert batch(out, 1, pad={"ids": 0, "vector": 0}, max_length=2)["vector"] == ("float64", [vector[:2]])
