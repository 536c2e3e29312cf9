"""Tests that JSON columns follow the order of the keys, regardless of which values are null."""

import io
import json
import random
import subprocess
import tarfile
import warnings

import pytest

from shardfeed import Dataset, Loader, Stream, concat, mix, write

pyarrow = pytest.importorskip("pyarrow")
ROW = {"age": 30, "rooms": 2, "area": 80, "y": 1}
ROWS = [{**ROW, "age": None}, ROW]
MATRIX = {"columns": ["y"], "matrices": {"x": None}, "fill": 0}


def write_jsonl(path, rows):
    path.parent.mkdir(exist_ok=True)
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return path


def first_batch_and_warnings(make, size=2, **options):
    """Load the data source that make() returns. Return its first batch and any warnings about matrices."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        with Loader(make(), size, shuffle=False, as_="numpy", num_workers=0, **options) as loader:
            batch = {name: getattr(values, "tolist", list)() for name, values in next(iter(loader)).items()}
    return batch, sorted({str(each.message) for each in caught if "matri" in str(each.message)})


@pytest.mark.parametrize("kind", [Dataset, Stream])
@pytest.mark.parametrize("is_indexed", [False, True])
def test_null_in_first_row_does_not_reorder_features(tmp_path, command, kind, is_indexed):
    path = write_jsonl(tmp_path / "data/rows.jsonl", ROWS)
    if is_indexed:
        subprocess.run(
            [command, "index", path, "--out", path := tmp_path / "rows.index"], check=True, capture_output=True
        )
    for _ in "cold", "warm":
        batch, messages = first_batch_and_warnings(lambda: kind(path, **MATRIX))
        assert [30, 2, 80] in batch["x"] and not messages


def test_no_warning_if_matrix_column_order_is_unchanged(tmp_path):
    batch, messages = first_batch_and_warnings(
        lambda: write_jsonl(tmp_path / "rows.jsonl", [{"y": None, "a": 1, "b": None}, {"y": 1, "a": 2, "b": 3}]),
        **MATRIX,
    )
    assert batch["x"] == [[1, 0], [2, 3]] and not messages


@pytest.mark.parametrize("seed", range(12))
def test_json_column_order_matches_pyarrow(tmp_path, command, seed):
    r = random.Random(seed)
    full = {"q": 1, "m": {"z": 2, "in": {"k": 3, "c": 4}, "a": 5}, "q.1": 6, "b": 7}

    def insert_random_nulls(row):
        return {
            key: None if r.random() < 0.6 else insert_random_nulls(value) if isinstance(value, dict) else value
            for key, value in row.items()
        }

    files = [[insert_random_nulls(full) for _ in range(r.randint(1, 3))] for _ in range(r.randint(1, 3))]
    files[-1].append(full)
    for number, rows in enumerate(files):
        write_jsonl(tmp_path / f"data/{number}.jsonl", rows)
    table = pyarrow.Table.from_pylist(sum(files, [])).flatten().flatten()
    write(tmp_path / "written", tmp_path / "data", num_workers=0)
    subprocess.run(
        [command, "convert", tmp_path / "data", "--out", tmp_path / "converted"], check=True, capture_output=True
    )
    for name in "data", "written", "converted":
        assert list(first_batch_and_warnings(tmp_path.joinpath(name).resolve, fill=0)[0]) == table.column_names, name


def test_column_keeps_its_position_after_many_leading_nulls(tmp_path):
    path = write_jsonl(tmp_path / "rows.jsonl", [ROWS[0]] * 60_000 + [{"y": 1, "area": 80, "age": 30}])
    assert first_batch_and_warnings(lambda: path, **MATRIX)[0]["x"][0] == [0, 2, 80]


def test_skipped_row_does_not_affect_column_order(tmp_path):
    (tmp_path / "rows.jsonl").write_text('{"area": 1, "age": oops}\n' + json.dumps(ROW) + "\n")
    assert first_batch_and_warnings(lambda: tmp_path, skip_bad=1, **MATRIX) == ({"y": [1], "x": [[30, 2, 80]]}, [])


def test_json_in_tar_archive_keeps_key_order(tmp_path):
    with tarfile.open(tmp_path / "0.tar", "w") as archive:
        for number, row in enumerate(ROWS):
            for ending, text in ("cls", "1"), ("json", json.dumps(row)), ("txt", "a"):
                member = tarfile.TarInfo(f"{number}.{ending}")
                member.size = len(text)
                archive.addfile(member, io.BytesIO(text.encode()))
    assert list(first_batch_and_warnings(lambda: tmp_path, fill=0)[0]) == [
        "__key__",
        "cls",
        "json.age",
        "json.rooms",
        "json.area",
        "json.y",
        "txt",
    ]


def test_image_folder_metadata_keeps_key_order(tmp_path):
    pytest.importorskip("PIL.Image").new("RGB", (4, 4)).save(tmp_path / "a.png")
    write_jsonl(tmp_path / "metadata.jsonl", [{"file_name": "a.png", **row} for row in ROWS])
    assert list(first_batch_and_warnings(lambda: tmp_path, fill=0)[0]) == ["image", *ROW]


@pytest.mark.parametrize("join", [concat, lambda sets: mix(sets, [1, 1])])
def test_sources_use_column_order_of_first_source(tmp_path, join):
    first = write_jsonl(tmp_path / "a.jsonl", [ROW])
    second = write_jsonl(tmp_path / "b.jsonl", [dict(sorted(ROW.items()))])
    batch, messages = first_batch_and_warnings(lambda: join([first, second]), **MATRIX)
    assert batch["x"] == [[30, 2, 80]] * 2 and not messages
    both = join([Dataset(first, **MATRIX), Dataset(second, **MATRIX)])
    assert first_batch_and_warnings(lambda: both)[0]["x"] == [[30, 2, 80]] * 2


def test_concatenated_rows_use_column_order_of_first_source(tmp_path):
    first = write_jsonl(tmp_path / "a.jsonl", [ROW])
    second = write_jsonl(tmp_path / "b.jsonl", [dict(sorted(ROW.items()))])
    both = concat([Dataset(first, **MATRIX), Dataset(second, **MATRIX)])
    assert both[1]["x"].tolist() == [30, 2, 80]


def test_mixed_streams_use_column_order_of_first_source(tmp_path):
    first = write_jsonl(tmp_path / "a.jsonl", [ROW])
    second = write_jsonl(tmp_path / "b.jsonl", [dict(sorted(ROW.items()))])
    batch, _ = first_batch_and_warnings(lambda: mix([Stream(first, **MATRIX), Stream(second, **MATRIX)], [1, 1]), 8)
    assert batch["x"] == [[30, 2, 80]] * 8


def test_sources_with_different_matrix_columns_are_refused(tmp_path):
    first = write_jsonl(tmp_path / "a.jsonl", [{"y": 1, "age": 30, "rooms": 2}])
    second = write_jsonl(tmp_path / "b.jsonl", [{"y": 1, "rooms": 2, "years": 30}])
    with pytest.raises(ValueError, match="features do not line up"):
        first_batch_and_warnings(lambda: concat([Dataset(first, **MATRIX), Dataset(second, **MATRIX)]))
    sources = [Dataset(first, matrices={"x": ["age", "rooms"]}), Dataset(second, matrices={"x": ["years", "rooms"]})]
    assert first_batch_and_warnings(lambda: concat(sources))[0]["x"] == [[30, 2]] * 2


def test_held_out_split_uses_column_order_of_training_split(tmp_path):
    write_jsonl(tmp_path / "train.jsonl", [ROW])
    write_jsonl(tmp_path / "test.jsonl", [{"rooms": 2, "area": 80, "y": 1}, ROW])  # Spark omits null fields
    batch, messages = first_batch_and_warnings(lambda: tmp_path, split="test", **MATRIX)
    assert batch["x"] == [[0, 2, 80], [30, 2, 80]] and not messages


@pytest.mark.parametrize("kind", [Dataset, Stream])
def test_splits_with_different_matrix_columns_are_refused(tmp_path, kind):
    (tmp_path / "train.csv").write_text("y,city_bern,city_oslo,city_rome\n1,0,1,0\n")
    (tmp_path / "test.csv").write_text("y,city_oslo,city_rome,city_wien\n1,1,0,0\n")
    for make in [lambda: kind(tmp_path / "test.csv", **MATRIX), lambda: kind(tmp_path, split="test", **MATRIX)] * 2:
        with pytest.raises(ValueError, match='has the columns ."city_wien".*missing the training columns ."city_bern"'):
            first_batch_and_warnings(make)
    assert not first_batch_and_warnings(lambda: kind(tmp_path / "train.csv", **MATRIX))[1]
    assert not first_batch_and_warnings(
        lambda: kind(tmp_path / "test.csv", matrices={"x": ["city_oslo", "city_wien"]})
    )[1]


def test_warns_if_column_first_appears_late_in_training_split(tmp_path):
    write_jsonl(tmp_path / "train.jsonl", [{"rooms": 3, "area": 70, "y": 0}] * 60_000 + [ROW])
    batch, (warning,) = first_batch_and_warnings(lambda: write_jsonl(tmp_path / "test.jsonl", [ROW]), **MATRIX)
    assert batch["x"] == [[2, 80, 30]]
    assert '["age"], which are not in the first rows of the training split, so' in warning


def test_no_warning_if_label_is_only_in_training_split(tmp_path):
    (tmp_path / "train.csv").write_text("id,y,age,area\n1,0,30,80\n")
    (tmp_path / "test.csv").write_text("id,age,area\n2,30,80\n")
    batch, messages = first_batch_and_warnings(lambda: tmp_path / "test.csv", columns=["id"], matrices={"x": None})
    assert batch == {"id": [2], "x": [[30, 80]]} and not messages
