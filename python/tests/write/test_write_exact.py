"""Tests for exact columns, which preserve details that batches lose, such as a decimal's digits.

They must stay consistent with `fill`, with the options of `convert`, and with the columns that they supplement.
"""

import json
import subprocess
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest

import shardfeed
from shardfeed import Dataset, _command

NOON = datetime(2020, 1, 1, 12, tzinfo=UTC)
ROWS = [
    {
        "time": NOON,
        "price": Decimal("1.10"),
        "meta": {"a": 1, "s": "x", "at": NOON, "ok": True, "cost": Decimal("0.5"), "words": ["a"]},
        "tags": ["a"],
        "n": 1,
    },
    {
        "time": None,
        "price": None,
        "meta": {"a": None, "s": None, "at": None, "ok": None, "cost": None, "words": None},
        "tags": None,
        "n": None,
    },
    {"time": NOON, "price": Decimal("2.20"), "meta": None, "tags": [], "n": 3},
]


def read_rows(path, **options):
    data = Dataset(path, **options)
    return [data[i] for i in range(len(data))]


def run_convert(source, *flags):
    out = source.with_name("converted")
    subprocess.run([_command.path(), "convert", source, "--out", out, *flags], check=True)
    return out


def write(out, data):
    """Write `data` as shards without workers, and return the output path."""
    shardfeed.write(out, data, num_workers=0)
    return out


@pytest.fixture
def source(tmp_path):
    """Write ROWS to a Parquet file and return its path."""
    pq.write_table(pa.Table.from_pylist(ROWS), tmp_path / "source.parquet")
    return tmp_path / "source.parquet"


@pytest.mark.parametrize(
    ("flags", "options"),
    [
        ("--fill=n=0", {"fill": {"n": 0}}),
        ("--fill=meta.a=5,meta.s=none", {"fill": {"meta.a": 5, "meta.s": "none"}}),
        ("--fill=7", {"fill": 7}),
    ],
)
def test_convert_fill_flag_matches_dataset_fill_option(source, flags, options):
    assert read_rows(run_convert(source, flags)) == read_rows(source, **options)


@pytest.mark.parametrize("fill", [7, {"meta.a": 5}, {"time": 0}])
def test_null_filling_is_unchanged_by_write_and_convert(source, tmp_path, fill):
    want = read_rows(source, fill=fill)
    assert read_rows(run_convert(source), fill=fill) == want
    assert read_rows(write(tmp_path / "written", source), fill=fill) == want


@pytest.mark.parametrize("flags", [[], ["--fill=7"]])
def test_null_filling_is_unchanged_by_converting_json(tmp_path, flags):
    source = tmp_path / "source.jsonl"
    source.write_text("".join(json.dumps({"meta": {"a": a}, "tags": a and ["x"]}) + "\n" for a in (1, None)))
    assert read_rows(run_convert(source, *flags), fill=7) == read_rows(source, fill=7)


def test_stale_exact_column_is_ignored(tmp_path):
    """If pyarrow replaces `price`, readers ignore the old values in the auxiliary `price.__exact__` column."""
    given = [{"price": Decimal(text), "cost": Decimal(text), "time": NOON} for text in ("1.50", "2.5")]
    table = pa.ipc.open_file(next(write(tmp_path / "shards", given).glob("*.arrow"))).read_all()
    assert "price.__exact__" in table.column_names
    table = table.set_column(0, "price", pc.multiply(table["price"].cast("float64"), 100))
    pq.write_table(table, tmp_path / "edited.parquet")
    want = [{**row, "price": float(row["price"]) * 100} for row in given]
    assert repr(read_rows(write(tmp_path / "edited", table))) == repr(want)
    assert read_rows(tmp_path / "edited.parquet") == want


def test_stale_exact_column_from_older_release_is_ignored(tmp_path):
    """If pyarrow replaces a nested field in a shard from an older release, readers return the new values."""
    path = Path(__file__).parents[3] / "internal/compat/testdata/39bebf54/columns/object-rows/part-00000.arrow"
    table = pa.ipc.open_file(path).read_all()
    name = next(field.name for field in table.schema if "." in field.name and pa.types.is_integer(field.type))
    table = table.set_column(table.column_names.index(name), name, pa.array([100] * len(table)))
    pq.write_table(table, tmp_path / "edited.parquet")
    for edited in write(tmp_path / "edited", table), tmp_path / "edited.parquet":
        assert [row[name] for row in read_rows(edited)] == [100] * len(table)
