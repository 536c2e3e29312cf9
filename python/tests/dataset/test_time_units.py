"""The type time[UNIT] sets the unit of a column's times in batches, in every format that has times."""

import subprocess
from datetime import date, datetime
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image

from shardfeed import Dataset, Loader, Stream

MILLISECONDS = {"at": "time[ms]"}


def write_times(path: Path, counts: list[int], unit: Any) -> None:
    """Write the column "at" in the format of the path's extension."""
    times = np.array(counts, f"datetime64[{unit}]")
    if path.suffix == ".npy":
        np.save(path, times.astype([("at", times.dtype)]))
    elif path.suffix == ".npz":
        np.savez(path, at=times)
    elif path.suffix == ".parquet":
        pq.write_table(pa.table({"at": times}), path)
    else:
        with pa.ipc.new_file(path, pa.schema({"at": pa.timestamp(unit)})) as writer:
            writer.write(pa.table({"at": times}))


def read(source: Any, column: str = "at", rows: int | None = None, **options: Any) -> list[Any]:
    """Return the values of a column in batches. A Stream is endless, so it needs a number of rows."""
    with Loader(source, 1, shuffle=False, **options) as loader:
        return [batch[column][0].tolist() for batch in islice(loader, rows)]


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("suffix", ["parquet", "arrow", "npy", "npz"])
def test_files_of_any_unit_are_converted_as_numpy_converts_them(tmp_path: Path, suffix: str) -> None:
    files = {"ns": [1_999_999, -1], "s": [3, -2], "ms": [7]}
    want: list[int] = []
    for number, (unit, counts) in enumerate(files.items()):
        write_times(tmp_path / f"{number}.{suffix}", counts, unit)
        want += np.array(counts, f"datetime64[{unit}]").astype("datetime64[ms]").astype(int).tolist()
    assert read(tmp_path, types=MILLISECONDS) == want
    assert set(read(Stream(tmp_path, types=MILLISECONDS), rows=100)) == set(want)


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(
    ("values", "column", "want"),
    [
        (pa.array([date(1970, 1, 2)]), "at", [86_400_000]),
        (pa.array([2], pa.duration("s")), "at", [2000]),
        (pa.array([2500], pa.time64("us")), "at", [2]),
        (pa.array([2500, None], pa.timestamp("us", "UTC")), "at", [2, -1]),
        (pa.array([[2500, 4000]], pa.list_(pa.timestamp("us"))), "at", [[2, 4]]),
        (pa.array([{"seen": 2500}], pa.struct({"seen": pa.timestamp("us")})), "at.seen", [2]),
    ],
)
def test_each_kind_of_time_is_converted(tmp_path: Path, values: Any, column: str, want: list[Any]) -> None:
    pq.write_table(pa.table({"at": values}), tmp_path / "1.parquet")
    pad = {column: 0} if pa.types.is_list(values.type) else {}
    assert read(tmp_path, column, types={column: "time[ms]"}, fill=-1, pad=pad) == want
    assert len(Dataset(tmp_path, types={column: "time[ms]"})[0]) == 1


def test_int96_and_image_metadata_are_converted(tmp_path: Path) -> None:
    Image.new("RGB", (2, 2)).save(tmp_path / "1.png")
    table = pa.table({"file_name": ["1.png"], "at": pa.array([2500], pa.timestamp("us"))})
    pq.write_table(table, tmp_path / "metadata.parquet", use_deprecated_int96_timestamps=True)
    assert read(tmp_path, types=MILLISECONDS, columns=["at"]) == [2]


def test_not_a_time_is_kept(tmp_path: Path) -> None:
    not_a_time = np.iinfo(np.int64).min
    write_times(tmp_path / "1.npz", [not_a_time, 1], "s")
    assert read(tmp_path, types=MILLISECONDS) == [not_a_time, 1000]


@pytest.mark.parametrize("dtype", [np.dtype("datetime64[ms]"), pa.timestamp("ms")])
def test_dtype_sets_the_unit(tmp_path: Path, dtype: object) -> None:
    write_times(tmp_path / "1.parquet", [2500], "us")
    assert read(tmp_path, types={"at": dtype}) == [2]


def test_rows_keep_the_precision_of_the_files(tmp_path: Path) -> None:
    write_times(tmp_path / "1.parquet", [2500], "us")
    assert Dataset(tmp_path, types=MILLISECONDS)[0]["at"] == datetime(1970, 1, 1, microsecond=2500)


@pytest.mark.parametrize(("flags", "default"), [([], 2500), (["--types", "at=time[s]"], 0)])
def test_types_overrides_the_unit_of_an_index(command: str, tmp_path: Path, flags: list[str], default: int) -> None:
    write_times(tmp_path / "1.parquet", [2500], "us")
    index = tmp_path / "times.index"
    subprocess.run([command, "index", tmp_path / "1.parquet", "--out", index, *flags], check=True, capture_output=True)
    assert read(index) == [default]
    assert read(index, types=MILLISECONDS) == read(Stream(index, types=MILLISECONDS), rows=1) == [2]


def test_held_out_split_may_be_finer_than_the_training_split(tmp_path: Path) -> None:
    write_times(tmp_path / "train.parquet", [1], "ms")
    write_times(tmp_path / "test.parquet", [2500], "us")
    assert read(tmp_path, split="test", types=MILLISECONDS) == [2]


def test_overflow_is_an_error_until_the_unit_is_coarser(tmp_path: Path) -> None:
    write_times(tmp_path / "1.parquet", [10**14], "ms")
    with pytest.raises(ValueError, match="out of range for int64; set a coarser unit in types"):
        read(tmp_path, types={"at": "time[ns]"})
    assert read(tmp_path, types={"at": "time[us]"}) == [10**17]


def test_invalid_unit_is_an_error(tmp_path: Path) -> None:
    write_times(tmp_path / "1.parquet", [1], "ms")
    with pytest.raises(ValueError, match=r"invalid type.*as in time\[us\]"):
        read(tmp_path, types={"at": "time[micros]"})
    assert read(tmp_path, types={"at": "time[us]"}) == [1000]


def test_unit_for_plain_numbers_is_an_error_until_it_is_removed(tmp_path: Path) -> None:
    (tmp_path / "1.csv").write_text("at\n5\n")
    with pytest.raises(ValueError, match="only dates, times and durations have a unit; remove the column from types"):
        read(tmp_path, types=MILLISECONDS)
    assert read(tmp_path) == [5]
