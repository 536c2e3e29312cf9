"""Numeric struct fields keep their types, as long as those types can represent the values."""

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import shardfeed
from shardfeed import Dataset, Loader

STRUCT = pa.struct([("a", pa.float32()), ("b", pa.int8()), ("c", pa.struct([("d", pa.list_(pa.uint16()))]))])
ROWS = 3000  # several blocks
TABLE = pa.table({"k": range(ROWS), "s": pa.array([{"a": 0.1, "b": 1, "c": {"d": [1, 2]}}] * ROWS, STRUCT)})


@pytest.fixture
def file(tmp_path):
    """Write TABLE to a Parquet file and return its path."""
    pq.write_table(TABLE, tmp_path / "a.parquet")
    return tmp_path / "a.parquet"


def read_as_one_batch(path):
    return next(iter(Loader(Dataset(path, columns=["s.a", "s.b"]), ROWS, shuffle=False)))


def struct_field_dtypes(path):
    return [str(read_as_one_batch(path)[name].dtype).removeprefix("torch.") for name in ("s.a", "s.b")]


@pytest.mark.parametrize("transform", [None, lambda row: row], ids=["none", "identity"])
@pytest.mark.parametrize("source", [str, Dataset, pq.read_table])
def test_struct_field_dtypes_are_preserved(tmp_path, file, source, transform):
    shardfeed.write(tmp_path / "out", source(file), transform=transform, num_workers=0)
    assert struct_field_dtypes(tmp_path / "out") == ["float32", "int8"]
    assert Dataset(tmp_path / "out")[0] == Dataset(file)[0]
    with pa.ipc.open_file(min((tmp_path / "out").glob("*.arrow"))) as shard:
        assert shard.schema.field("s").type["c"].type["d"].type.value_type == pa.uint16()


def test_wider_value_in_last_row_widens_struct_field(tmp_path, file):
    def modify_last_row(row):
        return {"s": {**row["s"], "a": 0.1, "b": 1000} if row["k"] == ROWS - 1 else row["s"]}

    shardfeed.write(tmp_path / "out", file, transform=modify_last_row, num_workers=0)
    batch = read_as_one_batch(tmp_path / "out")
    assert batch["s.a"].tolist() == [TABLE["s"][0].as_py()["a"]] * (ROWS - 1) + [0.1]
    assert batch["s.b"].tolist() == [1] * (ROWS - 1) + [1000]


def test_replaced_struct_fields_are_not_cast_to_source_dtype(tmp_path, file):
    shardfeed.write(tmp_path / "out", file, transform=lambda row: {"s": {"a": 1, "b": 1.0}}, num_workers=0)
    assert struct_field_dtypes(tmp_path / "out") == ["int64", "float64"]
