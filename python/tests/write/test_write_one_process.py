"""write() stores what one uninterrupted process would, despite workers, resumes and edits between calls."""

import functools
import json
import os
import random
import shutil
import struct
import warnings
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from stores import S3Bucket, s3  # noqa: F401

import shardfeed
from shardfeed import Dataset, Stream

pytestmark = pytest.mark.filterwarnings("error::UserWarning")

# ruff: noqa: F811

Row = dict[str, Any]
Transform = Callable[[Row], Any]

ROWS = 3000
CHANGED = "The transform or the source has changed"


@pytest.fixture(autouse=True)
def few_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Sample only a few blocks, as in a large write."""
    monkeypatch.setattr("shardfeed._writing.probes._MOST", 2)


def make_source(folder: Path, kind: str) -> Any:
    rows = [{"n": n} for n in range(ROWS)]
    if kind in ("list", "iterator"):
        return rows if kind == "list" else iter(rows)
    path = folder / "rows.jsonl"
    if not path.exists():
        path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return Dataset(path) if kind == "counted" else Stream(path)


def read_column(path: Path, name: str = "n") -> list[Any]:
    return list(Dataset(path).column(name).tolist())


def make_deduplicator(key: Callable[[int], int | None]) -> Transform:
    """Return a transform that keeps the first row with each key, and all rows whose key is None."""
    seen: set[int] = set()

    def drop_duplicates(row: Row) -> Row | None:
        if os.environ.get("FAIL_AT") == str(row["n"]):
            raise KeyError("late")
        value = key(row["n"])
        if value in seen:
            return None
        if value is not None:
            seen.add(value)
        return row

    return drop_duplicates


@pytest.mark.parametrize("kind", ["list", "iterator", "counted", "uncounted"])
@pytest.mark.parametrize("batched", [False, True])
def test_stateful_transform_sees_all_rows(tmp_path: Path, kind: str, batched: bool) -> None:
    each = make_deduplicator(lambda n: n % 100)
    transform: Any = (lambda rows: list(map(each, rows))) if batched else each
    shardfeed.write(tmp_path / "out", make_source(tmp_path, kind), transform=transform, batched=batched)
    assert read_column(tmp_path / "out") == list(range(100))


@pytest.mark.parametrize("kind", ["list", "uncounted"])
@pytest.mark.parametrize("resume", [False, True])
def test_state_that_shows_late_applies_to_all_rows(tmp_path: Path, kind: str, resume: bool) -> None:
    transform = make_deduplicator(lambda n: n // 1000)
    shardfeed.write(tmp_path / "out", make_source(tmp_path, kind), transform=transform, resume=resume, rows_per_shard=1)
    assert read_column(tmp_path / "out") == [0, 1000, 2000]


@pytest.mark.parametrize("kind", ["list", "iterator", "counted", "uncounted"])
@pytest.mark.parametrize("is_edited", [False, True])
def test_resume_restores_the_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, is_edited: bool) -> None:
    def write(key: Callable[[int], int]) -> None:
        shardfeed.write(tmp_path / "out", make_source(tmp_path, kind), transform=make_deduplicator(key), resume=True)

    monkeypatch.setenv("FAIL_AT", "2000")
    with pytest.raises(KeyError, match="late"):
        write(lambda n: n % 2500)
    monkeypatch.delenv("FAIL_AT")
    write((lambda n: abs(n) % 2500) if is_edited else (lambda n: n % 2500))
    assert read_column(tmp_path / "out") == list(range(2500))


def test_resume_refuses_state_that_showed_only_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def write(**options: Any) -> None:
        transform = make_deduplicator(lambda n: max(0, n - 2500) // 100)
        shardfeed.write(tmp_path / "out", make_source(tmp_path, "list"), transform=transform, **options)

    monkeypatch.setenv("FAIL_AT", "2000")
    with pytest.raises(KeyError, match="late"):
        write(resume=True, rows_per_shard=1)
    monkeypatch.delenv("FAIL_AT")
    with (
        pytest.raises(ValueError, match="'seen'.*the state was not restored. Pass resume=False"),
        pytest.warns(UserWarning, match="returned different rows"),
    ):
        write(resume=True, rows_per_shard=1)
    write(resume=False)
    assert read_column(tmp_path / "out") == [0, *range(2600, ROWS, 100)]


def test_resume_refuses_duplicates_that_several_workers_stored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def write(**options: Any) -> None:
        transform = make_deduplicator(lambda n: n % 100)
        shardfeed.write(tmp_path / "out", make_source(tmp_path, "list"), transform=transform, **options)

    monkeypatch.setenv("FAIL_AT", "2000")
    with pytest.raises(KeyError, match="late"), pytest.warns(UserWarning, match="State is not shared"):
        write(resume=True, num_workers=2)
    monkeypatch.delenv("FAIL_AT")
    with pytest.raises(ValueError, match="start over.*keeps state in 'seen'"):
        write(resume=True)
    write(resume=False)
    assert read_column(tmp_path / "out") == list(range(100))


@pytest.mark.parametrize("fails_at", [64, 2000])
@pytest.mark.parametrize("batched", [False, True])
def test_resume_continues_a_counter(tmp_path: Path, batched: bool, fails_at: int) -> None:
    def write() -> None:
        count = 0

        def number(row: Row) -> Row:
            nonlocal count
            if row["n"] == fails_at and (tmp_path / "broken").exists():
                raise KeyError("late")
            count += 1
            return {"n": count}

        transform: Any = (lambda rows: list(map(number, rows))) if batched else number
        shardfeed.write(
            tmp_path / "out", make_source(tmp_path, "list"), transform=transform, batched=batched, resume=True
        )

    (tmp_path / "broken").touch()
    with pytest.raises(KeyError, match="late"):
        write()
    (tmp_path / "broken").unlink()
    write()
    assert read_column(tmp_path / "out") == list(range(1, ROWS + 1))


def test_resume_refuses_the_state_that_a_failed_call_left(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def write(transform: Transform) -> None:
        shardfeed.write(tmp_path / "out", make_source(tmp_path, "list"), transform=transform, resume=True)

    used = make_deduplicator(lambda n: n % 2500)
    monkeypatch.setenv("FAIL_AT", "2000")
    with pytest.raises(KeyError, match="late"):
        write(used)
    monkeypatch.delenv("FAIL_AT")
    with pytest.raises(ValueError, match="keeps state.*reset that state"):
        write(used)
    write(make_deduplicator(lambda n: n % 2500))
    assert read_column(tmp_path / "out") == list(range(2500))


def test_checks_of_another_part_leave_the_state_alone(tmp_path: Path) -> None:
    for part in 0, 1:
        transform = make_deduplicator(lambda n: n % 100)
        with pytest.warns(UserWarning, match="State is not shared"):
            shardfeed.write(tmp_path / "out", make_source(tmp_path, "list"), transform=transform, part=(part, 2))
    assert read_column(tmp_path / "out") == [*range(100), *range(1500, 1600)]


def test_resume_does_not_repeat_the_rows_of_a_transform_with_a_cache(tmp_path: Path) -> None:
    square = functools.lru_cache(maxsize=None)(lambda n: n * n)
    vocabulary: dict[int, int] | None = None

    def transform(row: Row) -> Row:
        nonlocal vocabulary
        if vocabulary is None:
            vocabulary = {n: -n for n in range(ROWS)}
        if row["n"] == int(os.environ["FAIL_AT"]):
            raise KeyError("late")
        return {"n": square(vocabulary[row["n"]]), "noise": random.random()}

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FAIL_AT", "2000")
        with pytest.raises(KeyError, match="late"):
            shardfeed.write(tmp_path / "out", make_source(tmp_path, "list"), transform=transform, resume=True)
        vocabulary = None
        square.cache_clear()
        patch.setenv("FAIL_AT", "1000")  # a stored row
        shardfeed.write(tmp_path / "out", make_source(tmp_path, "list"), transform=transform, resume=True)
    assert read_column(tmp_path / "out") == [n * n for n in range(ROWS)]


def make_edit(negated: int | None = None, fails_at: int | None = None) -> Transform:
    def transform(row: Row, negated: int | None = negated, fails_at: int | None = fails_at) -> Row:
        if row["n"] == fails_at:
            raise KeyError("late")
        return {"n": -row["n"] if row["n"] == negated else row["n"], "noise": random.random()}

    return transform


@pytest.mark.parametrize("kind", ["list", "iterator", "counted", "uncounted", "executor"])
def test_edited_transform_resumes_only_if_all_stored_rows_match(tmp_path: Path, kind: str) -> None:
    def write(transform: Transform) -> None:
        with ThreadPoolExecutor(1) as executor:
            options: dict[str, Any] = {"executor": executor, "tasks": 2} if kind == "executor" else {"num_workers": 0}
            source = make_source(tmp_path, "list" if kind == "executor" else kind)
            shardfeed.write(tmp_path / "out", source, transform=transform, resume=True, rows_per_shard=700, **options)

    for fails_at in 1700, 2900:
        with pytest.raises(KeyError, match="late"):
            write(make_edit(fails_at=fails_at))
    for negated in 333, 1400, 2500:
        with pytest.raises(ValueError, match=CHANGED):
            write(make_edit(negated))
    write(make_edit(2900))
    assert read_column(tmp_path / "out") == [-n if n == 2900 else n for n in range(ROWS)]


def test_deleting_the_named_directory_starts_over(tmp_path: Path) -> None:
    def write(transform: Transform) -> None:
        shardfeed.write(tmp_path / "out", make_source(tmp_path, "list"), transform=transform, resume=True)

    with pytest.raises(KeyError, match="late"):
        write(make_edit(fails_at=2900))
    with pytest.raises(ValueError, match="delete the directory") as caught:
        write(make_edit(333))
    shutil.rmtree(str(caught.value).removeprefix("Directory ").partition(" contains ")[0])
    write(make_edit(333))
    assert read_column(tmp_path / "out") == [-n if n == 333 else n for n in range(ROWS)]


def test_last_part_compares_all_rows_of_a_part_with_other_defaults(tmp_path: Path) -> None:
    def write(part: int, transform: Transform) -> None:
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", ".*a recomputed sample of rows still matches")
            source = make_source(tmp_path, "list")
            shardfeed.write(tmp_path / "out", source, transform=transform, part=(part, 2), num_workers=0)

    write(0, make_edit())
    with pytest.raises(ValueError, match=CHANGED):
        write(1, make_edit(333))
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize("in_parts", [False, True])
def test_corrected_label_file_is_noticed(tmp_path: Path, in_parts: bool) -> None:
    images, labels = tmp_path / "train-images-idx3-ubyte", tmp_path / "train-labels-idx1-ubyte"
    images.write_bytes(struct.pack(">4I", 0x803, ROWS, 1, 1) + bytes(n == 2900 for n in range(ROWS)))

    def put_labels(positive: int) -> None:
        labels.write_bytes(struct.pack(">2I", 0x801, ROWS) + bytes(n == positive for n in range(ROWS)))
        os.utime(labels, (positive, positive))

    def copy_label(row: Row) -> Row:
        if row["image"].any() and (tmp_path / "broken").exists():
            raise KeyError("late")
        return {"label": int(row["label"])}

    def write(part: tuple[int, int] | None) -> None:
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore" if in_parts else "error", ".*replaced or touched")
            shardfeed.write(tmp_path / "out", images, transform=copy_label, part=part, resume=True, num_workers=0)

    put_labels(2990)
    if in_parts:
        write((0, 2))
    else:
        (tmp_path / "broken").touch()
        with pytest.raises(KeyError, match="late"):
            write(None)
        (tmp_path / "broken").unlink()
    put_labels(333)
    with pytest.raises(ValueError, match=CHANGED):
        write((1, 2) if in_parts else None)
    if not in_parts:  # a correction of a row that is not stored yet is accepted
        put_labels(2995)
        write(None)
        assert read_column(tmp_path / "out", "label") == [int(n == 2995) for n in range(ROWS)]


@pytest.mark.parametrize("kind", ["list", "iterator"])
def test_edit_of_rows_that_were_not_uploaded_resumes(tmp_path: Path, s3: S3Bucket, kind: str) -> None:
    def write(transform: Transform) -> None:
        source = make_source(tmp_path, kind)
        shardfeed.write(f"{s3.url}/out", source, transform=transform, resume=True, rows_per_shard=1000, num_workers=0)

    with pytest.raises(KeyError, match="late"):
        write(make_edit(fails_at=2900))
    with pytest.raises(ValueError, match=CHANGED):
        write(make_edit(1400))
    write(make_edit(2500))
    assert Dataset(f"{s3.url}/out").column("n").tolist() == [-n if n == 2500 else n for n in range(ROWS)]


def test_state_is_restored_in_object_storage(tmp_path: Path, s3: S3Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    def write() -> None:
        source, transform = make_source(tmp_path, "list"), make_deduplicator(lambda n: n // 100 % 25)
        shardfeed.write(f"{s3.url}/out", source, transform=transform, resume=True, rows_per_shard=10)

    monkeypatch.setenv("FAIL_AT", "2300")
    with pytest.raises(KeyError, match="late"):
        write()
    monkeypatch.delenv("FAIL_AT")
    write()
    assert Dataset(f"{s3.url}/out").column("n").tolist() == list(range(0, 2500, 100))


@pytest.mark.parametrize("kind", ["counted", "executor"])
def test_fix_of_a_value_with_the_wrong_type_resumes(tmp_path: Path, kind: str) -> None:
    def write(value: object) -> None:
        def transform(row: Row) -> Row:
            return {"n": value if row["n"] >= 2944 else row["n"]}

        with ThreadPoolExecutor(1) as executor:
            options: dict[str, Any] = {"executor": executor, "tasks": 1} if kind == "executor" else {"num_workers": 0}
            source = make_source(tmp_path, "list" if kind == "executor" else kind)
            shardfeed.write(tmp_path / "out", source, transform=transform, resume=True, **options)

    with pytest.raises(ValueError, match="is text, but was int64"):
        write("unknown")
    write(-1)
    assert read_column(tmp_path / "out") == [*range(2944), *[-1] * (ROWS - 2944)]
