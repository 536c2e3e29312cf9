"""A matrix keeps its columns and a time keeps its unit across a resume, and a split warns about replaced files."""

import json
from datetime import datetime
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from shardfeed import DataLoader, Dataset, Loader, ResumeWarning, Stream

MOMENT = datetime(1970, 1, 1, 0, 0, 2)
MICROSECONDS = 2_000_000
FEATURES = {"matrices": {"x": None}, "columns": ["id"]}
LISTED_FEATURES = {"matrices": {"x": ["age", "income"]}, "columns": ["id"]}
LOADER_OPTIONS = [{}, {"sampler": [0, 1]}, {"order": "streaming:auto"}]


def write_times(path: Path, unit: str, rows: int = 2) -> Path:
    path.parent.mkdir(exist_ok=True)
    pq.write_table(pa.table({"id": range(rows), "at": pa.array([MOMENT] * rows, pa.timestamp(unit))}), path)
    return path


def write_features(path: Path, order: list[str], rows: int = 2) -> Path:
    path.parent.mkdir(exist_ok=True)
    values = {"age": 30, "income": 5000, "debt": 7}
    path.write_text("".join(json.dumps({"id": i} | {name: values[name] for name in order}) + "\n" for i in range(rows)))
    return path


def save(source: Any, steps: int | None = None, **options: Any) -> dict[str, Any]:
    """Return the state after the given number of steps, or after an epoch."""
    with Loader(source, 1, **options) as loader:
        for step, _ in enumerate(loader, 1):
            if step == steps:
                break
        state: dict[str, Any] = json.loads(json.dumps(loader.state_dict()))
        return state


def resume(source: Any, state: dict[str, Any], column: str, **options: Any) -> Any:
    """Return the first value of a column after resuming with allow_changes."""
    with Loader(source, 1, allow_changes=True, **options) as loader:
        loader.load_state_dict(state)
        return next(iter(loader))[column][0].tolist()


@pytest.mark.filterwarnings("ignore:.*files were added")
@pytest.mark.parametrize("steps", [1, None])
@pytest.mark.parametrize("options", LOADER_OPTIONS)
def test_finer_file_is_an_error_until_the_unit_is_set(tmp_path: Path, steps: int | None, options: Any) -> None:
    write_times(tmp_path / "1.parquet", "us")
    state = save(tmp_path, steps, **options)
    write_times(tmp_path / "2.parquet", "ns")
    with pytest.raises(ValueError, match=r'"at" has changed from time\[us\] to time\[ns\].*"time\[us\]" in types'):
        resume(tmp_path, state, "at", **options)
    assert resume(tmp_path, state, "at", types={"at": "time[us]"}, **options) == MICROSECONDS


def test_expiry_of_the_finest_file_is_an_error_until_the_unit_is_set(tmp_path: Path) -> None:
    finest = write_times(tmp_path / "1.parquet", "us")
    write_times(tmp_path / "2.parquet", "ms")
    state = save(tmp_path)
    finest.unlink()
    with pytest.raises(ValueError, match=r"from time\[us\] to time\[ms\]"):
        resume(tmp_path, state, "at")
    assert resume(tmp_path, state, "at", types={"at": "time[us]"}) == MICROSECONDS


def test_unit_may_change_if_no_batch_counts_in_it(tmp_path: Path) -> None:
    def to_seconds(row: dict[str, Any]) -> dict[str, int]:
        return {"second": row["at"].second}

    write_times(tmp_path / "1.parquet", "us")
    without_times, with_datetimes = save(tmp_path, columns=["id"]), save(tmp_path, transform=to_seconds)
    write_times(tmp_path / "2.parquet", "ns")
    assert resume(tmp_path, without_times, "id", columns=["id"]) in (0, 1)
    assert resume(tmp_path, with_datetimes, "second", transform=to_seconds) == 2


@pytest.mark.filterwarnings("ignore::shardfeed.ResumeWarning")
def test_repaired_stream_keeps_its_unit(tmp_path: Path) -> None:
    write_times(tmp_path / "1.parquet", "us", rows=4)
    state = save(Stream(tmp_path), 1)
    write_times(tmp_path / "1.parquet", "ms", rows=4)
    with pytest.raises(ValueError, match='unit of column "at"'):
        resume(Stream(tmp_path), state, "at")
    assert resume(Stream(tmp_path, types={"at": "time[us]"}), state, "at") == MICROSECONDS


@pytest.mark.parametrize("new_order", [["income", "age"], ["age", "income", "debt"]])
@pytest.mark.parametrize("options", LOADER_OPTIONS)
def test_changed_matrix_is_an_error_until_its_columns_are_listed(
    tmp_path: Path, new_order: list[str], options: Any
) -> None:
    expired = write_features(tmp_path / "1.jsonl", ["age", "income"])
    state = save(tmp_path, **FEATURES, **options)
    expired.unlink()
    write_features(tmp_path / "2.jsonl", new_order)
    with pytest.raises(ValueError, match=r'matrix "x" have changed from \["age" "income"\].* in matrices'):
        resume(tmp_path, state, "x", **FEATURES, **options)
    assert resume(tmp_path, state, "x", **LISTED_FEATURES, **options) == [30, 5000]


@pytest.mark.parametrize("options", LOADER_OPTIONS)
def test_reordered_option_is_an_error_until_the_matrix_is_renamed(tmp_path: Path, options: Any) -> None:
    write_features(tmp_path / "1.jsonl", ["age", "income"])
    state = save(tmp_path, **LISTED_FEATURES, **options)
    with pytest.raises(ValueError, match="rename the matrix"):
        resume(tmp_path, state, "x", matrices={"x": ["income", "age"]}, **options)
    assert resume(tmp_path, state, "y", matrices={"y": ["income", "age"]}, **options) == [5000, 30]


def test_dataloader_checks_the_matrix_of_a_dataset_between_epochs(tmp_path: Path) -> None:
    def first_row(options: Any) -> Any:
        loader = DataLoader(Dataset(tmp_path, **options))
        loader.load_state_dict(state)
        return next(iter(loader))["x"][0].tolist()

    expired = write_features(tmp_path / "1.jsonl", ["age", "income"])
    saving = DataLoader(Dataset(tmp_path, **FEATURES))
    list(saving)
    state = saving.state_dict()
    expired.unlink()
    write_features(tmp_path / "2.jsonl", ["income", "age"], rows=3)
    with pytest.raises(ValueError, match=r'matrix "x" have changed.* in matrices'):
        first_row(FEATURES)
    assert first_row(LISTED_FEATURES) == [30, 5000]


@pytest.mark.parametrize("options", LOADER_OPTIONS)
def test_split_of_replaced_files_warns_between_epochs(tmp_path: Path, options: Any) -> None:
    (tmp_path / "1.csv").write_text("id\n1\n2\n3\n4\n")
    state = save(Dataset(tmp_path).split(0.5)[0], **options)
    (tmp_path / "1.csv").write_text("id\n2\n3\n4\n5\n")
    with pytest.warns(ResumeWarning, match="held-out rows may be trained on"):
        resume(Dataset(tmp_path).split(0.5)[0], state, "id", **options)


def test_state_has_the_same_keys_with_and_without_meanings(tmp_path: Path) -> None:
    write_times(tmp_path / "1.parquet", "us")
    assert save(tmp_path).keys() == save(tmp_path, columns=["id"]).keys()
