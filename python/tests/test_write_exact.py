"""Exact columns agree with fill, with convert's options, and with the columns beside them."""

import json
import subprocess
from datetime import datetime, timezone
from decimal import Decimal

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest

import shardfeed
from shardfeed import Dataset, _command

NOON = datetime(2020, 1, 1, 12, tzinfo=timezone.utc)
ROWS = [
    {"time": NOON, "price": Decimal("1.10"), "meta": {"a": 1, "s": "x", "at": NOON, "ok": True, "cost": Decimal("0.5"), "words": ["a"]}, "tags": ["a"], "n": 1},
    {"time": None, "price": None, "meta": {"a": None, "s": None, "at": None, "ok": None, "cost": None, "words": None}, "tags": None, "n": None},
    {"time": NOON, "price": Decimal("2.20"), "meta": None, "tags": [], "n": 3},
]


def rows(path, **options):
    data = Dataset(path, **options)
    return [data[i] for i in range(len(data))]


def convert(source, *flags):
    out = source.with_name("converted")
    subprocess.run([_command.path(), "convert", source, "--out", out, *flags], check=True)
    return out


def write(out, data):
    shardfeed.write(out, data, num_workers=0)
    return out


@pytest.fixture
def source(tmp_path):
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
def test_convert_changes_only_what_its_options_name(source, flags, options):
    assert rows(convert(source, flags)) == rows(source, **options)


@pytest.mark.parametrize("fill", [7, {"meta.a": 5}, {"time": 0}])
def test_fill_means_the_same_in_copies(source, tmp_path, fill):
    want = rows(source, fill=fill)
    assert rows(convert(source), fill=fill) == want
    assert rows(write(tmp_path / "written", source), fill=fill) == want


@pytest.mark.parametrize("flags", [[], ["--fill=7"]])
def test_fill_means_the_same_in_converted_json(tmp_path, flags):
    source = tmp_path / "source.jsonl"
    source.write_text("".join(json.dumps({"meta": {"a": a}, "tags": a and ["x"]}) + "\n" for a in (1, None)))
    assert rows(convert(source, *flags), fill=7) == rows(source, fill=7)


def test_a_replaced_column_outdates_its_exact_column(tmp_path):
    row = {"price": Decimal("1.5"), "meta": {"a": 1}, "other": {"ok": True, "ids": [1, 2]}, "time": NOON}
    table = pa.ipc.open_file(next(write(tmp_path / "shards", [row]).glob("*.arrow"))).read_all()
    for name in "price", "meta.a":
        table = table.set_column(table.column_names.index(name), name, pc.multiply(table[name], 100))
    pq.write_table(table, tmp_path / "edited.parquet")
    want = {"price": 150.0, "meta.a": 100, "other": row["other"], "time": NOON}
    assert rows(write(tmp_path / "edited", table)) == [want]
    saved = rows(tmp_path / "edited.parquet")[0]
    assert (saved["price"], saved["meta.a"]) == (150.0, 100)
