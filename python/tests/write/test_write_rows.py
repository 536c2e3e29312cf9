"""write() stores the same rows and raises the same errors with or without resume, transform and part."""

import array
import collections
import dataclasses
import io
import multiprocessing
import os
import random
import sys
import warnings
from pathlib import Path

import numpy as np
import pytest

import shardfeed

pa = pytest.importorskip("pyarrow")
pytestmark = pytest.mark.filterwarnings("error::UserWarning")

MODES = ["once", "resume", "transform", "parts"]


def read_table(path):
    return pa.concat_tables(pa.ipc.open_file(str(name)).read_all() for name in sorted(path.glob("*.arrow")))


def write(path, data, mode, **options):
    """Write `data` in the given mode (one of MODES), and return the output as an Arrow table."""
    options.setdefault("num_workers", 0)
    if mode == "parts":
        for part in 1, 0:
            shardfeed.write(path, data, part=(part, 2), **options)
    else:
        shardfeed.write(
            path, data, resume=mode == "resume", transform=(lambda row: row) if mode == "transform" else None, **options
        )
    return read_table(path)


@pytest.mark.parametrize(
    "path", ["GS://bucket", Path("s3://bucket/x"), b"hf://datasets/a/b", "file:///x", "new+store://x"]
)
def test_unsupported_output_urls_are_rejected(tmp_path, monkeypatch, path):
    monkeypatch.chdir(tmp_path)
    rows = iter([{"n": 1}])
    for options in {}, {"resume": True}:
        with pytest.raises(
            ValueError,
            match="^cannot write to URL .*://.*; "
            "(specify a local path|specify the path|the URL is missing a slash|use gs://)",
        ):
            shardfeed.write(path, rows, **options)
    assert next(rows) == {"n": 1}
    assert os.listdir() == []


def test_path_with_colon_is_not_treated_as_url(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert shardfeed.write("-run:1/out", [1, 2]) == 2
    with pytest.raises(ValueError, match="to URL s3://bucket"):
        shardfeed.write(Path("s3://bucket").resolve(), [1, 2])


@pytest.mark.parametrize("mode", ["once", "resume"])
def test_write_accepts_file_paths_as_source(tmp_path, monkeypatch, mode):
    monkeypatch.chdir(tmp_path)
    Path("a.csv").write_text("n\n1\n2\n")
    Path("b.csv").write_text("n\n3\n")
    Path("a.jpg").touch()
    for k, (data, want) in enumerate(
        [
            ("a.csv", {"n": [1, 2]}),
            (b"a.csv", {"n": [1, 2]}),
            (Path("a.csv"), {"n": [1, 2]}),
            ("*.csv", {"n": [1, 2, 3]}),
            (["b.csv", "a.csv"], {"n": [3, 1, 2]}),
            ((Path("a.csv"),), {"n": [1, 2]}),
            (["a.jpg", "http://127.0.0.1/a.jpg"], {"0": ["a.jpg", "http://127.0.0.1/a.jpg"]}),
            (["a.csv", "a word"], {"0": ["a.csv", "a word"]}),
            (collections.UserDict(n=[4, 5]), {"n": [4, 5]}),
        ]
    ):
        assert write(tmp_path / str(k), data, mode).to_pydict() == want
    assert write(tmp_path / "names", ["a.csv"], mode, names=["file"]).to_pydict() == {"file": ["a.csv"]}
    with pytest.raises((OSError, ValueError), match="missing.csv"):
        write(tmp_path / "out", "missing.csv", mode)
    with pytest.raises((OSError, ValueError), match="missing.csv"):
        write(tmp_path / "out", ["a.csv", "missing.csv"], mode)
    with pytest.raises(TypeError, match="Column 'train' must be a list or an array, but got str"):
        write(tmp_path / "out", {"train": "a.csv"}, mode)
    assert not list(tmp_path.glob("*out*"))


# Each entry holds two values of different types, and the numeric type that both are widened to.
MIXED = {
    "scalars": (0, 0.5, "double"),
    "largest": (-(2**63), 0.5, "double"),
    "boxes": ([1, 2, 3, 4], [1.5, 2, 3, 4], "double"),
    "nested": ([[1, 2]], [[1.5, 2], [3, 4]], "double"),
    "arrays": (np.array([2**24 + 1, 2], np.int32), np.array([0.1], np.float32), "double"),
    "halves": (np.array([-6e-8, 65504, np.inf, 0.1], np.float16), [1, 2, 3, 70001], "double"),
    "integers": (np.array([-1], np.int8), np.array([2**32 - 1], np.uint32), "int64"),
    "empty": ([], [1, 2], "int64"),
    "empty array": (np.array([]), np.array([[1, 2]], np.int16), "int16"),
}


def rows_with_type_change(change, rows):
    """Return `rows` rows whose columns switch to a different type at row index `change`.

    Each pair of values in MIXED appears in both orders.
    """
    before = {
        **{name: pair[0] for name, pair in MIXED.items()},
        **{name + " back": pair[1] for name, pair in MIXED.items()},
    }
    after = {
        **{name: pair[1] for name, pair in MIXED.items()},
        **{name + " back": pair[0] for name, pair in MIXED.items()},
    }
    return [before] * change + [after] * (rows - change)


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("change", [1, 128, 200, 399])
def test_mixed_numeric_types_are_widened(tmp_path, mode, change):
    rows = rows_with_type_change(change, 400)
    table = write(tmp_path / "a", rows, mode, rows_per_shard=100)
    assert table.to_pylist() == [{name: np.asarray(value).tolist() for name, value in row.items()} for row in rows]
    for field in table.schema:
        kind = field.type
        while kind.num_fields:
            kind = kind.value_type
        assert str(kind) == MIXED[field.name.removesuffix(" back")][2], field.name
    assert shardfeed.Dataset(tmp_path / "a")[399]["scalars"] == 0.5


def test_transform_may_mix_ints_and_floats(tmp_path):
    shardfeed.write(tmp_path / "raw", {"x": [0.5, -1.5, 2.25]})
    shardfeed.write(tmp_path / "a", tmp_path / "raw", transform={"x": lambda x: max(0, x)}, num_workers=0)
    assert read_table(tmp_path / "a").to_pydict() == {"x": [0.5, 0, 2.25]}


@pytest.mark.parametrize("mode", ["once", "resume", "parts"])
@pytest.mark.parametrize(
    "values", [[2**53 + 1, 0.5], [0.5] * 128 + [2**53 + 1] * 128, [2**53 + 1] + [0] * 127 + [0.5] * 128]
)
def test_widening_that_would_round_an_integer_raises(tmp_path, mode, values):
    with pytest.raises(ValueError, match="column .x.*integer 9007199254740993"):
        write(tmp_path / "a", {"x": values}, mode)
    assert not (tmp_path / "a").exists()


@pytest.mark.parametrize(
    "values, problem",
    [
        (
            [np.array([2**64 - 1], np.uint64), [0.5]],
            "row 1.*the integer 18446744073709551615, which float64 cannot represent exactly",
        ),
        ([np.uint64(1), -1], "int64, but was uint64 in earlier rows"),
        ([np.uint64(1)] * 64 + [-1], "int64, but was uint64 in earlier rows"),
        ([[], 1], "row 1: column .x. is int64, but was a list in earlier rows"),
    ],
)
def test_values_without_common_type_raise(tmp_path, values, problem):
    with pytest.raises(ValueError, match=problem):
        shardfeed.write(tmp_path / "a", {"x": values})
    assert os.listdir(tmp_path) == []


class NoiseDataset:
    def __len__(self):
        return 150

    def __getitem__(self, i):
        return {"noise": random.random() + np.random.random() + sys.modules["torch"].rand(()).item()}


def test_random_dataset_is_seeded_per_row(tmp_path, monkeypatch):
    pytest.importorskip("torch")
    want = write(tmp_path / "want", NoiseDataset(), "resume")
    assert len(set(want["noise"].to_pylist())) == 150
    for mode in MODES:
        assert write(tmp_path / mode, NoiseDataset(), mode, num_workers=2, seed=0) == want
    monkeypatch.setattr("shardfeed._writing.rows._HAS_LOADER", False)
    for workers in 0, 2:
        assert write(tmp_path / str(workers), NoiseDataset(), "once", num_workers=workers) == want
    monkeypatch.setattr("shardfeed._writing.rows.Loader.__init__", None)
    for mode in "resume", "parts":
        assert write(tmp_path / f"portable {mode}", NoiseDataset(), mode) == want


class FailingDataset:
    """A base class for 200-row datasets that raise `error` at row 150."""

    def __init__(self, error):
        self.error = error

    def __len__(self):
        return 200

    def row(self, i):
        if i == 150:
            raise self.error
        return {"n": i}


class FailingGetitemDataset(FailingDataset):
    __getitem__ = FailingDataset.row


class FailingBatchedDataset(FailingDataset):
    def __getitems__(self, rows):
        return list(map(self.row, rows))


class Sequence(FailingGetitemDataset, collections.abc.Sequence):
    """A Sequence whose inherited __iter__ stops silently when __getitem__ raises IndexError."""


@pytest.mark.parametrize("error", [StopIteration, IndexError])
@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize("system", ["linux", "other", "other without torch"])
def test_stop_iteration_and_index_error_are_not_swallowed(tmp_path, monkeypatch, error, workers, system):
    pytest.importorskip("torch")
    calls = [(kind(error), {}) for kind in (FailingGetitemDataset, FailingBatchedDataset, Sequence)]
    if system == "linux":
        calls += [
            (FailingGetitemDataset(error), {"resume": False, "part": (0, 1)}),
            (iter(range(200)), {"transform": FailingDataset(error).row}),
        ]
    else:
        monkeypatch.setattr("shardfeed._writing.rows._HAS_LOADER", False)
    if system.endswith("torch"):
        monkeypatch.delitem(sys.modules, "torch")
    for data, options in calls:
        with pytest.raises((IndexError, RuntimeError), match="row 150"):
            shardfeed.write(tmp_path / "a", data, num_workers=workers, **options)
        assert os.listdir(tmp_path) == []


def test_stop_iteration_in_hf_transform_is_reported(tmp_path):
    datasets = pytest.importorskip("datasets")
    data = datasets.Dataset.from_dict({"n": range(200)}).with_transform(
        lambda rows: {"n": [next(n for n in rows["n"] if n != 150)]}
    )
    with pytest.raises(RuntimeError, match="row 150"):
        shardfeed.write(tmp_path / "a", data)
    assert os.listdir(tmp_path) == []


def test_iterable_that_ends_early_raises_or_warns(tmp_path):
    with pytest.raises(RuntimeError, match="after 150 rows.*StopIteration"):
        shardfeed.write(tmp_path / "a", map(FailingDataset(StopIteration).row, range(200)))

    class Rows(FailingDataset):
        def __iter__(self):
            return iter(FailingGetitemDataset(self.error))

    with pytest.warns(UserWarning, match=r"only 150 rows, but len\(\) reports 200"):
        shardfeed.write(tmp_path / "a", Rows(IndexError))
    assert shardfeed.write(tmp_path / "b", map(FailingDataset(StopIteration).row, range(100))) == 100


class Reusing:
    """A dataset that overwrites and returns the same mutable objects for every row."""

    def __init__(self):
        self.row = {"array": np.zeros(1), "list": [[0]], "bytes": bytearray(1), "ints": array.array("i", [0])}
        self.row["tensor"] = pytest.importorskip("torch").zeros(1)
        self.row["image"] = pytest.importorskip("PIL.Image").new("L", (1, 1))

    def __len__(self):
        return 100

    def __getitem__(self, n):
        row = self.row
        row["n"] = row["array"][0] = row["list"][0][0] = row["bytes"][0] = row["ints"][0] = row["tensor"][0] = n
        row["image"].putpixel((0, 0), n)
        return row


@pytest.mark.parametrize("workers", [0, 2])
def test_objects_reused_across_rows_are_copied(tmp_path, workers):
    warnings.filterwarnings("ignore", "The transform is stateful.*Reusing")
    source = Reusing()
    calls = [(source, {}), (range(100), {"transform": source.__getitem__})]
    calls += [((source[n] for n in range(100)), options) for options in ({}, {"resume": True}, {"transform": dict})]
    for k, (data, options) in enumerate(calls):
        shardfeed.write(tmp_path / str(k), data, num_workers=workers, **options)
        rows = read_table(tmp_path / str(k)).to_pylist()
        pixels = [sys.modules["PIL.Image"].open(io.BytesIO(row.pop("image")["bytes"])).getpixel((0, 0)) for row in rows]
        assert pixels == list(range(100))
        assert rows == [
            {"array": [n], "list": [[n]], "bytes": bytes([n]), "ints": [n], "tensor": [n], "n": n} for n in range(100)
        ]


def test_dataclass_reused_across_rows_is_copied(tmp_path):
    row = dataclasses.make_dataclass("Row", ["n"])(0)

    def rows():
        for row.n in range(70):
            yield row

    shardfeed.write(tmp_path / "a", rows(), transform=dataclasses.asdict, num_workers=0)
    assert read_table(tmp_path / "a").to_pydict() == {"n": list(range(70))}


def test_images_from_iterator_are_not_reencoded(tmp_path):
    image = pytest.importorskip("PIL.Image")
    image.new("RGB", (8, 8), "red").save(tmp_path / "a.jpg")
    loaded = image.open(tmp_path / "a.jpg")
    loaded.load()
    with image.open(tmp_path / "a.jpg") as unread:
        shardfeed.write(tmp_path / "a", iter([loaded, unread]))
    assert [file["bytes"] for file in read_table(tmp_path / "a")["0"].to_pylist()] == [
        (tmp_path / "a.jpg").read_bytes()
    ] * 2


def test_failed_write_closes_source_iterator(tmp_path):
    ended = []

    class Rows:
        def __iter__(self):
            try:
                yield from [set()] * 1000
            finally:
                ended.append(True)

    with pytest.raises(ValueError, match="row 0: column '0': Cannot store a value of type set"):
        shardfeed.write(tmp_path / "a", Rows())
    assert ended


@pytest.mark.parametrize("mode", ["once", "resume"])
def test_failed_write_does_not_wait_for_forked_children(tmp_path, mode):
    """A failed write returns even if the source has forked a live child, such as a persistent DataLoader worker."""
    context = multiprocessing.get_context("fork")
    over = context.Event()
    child = context.Process(target=over.wait, args=[60])

    def rows():
        yield from range(100)
        child.start()
        yield set()

    with pytest.raises(ValueError, match="row 100"):
        write(tmp_path / "a", rows(), mode)
    assert child.is_alive()
    over.set()
    child.join()
