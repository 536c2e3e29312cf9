"""Tests that a held-out split agrees with its training split about the types of times, text and numbers."""

import datetime
import subprocess

import pytest

from shardfeed import Dataset, Loader, Stream

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
DAY = datetime.datetime(2024, 3, 10)
SECONDS = 1_710_028_800


def times(unit):
    return pa.array([DAY.date()]) if unit == "day" else pa.array([DAY], pa.timestamp(unit))


@pytest.fixture(params=["dataset", "stream", "index", "arrow"])
def read_test_split(request, tmp_path, command):
    """Return a function that writes both splits of the column c, and returns the first batch of the test split."""

    def read(train, test, **options):
        path = tmp_path / "data"
        path.mkdir(exist_ok=True)
        for split, values in ("train", train), ("test", test):
            table = pa.table({"n": [1], "c": values})
            if request.param == "arrow":
                with pa.ipc.new_file(path / f"{split}.arrow", table.schema) as writer:
                    writer.write_table(table)
            else:
                pq.write_table(table, path / f"{split}.parquet")
        if request.param == "index":
            arguments = [command, "index", path, "--split", "test", "--out", path := tmp_path / "test.index"]
            subprocess.run(arguments, check=True, capture_output=True)
        source = (Stream if request.param == "stream" else Dataset)(path, split="test", **options)
        with Loader(source, 1, as_="numpy", num_workers=0) as loader:
            return {name: getattr(values, "tolist", values.copy)() for name, values in next(iter(loader)).items()}

    return read


@pytest.mark.parametrize(
    ("train", "test", "wanted"),
    [
        (times("ns"), times("us"), SECONDS * 10**9),
        (times("ms"), times("day"), SECONDS * 1000),
        (pa.array(["12X"]), pa.array([12]), "12"),
        (pa.array([None], pa.string()), pa.array([12]), 12),
        (pa.array([None], pa.float64()), pa.array(["a"]), "a"),
        (pa.array([1]), pa.array([0.5]), 0.5),
    ],
)
def test_held_out_split_takes_the_wider_type(read_test_split, train, test, wanted):
    assert read_test_split(train, test)["c"] == [wanted]


@pytest.mark.parametrize(
    ("train", "test"), [(times("us"), times("ns")), (times("day"), times("us")), (pa.array([1]), pa.array(["a"]))]
)
def test_column_that_is_wider_than_in_training_is_refused(read_test_split, train, test):
    with pytest.raises(Exception, match=r'column "c" has the type .* training split'):
        read_test_split(train, test)
    assert read_test_split(train, test, columns=["n"]) == {"n": [1]}
    assert read_test_split(test, test)["n"] == [1]


def test_column_that_is_empty_in_the_held_out_split_is_accepted(read_test_split):
    assert read_test_split(pa.array(["a"]), pa.array([None], pa.float64()), fill=0)["n"] == [1]
