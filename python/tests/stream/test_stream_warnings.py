"""Tests for Stream warnings about unbalanced lanes and sorted files, and for files with different columns."""

import json
import random
import traceback
import warnings
from contextlib import contextmanager
from datetime import datetime
from itertools import islice

import pyarrow as pa
import pyarrow.csv
import pyarrow.parquet
import pytest
from stream_data import load

from shardfeed import Stream

REPEATS = "repeated long before"


@contextmanager
def capture_warnings(text):
    """Yield a list that is filled, when the block exits, with the warning messages that contain `text`."""
    messages = []
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        yield messages
    messages += [str(each.message) for each in caught if text in str(each.message)]


def write_rows(path, rows):
    if path.suffix == ".jsonl":
        path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    elif path.suffix == ".csv":
        pyarrow.csv.write_csv(pa.Table.from_pylist(rows), path)
    else:
        pyarrow.parquet.write_table(pa.Table.from_pylist(rows), path)


def run_ranks(data, world, steps, states=None, size=8, **options):
    """Read `steps` batches on each of `world` ranks, and return every rank's saved state."""
    saved = []
    for rank in range(world):
        with load(data, size, rank=rank, world_size=world, **options) as loader:
            if states:
                loader.load_state_dict(states)
            assert len(list(islice(loader, steps))) == steps
            saved.append(loader.state_dict())
    return saved


def make_filtered_stream(folder, kept):
    """Return a Stream over two 1,000-row files that randomly keeps the fraction `kept[i]` of the rows in file i."""
    for file in range(2):
        write_rows(folder / f"{file}.jsonl", [{"id": 10_000 + 1000 * file + i} for i in range(1000)])
    return Stream(str(folder), lambda row: row if random.random() < kept[row["id"] // 11_000] else None, window=100)


@pytest.mark.parametrize(
    ("kept", "steps", "warns"),
    [((0.2, 1), 50, True), ((0.55, 1), 200, True), ((0.2, 0.2), 80, False), ((1, 1), 150, False)],
)
def test_unevenly_filtered_lanes_warn_about_early_repeats(tmp_path, kept, steps, warns):
    with capture_warnings(REPEATS) as messages:
        run_ranks(make_filtered_stream(tmp_path, kept), 2, steps)
    assert bool(messages) == warns


def test_early_repeats_are_detected_after_resume(tmp_path):
    data = make_filtered_stream(tmp_path, (0.2, 1))
    states = run_ranks(data, 2, 10)
    with capture_warnings(REPEATS) as messages:
        run_ranks(data, 2, 40, states)
    assert messages


def test_resume_warns_immediately_about_unbalanced_lanes(tmp_path):
    for file in range(16):
        write_rows(tmp_path / f"{file:02}.jsonl", [{"id": 10_000 + 100 * file + i} for i in range(100)])
    with load(Stream(str(tmp_path), lanes=2), 800, rank=0, world_size=2) as loader:
        thinned = set(next(iter(loader))["id"].tolist())  # the IDs in lane 0's first pass
    data = Stream(
        str(tmp_path), lambda row: None if row["id"] in thinned and row["id"] % 4 else row, lanes=2, window=50
    )
    states = run_ranks(data, 2, 20)
    with capture_warnings(REPEATS) as messages:
        run_ranks(data, 2, 1, states)
    assert messages


def test_resume_does_not_warn_when_window_spans_files(tmp_path):
    for file in range(16):
        write_rows(tmp_path / f"{file:02}.jsonl", [{"id": 10_000 + 100 * file + i} for i in range(100)])
    data = Stream(str(tmp_path), lanes=2)
    with capture_warnings(REPEATS) as messages:
        run_ranks(data, 2, 1, run_ranks(data, 2, 9, size=100), size=100)
    assert not messages


SORTED = [number // 2000 for number in range(10_000)]


@pytest.mark.parametrize(
    ("name", "values", "options", "warns"),
    [
        ("label", SORTED, {}, True),
        ("label", SORTED, {"collate_rows": list}, True),
        ("topic", [f"topic {number}" for number in SORTED], {}, True),
        ("label", SORTED, {"shuffle": False}, False),
        ("label", random.Random(0).sample(SORTED, len(SORTED)), {}, False),
        ("label", [int(number % 997 == 0) for number in range(10_000)], {}, False),
        ("label", [1] * 10_000, {}, False),
        ("number", range(10_000), {}, False),
        ("doc_id", SORTED, {}, False),
    ],
)
def test_shuffling_file_sorted_by_class_warns(tmp_path, name, values, options, warns):
    write_rows(tmp_path / "0.parquet", [{name: value} for value in values])
    with capture_warnings("sorted by") as messages:
        run_ranks(Stream(str(tmp_path), window=1000), 1, 1, **options)
    assert len(messages) == (1 if warns else 0)
    for message in messages:
        assert name in message


def test_one_class_per_file_warns_with_too_few_lanes(tmp_path):
    for label in range(2):
        write_rows(tmp_path / f"{label}.jsonl", [{"label": label}] * 200)
    for lanes, warns in (1, True), (2, False):
        with capture_warnings("sorted by") as messages:
            run_ranks(Stream(str(tmp_path), lanes=lanes, window=100), 1, 20, size=32)
        assert bool(messages) == warns


def write_mismatched_files(folder, ending, first, later):
    for file, extra in enumerate((first, later)):
        write_rows(folder / f"{file}.{ending}", [{"text": f"row {4 * file + i}", **extra} for i in range(4)])
    return str(folder)


def read_rows(data):
    with load(data, 8, shuffle=False, collate_rows=list) as loader:
        return next(iter(loader))


@pytest.mark.parametrize("ending", ["jsonl", "csv", "parquet"])
class TestMismatchedColumns:
    def test_extra_column_is_ignored_with_warning_without_transform(self, tmp_path, ending):
        data = Stream(write_mismatched_files(tmp_path, ending, {}, {"made": 1}))
        with pytest.warns(UserWarning, match=rf'1\.{ending}: column "made" is ignored'):
            assert read_rows(data) == [{"text": f"row {i}"} for i in range(8)]

    def test_missing_column_is_absent_from_transform_input(self, tmp_path, ending):
        data = Stream(
            write_mismatched_files(tmp_path, ending, {"made": 1}, {}), lambda row: {"made": row.get("made", "absent")}
        )
        with capture_warnings(f'1.{ending} is missing column "made"') as messages:
            assert [row["made"] for row in read_rows(data)] == [1] * 4 + ["absent"] * 4
        assert len(messages) == 1

    def test_missing_column_is_absent_from_rows(self, tmp_path, ending):
        with capture_warnings(""):
            rows = read_rows(Stream(write_mismatched_files(tmp_path, ending, {"made": 1}, {})))
        assert len(rows) == 8
        first_file, second_file = rows[:4], rows[4:]
        assert all("made" in row for row in first_file)
        assert not any("made" in row for row in second_file)

    @pytest.mark.parametrize("skip_bad", [0, 2])
    def test_accessing_missing_column_raises(self, tmp_path, ending, skip_bad):
        data = Stream(
            write_mismatched_files(tmp_path, ending, {"made": 1}, {}),
            lambda row: {"made": f"{row['made']}"},
            skip_bad=skip_bad,
        )
        with capture_warnings(""), pytest.raises(Exception, match="made") as caught:
            read_rows(data)
        assert f"1.{ending}" in "".join(traceback.format_exception_only(caught.type, caught.value))

    def test_batching_missing_column_raises(self, tmp_path, ending):
        with load(Stream(write_mismatched_files(tmp_path, ending, {"made": 1}, {})), 8, shuffle=False) as loader:
            with pytest.raises(ValueError, match=rf"1\.{ending}"):
                next(iter(loader))

    def test_column_with_different_type_keeps_its_values(self, tmp_path, ending):
        path = write_mismatched_files(tmp_path, ending, {"made": 1}, {"made": "today"})
        data, first = Stream(path, lambda row: {"made": row["made"]}), 1
        if ending == "csv":  # its cells have no types, so the 1 is text too
            with pytest.raises(ValueError, match="specify the column type in types"):
                read_rows(data)
            data, first = Stream(path, lambda row: {"made": row["made"]}, types={"made": "string"}), "1"
        with capture_warnings(""):
            assert [row["made"] for row in read_rows(data)] == [first] * 4 + ["today"] * 4


def test_key_missing_from_json_row_is_none(tmp_path):
    write_rows(tmp_path / "0.jsonl", [{"id": 1, "made": 1}] * 4)
    write_rows(tmp_path / "1.jsonl", [{"id": 1}, {"id": 1, "made": 2}] * 2)
    assert [row["made"] for row in read_rows(Stream(str(tmp_path), lambda row: row))] == [1] * 4 + [None, 2] * 2


@pytest.mark.parametrize(
    "values",
    [(datetime(2020, 1, 2), "today"), ("today", datetime(2020, 1, 2)), ("a", [1, 2]), ({"a": 1}, "a"), (1.5, True)],
)
def test_parquet_column_type_may_differ_between_files(tmp_path, values):
    data = Stream(
        write_mismatched_files(tmp_path, "parquet", *({"made": value} for value in values)),
        lambda row: {"made": row["made"]},
    )
    assert [row["made"] for row in read_rows(data)] == [values[0]] * 4 + [values[1]] * 4


@pytest.mark.parametrize("ending", ["jsonl", "parquet"])
@pytest.mark.parametrize("later", [{}, {"made": "today"}, {"made": 1, "more": 2}])
def test_packing_ignores_mismatches_in_unused_columns(tmp_path, ending, later):
    for file, extra in enumerate(({"made": 1}, later)):
        write_rows(tmp_path / f"{file}.{ending}", [{"input_ids": [file + 1] * 4, **extra}] * 3)
    with capture_warnings(""), load(Stream(str(tmp_path)).pack(4), 6, shuffle=False) as loader:
        assert sorted(next(iter(loader))["input_ids"].tolist()) == [[1] * 4] * 3 + [[2] * 4] * 3


def test_packing_error_names_file_without_tokens(tmp_path):
    write_rows(tmp_path / "0.jsonl", [{"input_ids": [1, 2], "made": 1}])
    write_rows(tmp_path / "1.jsonl", [{"made": 1}])
    with (
        pytest.raises(ValueError, match=r'1\.jsonl is missing column "input_ids"'),
        load(Stream(str(tmp_path)).pack(2), 2, shuffle=False) as loader,
    ):
        next(iter(loader))
