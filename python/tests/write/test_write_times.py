"""Tests for the units of timestamps and durations in the output of write and convert."""

import datetime
import os
import subprocess

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from shardfeed import Dataset, Loader, Stream, _command, concat, write

pytestmark = pytest.mark.filterwarnings("error", "ignore:.*use of fork")

NOON = datetime.datetime(2020, 1, 1, 12)
SECONDS = 1577880000
TIMES = pa.table(
    {
        "ms": pa.array([NOON, None], pa.timestamp("ms")),
        "ns": pa.array([NOON, NOON], pa.timestamp("ns", "UTC")),
        "day": pa.array([NOON.date()] * 2, pa.date32()),
        "clock": pa.array([NOON.time()] * 2, pa.time32("ms")),
        "span": pa.array([datetime.timedelta(seconds=-3)] * 2, pa.duration("s")),
    }
)


def first_batch(data):
    with Loader(data, 1000, shuffle=False, as_="numpy", fill=0) as loader:
        return {name: (values.dtype.name, values.tolist()) for name, values in next(iter(loader)).items()}


def write_timestamp_parquet(path, unit, rows=1):
    pq.write_table(pa.table({"at": pa.array([NOON] * rows, pa.timestamp(unit)), "n": range(rows)}), path)
    return path


def identity(row):
    return row


@pytest.mark.parametrize(
    "source", [Dataset, Stream, os.fspath, lambda path: TIMES], ids=["Dataset", "Stream", "path", "table"]
)
def test_write_preserves_time_units(tmp_path, source):
    with pa.ipc.new_file(tmp_path / "a.arrow", TIMES.schema) as file:
        file.write(TIMES)
    write(tmp_path / "out", source(tmp_path / "a.arrow"), transform=identity, num_workers=0)
    assert first_batch(tmp_path / "out") == first_batch(tmp_path / "a.arrow")
    write(tmp_path / "again", Dataset(tmp_path / "out"), num_workers=1)
    assert first_batch(tmp_path / "again") == first_batch(tmp_path / "a.arrow")
    assert list(Dataset(tmp_path / "again")) == list(Dataset(tmp_path / "a.arrow"))


@pytest.mark.parametrize("rows_per_shard", [None, 100])
@pytest.mark.parametrize(("unit", "odd"), [("ms", NOON.replace(microsecond=1)), ("ns", datetime.datetime(9999, 1, 1))])
def test_unrepresentable_time_switches_column_to_microseconds(tmp_path, unit, odd, rows_per_shard):
    def replace_row_400(row):
        return {"at": odd if row["n"] == 400 else row["at"]}

    write(
        tmp_path / "out",
        Dataset(write_timestamp_parquet(tmp_path / "a.parquet", unit, 800)),
        transform=replace_row_400,
        num_workers=0,
        rows_per_shard=rows_per_shard,
    )
    want = [SECONDS * 10**6] * 800
    want[400] = (odd - datetime.datetime(1970, 1, 1)) // datetime.timedelta(microseconds=1)
    assert first_batch(tmp_path / "out") == {"at": ("int64", want)}


def test_mixed_time_units_are_written_in_finest_unit(tmp_path):
    (tmp_path / "in").mkdir()
    paths = [
        write_timestamp_parquet(tmp_path / "in/a.parquet", "ms"),
        write_timestamp_parquet(tmp_path / "in/b.parquet", "ns"),
    ]
    for name, source in {"folder": Dataset(tmp_path / "in"), "concat": concat(paths)}.items():
        write(tmp_path / name, source, num_workers=0)
        assert first_batch(tmp_path / name)["at"] == ("int64", [SECONDS * 10**9] * 2)


def test_shards_with_mixed_time_units_are_read_in_finest_unit(tmp_path):
    command = [_command.path(), "convert"]
    subprocess.run(
        [*command, write_timestamp_parquet(tmp_path / "ms.parquet", "ms"), "--out", tmp_path / "out-a"], check=True
    )
    write(tmp_path / "out-b", pq.read_table(write_timestamp_parquet(tmp_path / "ns.parquet", "ns")))
    write(tmp_path / "out-c", [{"at": NOON, "n": 0}])
    for data in concat([tmp_path / f"out-{name}" for name in "abc"]), tmp_path / "out-*/*.arrow":
        assert first_batch(data)["at"] == ("int64", [SECONDS * 10**9] * 3)
    assert first_batch(concat([tmp_path / "out-a", tmp_path / "ms.parquet"]))["at"] == ("int64", [SECONDS * 1000] * 2)


def test_legacy_integer_timestamps_can_be_read_with_new_shards(tmp_path):
    write(tmp_path / "out-a", [{"at": SECONDS * 10**6}])  # earlier releases stored timestamps as plain integers
    write(tmp_path / "out-b", [{"at": NOON}])
    assert first_batch(tmp_path / "out-*/*.arrow") == {"at": ("int64", [SECONDS * 10**6] * 2)}


def test_timestamps_in_lists_and_structs_keep_their_units(tmp_path):
    for unit in "ms", "us":
        at = pa.timestamp(unit)
        write(
            tmp_path / f"out-{unit}",
            pa.table({"all": pa.array([[NOON]], pa.list_(at)), "log": pa.array([{"at": NOON}], pa.struct({"at": at}))}),
        )
    for data in concat([tmp_path / "out-ms", tmp_path / "out-us"]), tmp_path / "out-*/*.arrow":
        with Loader(data, 2, as_="numpy", pad={"all": 0}) as loader:
            both = next(iter(loader))
        assert both["all"].tolist() == [[SECONDS * 10**6]] * 2
        assert both["log.at"].tolist() == [SECONDS * 10**6] * 2
