"""Tests of datasets whose files differ: a column is respelled or empty, or a file has no rows."""

import subprocess

import pytest

from shardfeed import Dataset, Loader, Stream
from warned import does_not_warn

pd = pytest.importorskip("pandas")
pytest.importorskip("pyarrow")

WRITERS = {
    "parquet": lambda frame, path: frame.to_parquet(path),
    "feather": lambda frame, path: frame.to_feather(path),
    "csv": lambda frame, path: frame.to_csv(path, index=False),
    "jsonl": lambda frame, path: frame.to_json(path, orient="records", lines=True),
}
each_format = pytest.mark.parametrize("ending", WRITERS)


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


def write_days(folder, ending, *days):
    for i, day in enumerate(days):
        WRITERS[ending](pd.DataFrame(day), folder / f"day{i}.{ending}")


def read(path, **options):
    data = Dataset(path, **options)
    try:
        return [data[i] for i in range(len(data))]
    finally:
        data.close()


def stream(path, count, **options):
    data = Stream(path, length=count, **options)
    with Loader(data, count, shuffle=False, collate_rows=list, num_workers=0, as_="numpy") as loader:
        return sorted((row for batch in loader for row in batch), key=lambda row: row["id"])


def batch_values(data, count, name):
    with Loader(data, count, shuffle=False, as_="numpy") as loader:
        return [value for batch in loader for value in batch[name]]


def verify(command, path):
    return subprocess.run([command, "verify", path], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout


@each_format
def test_respelled_column_is_refused_until_it_is_renamed(command, folder, ending):
    january = {"id": [0], "fare": [8.5], "toll": [1.25]}
    write_days(folder, ending, january, {"id": [1], "fare": [7.5], "Toll": [1.5]})
    cause = '"toll".*"Toll".*differ only in case'
    for options in {}, {"columns": ["id", "toll"], "fill": 0}, {"skip_bad": 5}:
        with pytest.raises((OSError, ValueError), match=cause):
            read(folder, **options)
        with pytest.raises((OSError, ValueError), match=cause):
            stream(folder, 2, **options)
    with pytest.raises((OSError, ValueError), match=cause):
        stream(folder, 2, columns=["id", "Toll"], types={"Toll": "float64"})
    assert "differ only in case" in verify(command, folder)
    with does_not_warn():
        assert read(folder, columns=["id"]) == stream(folder, 2, columns=["id"]) == [{"id": 0}, {"id": 1}]
    write_days(folder, ending, january, {"id": [1], "fare": [7.5], "toll": [1.5]})
    assert [row["toll"] for row in read(folder)] == [1.25, 1.5]


@each_format
def test_names_that_share_a_file_are_distinct_columns(folder, ending):
    write_days(folder, ending, {"id": [0], "t": [1], "T": [20]}, {"id": [1], "T": [21]})
    assert read(folder, fill=0) == [{"id": 0, "t": 1, "T": 20}, {"id": 1, "t": 0, "T": 21}]
    assert [row["T"] for row in stream(folder, 2, columns=["id", "T"])] == [20, 21]


@each_format
@pytest.mark.parametrize("coupons", [["SPRING", None], [None, "SPRING"]])
def test_empty_column_takes_the_type_of_the_other_files(command, folder, ending, coupons):
    write_days(folder, ending, *({"id": [i], "coupon": [name or float("nan")]} for i, name in enumerate(coupons)))
    rows = [{"id": i, "coupon": name} for i, name in enumerate(coupons)]
    index = folder.with_suffix(".index")
    subprocess.run([command, "index", folder, "--out", index], check=True, capture_output=True)
    for path in folder, index:
        with does_not_warn():
            assert read(path) == rows
        assert "all good" in verify(command, path)
    assert stream(index, 2) == stream(folder, 2, types={"coupon": "string"}) == rows
    texts = [name or "" for name in coupons]
    assert batch_values(Dataset(folder, fill={"coupon": ""}), 2, "coupon") == texts
    typed = Stream(folder, length=2, types={"coupon": "string"}, fill={"coupon": ""})
    assert sorted(batch_values(typed, 2, "coupon")) == sorted(texts)
    for kind in "category", "hash:1":
        assert [row["coupon"] for row in read(folder, types={"coupon": kind})] == [name and 0 for name in coupons]


def test_stream_whose_first_file_has_an_empty_column(folder):
    write_days(folder, "parquet", {"id": [0], "coupon": [float("nan")]}, {"id": [1], "coupon": ["SPRING"]})
    assert [row["coupon"] for row in stream(folder, 2, columns=["id", "coupon"])] == [None, "SPRING"]


def test_one_value_among_nulls_still_conflicts(folder):
    days = {"coupon": ["SPRING"]}, {"coupon": [float("nan")]}, {"coupon": [float("nan"), 0.5]}
    write_days(folder, "parquet", *days)
    with pytest.raises((OSError, ValueError), match="incompatible types"):
        read(folder)


@each_format
@pytest.mark.parametrize("empty_day", [{}, {"id": [], "coupon": []}], ids=["no columns", "no rows"])
@pytest.mark.parametrize("position", [0, 1])
def test_day_without_rows_is_skipped(command, folder, ending, empty_day, position):
    days = [{"id": [0], "coupon": ["SPRING"]}, {"id": [1], "coupon": ["FALL"]}]
    days.insert(position, empty_day)
    write_days(folder, ending, *days)
    assert read(folder) == stream(folder, 2) == [{"id": 0, "coupon": "SPRING"}, {"id": 1, "coupon": "FALL"}]
    assert "all good" in verify(command, folder)


def test_stream_asks_for_the_type_of_a_column_that_turns_into_text(folder):
    write_days(folder, "csv", {"id": [0], "code": [12]}, {"id": [1, 2], "code": ["12", "A7"]})
    for options in {}, {"skip_bad": 5}:
        with pytest.raises((OSError, ValueError), match='"code".*types'):
            stream(folder, 3, **options)
    assert [row["code"] for row in stream(folder, 3, types={"code": "string"})] == ["12", "12", "A7"]


@pytest.mark.parametrize(("second", "split"), [("train/1", "train"), ("test/0", "test")])
def test_categories_of_times_need_one_unit(folder, second, split):
    def write(name, unit):
        (folder / name).parent.mkdir(exist_ok=True)
        pd.DataFrame({"time": pd.to_datetime(["2024-03-01"]).as_unit(unit)}).to_parquet(folder / f"{name}.parquet")

    write("train/0", "ns")
    write(second, "us")
    with pytest.raises((OSError, ValueError), match="two categories.*same time unit"):
        read(folder, split=split, types={"time": "category"})
    write(second, "ns")
    assert {row["time"] for row in read(folder, split=split, types={"time": "category"})} == {0}
