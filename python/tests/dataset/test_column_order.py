"""Tests that JSON columns follow the order of the keys, regardless of which values are null."""

import io
import json
import random
import re
import subprocess
import tarfile
import warnings

import pytest

from shardfeed import Dataset, Loader, Stream, concat, mix, write

pyarrow = pytest.importorskip("pyarrow")
ROW = {"age": 30, "rooms": 2, "area": 80, "y": 1}
ROWS = [{**ROW, "age": None}, ROW]
MATRIX = {"columns": ["y"], "matrices": {"x": None}, "fill": 0}


def lines(path, rows):
    path.parent.mkdir(exist_ok=True)
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return path


def read(make, size=2, **options):
    """Load the data source that make() returns. Return its first batch and any warnings about matrices."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        with Loader(make(), size, shuffle=False, as_="numpy", num_workers=0, **options) as loader:
            batch = {name: getattr(values, "tolist", list)() for name, values in next(iter(loader)).items()}
    return batch, sorted({str(each.message) for each in caught if "matri" in str(each.message)})


def old_order(warning):
    return json.loads(re.search(r"trained with the order (\[.*?\])", warning)[1])


@pytest.mark.parametrize("kind", [Dataset, Stream])
@pytest.mark.parametrize("is_indexed", [False, True])
def test_a_null_moves_no_feature(tmp_path, command, kind, is_indexed):
    path = lines(tmp_path / "data/rows.jsonl", ROWS)
    if is_indexed:
        subprocess.run(
            [command, "index", path, "--out", path := tmp_path / "rows.index"], check=True, capture_output=True
        )
    for _ in "cold", "warm":
        batch, (warning,) = read(lambda: kind(path, **MATRIX))
        assert [30, 2, 80] in batch["x"]
    batch, heard = read(lambda: kind(path, **{**MATRIX, "matrices": {"x": old_order(warning)}}))
    assert [2, 80, 30] in batch["x"] and not heard


def test_the_warning_has_all_columns_of_a_wide_matrix(tmp_path):
    row = {"y": 1, **{f"feature number {k}": k for k in range(400)}}
    _, (warning,) = read(lambda: lines(tmp_path / "rows.jsonl", [{**row, "feature number 0": None}, row]), **MATRIX)
    assert old_order(warning) == [*list(row)[2:], "feature number 0"]


def test_a_matrix_that_stays_gets_no_warning(tmp_path):
    batch, heard = read(
        lambda: lines(tmp_path / "rows.jsonl", [{"y": None, "a": 1, "b": None}, {"y": 1, "a": 2, "b": 3}]), **MATRIX
    )
    assert batch["x"] == [[1, 0], [2, 3]] and not heard


@pytest.mark.parametrize("seed", range(12))
def test_the_order_is_that_of_pyarrow(tmp_path, command, seed):
    r = random.Random(seed)
    full = {"q": 1, "m": {"z": 2, "in": {"k": 3, "c": 4}, "a": 5}, "q.1": 6, "b": 7}

    def with_nulls(row):
        return {
            key: None if r.random() < 0.6 else with_nulls(value) if isinstance(value, dict) else value
            for key, value in row.items()
        }

    files = [[with_nulls(full) for _ in range(r.randint(1, 3))] for _ in range(r.randint(1, 3))]
    files[-1].append(full)
    for number, rows in enumerate(files):
        lines(tmp_path / f"data/{number}.jsonl", rows)
    table = pyarrow.Table.from_pylist(sum(files, [])).flatten().flatten()
    write(tmp_path / "written", tmp_path / "data", num_workers=0)
    subprocess.run(
        [command, "convert", tmp_path / "data", "--out", tmp_path / "converted"], check=True, capture_output=True
    )
    for name in "data", "written", "converted":
        assert list(read(tmp_path.joinpath(name).resolve, fill=0)[0]) == table.column_names, name


def test_a_key_whose_first_value_is_in_a_later_block(tmp_path):
    path = lines(tmp_path / "rows.jsonl", [ROWS[0]] * 60_000 + [{"y": 1, "area": 80, "age": 30}])
    assert read(lambda: path, **MATRIX)[0]["x"][0] == [0, 2, 80]


def test_the_keys_of_a_bad_row_do_not_count(tmp_path):
    (tmp_path / "rows.jsonl").write_text('{"area": 1, "age": oops}\n' + json.dumps(ROW) + "\n")
    assert read(lambda: tmp_path, skip_bad=1, **MATRIX) == ({"y": [1], "x": [[30, 2, 80]]}, [])


def test_json_in_an_archive(tmp_path):
    with tarfile.open(tmp_path / "0.tar", "w") as archive:
        for number, row in enumerate(ROWS):
            for ending, text in ("cls", "1"), ("json", json.dumps(row)), ("txt", "a"):
                member = tarfile.TarInfo(f"{number}.{ending}")
                member.size = len(text)
                archive.addfile(member, io.BytesIO(text.encode()))
    assert list(read(lambda: tmp_path, fill=0)[0]) == [
        "__key__",
        "cls",
        "json.age",
        "json.rooms",
        "json.area",
        "json.y",
        "txt",
    ]


def test_the_metadata_of_a_folder(tmp_path):
    pytest.importorskip("PIL.Image").new("RGB", (4, 4)).save(tmp_path / "a.png")
    lines(tmp_path / "metadata.jsonl", [{"file_name": "a.png", **row} for row in ROWS])
    assert list(read(lambda: tmp_path, fill=0)[0]) == ["image", *ROW]


@pytest.mark.parametrize("join", [concat, lambda sets: mix(sets, [1, 1])])
def test_sources_with_other_orders_warn(tmp_path, join):
    first = lines(tmp_path / "a.jsonl", [ROW])
    second = lines(tmp_path / "b.jsonl", [dict(sorted(ROW.items()))])
    _, (warning,) = read(lambda: join([first, second]), **MATRIX)
    assert '["age", "rooms", "area"] in source 0' in warning and '["age", "area", "rooms"] in source 1' in warning
    assert not read(lambda: join([first, first]), **MATRIX)[1]


def test_a_split_with_another_order_warns(tmp_path):
    lines(tmp_path / "train.jsonl", [ROW])
    lines(tmp_path / "validation.jsonl", [ROW])
    lines(tmp_path / "test.jsonl", [{"rooms": 2, "area": 80, "y": 1}, ROW])  # Spark omits null fields
    _, (warning,) = read(lambda: tmp_path, split="test", **MATRIX)
    assert "training split" in warning and old_order(warning) == ["age", "rooms", "area"]
    assert not read(lambda: tmp_path, split="validation", **MATRIX)[1]


@pytest.mark.parametrize("kind", [Dataset, Stream])
def test_a_split_with_other_columns_warns(tmp_path, kind):
    (tmp_path / "train.csv").write_text("y,city_bern,city_oslo,city_rome\n1,0,1,0\n")
    (tmp_path / "test.csv").write_text("y,city_oslo,city_rome,city_wien\n1,1,0,0\n")
    for make in [lambda: kind(tmp_path / "test.csv", **MATRIX), lambda: kind(tmp_path, split="test", **MATRIX)] * 2:
        batch, (warning,) = read(make)
        assert batch["x"][0] == [1, 0, 0]
        assert (
            'has the columns ["city_wien"]' in warning and 'is missing the training columns ["city_bern"],' in warning
        )
    assert not read(lambda: kind(tmp_path / "train.csv", **MATRIX))[1]
    assert not read(lambda: kind(tmp_path / "test.csv", matrices={"x": ["city_oslo", "city_wien"]}))[1]


def test_a_key_that_comes_late_in_the_training_split_warns(tmp_path):
    lines(tmp_path / "train.jsonl", [{"rooms": 3, "area": 70, "y": 0}] * 60_000 + [ROW])
    _, (warning,) = read(lambda: lines(tmp_path / "test.jsonl", [ROW]), **MATRIX)
    assert '["age"], which are not in the first rows of the training split, so' in warning


def test_a_label_that_only_the_training_split_has_gets_no_warning(tmp_path):
    (tmp_path / "train.csv").write_text("id,y,age,area\n1,0,30,80\n")
    (tmp_path / "test.csv").write_text("id,age,area\n2,30,80\n")
    batch, heard = read(lambda: tmp_path / "test.csv", columns=["id"], matrices={"x": None})
    assert batch == {"id": [2], "x": [[30, 80]]} and not heard
