"""Tests of shardfeed.write. Arrow reads the values back, and the Go program verifies the shards."""

import io
import json
import os
import subprocess
import sys
import time

import numpy as np
import pytest

import shardfeed
from shardfeed import _command

pa = pytest.importorskip("pyarrow")


def read(path):
    """Return the columns as lists, after the Go program has read the shards."""
    subprocess.run([_command.path(), "verify", path], check=True, stdout=subprocess.DEVNULL)
    shards = sorted(path.glob("*.arrow"))
    return pa.concat_tables(pa.ipc.open_file(pa.memory_map(str(s))).read_all() for s in shards)


def rows(n):
    for i in range(n):
        yield {"image": np.full((2, 3), i, np.uint8), "label": i, "score": i / 2, "text": f"ä{i}", "raw": bytes(i % 3)}


def test_dicts(tmp_path):
    assert shardfeed.write(tmp_path / "a", rows(200), rows_per_shard=90) == 200
    assert len(list((tmp_path / "a").glob("part-*.arrow"))) == 3
    table = read(tmp_path / "a")
    assert [str(t) for t in table.schema.types[1:]] == ["int64", "double", "string", "binary"]
    want = [{**row, "image": row["image"].tolist()} for row in rows(200)]
    assert table.to_pylist() == want


def test_tuples(tmp_path):
    data = [(np.float16(i), [i, i + 1], True) for i in range(3)]
    shardfeed.write(tmp_path / "a", data, names=["x", "y", "z"])
    assert read(tmp_path / "a").to_pylist()[2] == {"x": 2, "y": [2, 3], "z": 1}
    shardfeed.write(tmp_path / "b", data)
    assert read(tmp_path / "b").column_names == ["0", "1", "2"]
    shardfeed.write(tmp_path / "c", np.arange(5))
    assert read(tmp_path / "c").to_pydict() == {"0": [0, 1, 2, 3, 4]}


def test_arrays(tmp_path):
    x = np.random.default_rng(0).normal(size=(70_000, 3, 5)).astype(np.float32)
    assert shardfeed.write(tmp_path / "a", {"x": x[:, :, ::2], "text": ["a"] * 70_000}) == 70_000
    assert shardfeed.write(tmp_path / "b", (x[:, :, ::2], np.arange(70_000)), names=["x", "y"]) == 70_000
    for name in "ab":
        values = read(tmp_path / name)["x"].combine_chunks().flatten().flatten()
        assert np.array_equal(values.to_numpy().reshape(-1, 3, 3), x[:, :, ::2])


# All rows have the same length at first. Then the column becomes ragged.
@pytest.mark.parametrize("change", [1, 64, 500])
def test_lengths_that_change_late(tmp_path, change):
    data = [{"ids": np.arange(i, i + (4 if i < change else i % 5), dtype=np.int32), "n": i} for i in range(600)]
    shardfeed.write(tmp_path / "a", iter(data), rows_per_shard=100)
    assert read(tmp_path / "a").to_pylist() == [{"ids": row["ids"].tolist(), "n": row["n"]} for row in data]


def test_arrow(tmp_path):
    lists = pa.array([[[1, 2], [3, 4]], [[5, 6], [7, 8]]], pa.list_(pa.list_(pa.int16())))
    table = pa.table({"x": lists, "s": ["a", "bc"], "t": pa.array(["p", "p"]).dictionary_encode(), "ids": [[1], [2, 3]], "ok": [True, False]})
    table = pa.concat_tables([table] * 300)[1:]
    assert shardfeed.write(tmp_path / "a", table) == 599
    got = read(tmp_path / "a")
    assert str(got.schema.field("x").type).startswith("fixed_size_list")
    assert got.to_pylist() == table.to_pylist()


def inspect(path, *flags):
    about = json.loads(subprocess.check_output([_command.path(), "inspect", "--json", "--digest", path, *flags]))
    # The count of nulls depends on whether the values below a null list are null, too.
    return about["rows"], [{**column, "nulls": "nulls" in column} for column in about["columns"]]


ARROW_COLUMNS = {
    "nulls": pa.array([1, None, 3]),
    "null booleans": pa.array([True, None, False]),
    "null text": pa.array(["a", None, ""]),
    "null lists": pa.array([[1, 2], None, [3, 4]]),
    "nulls in lists": pa.array([[1, None], None, [None, 4, 5]]),
    "nulls in tensors": pa.array([[1, None], None, [None, None]], pa.list_(pa.int16(), 2)),
    "null lists in lists": pa.array([[[1, 2], None], [[None, 3]], []], pa.list_(pa.list_(pa.int8(), 2))),
    "struct": pa.array([{"a": 1, "b": {"c": "x", "d": True}}, None, {"a": None, "b": {"c": "y", "d": False}}]),
    "messages": pa.array([[{"role": "user", "n": 1}], [], [{"role": "a", "n": 2}, {"role": "b", "n": 3}]]),
    "string lists": pa.array([["a", "b"], [], ["c", None]]),
    "uneven lists": pa.array([[[1], [2, 3]], [[4], []], [[5], [6]]]),
    "timestamp": pa.array([1, 2, None], pa.timestamp("us", "UTC")),
    "date": pa.array([1, 2, 3], pa.date32()),
    "dictionary": pa.array(["p", None, "q"]).dictionary_encode(),
    "decimal": pa.array([1, 2, 3], pa.decimal128(5, 2)),
    "map": pa.array([[("a", 1)], [], None], pa.map_(pa.string(), pa.int8())),
    "view": pa.array(["a", "b" * 40, None], pa.string_view()),
}


@pytest.mark.parametrize("names", [[name] for name in ARROW_COLUMNS] + [list(ARROW_COLUMNS)], ids=lambda names: "all" if names[1:] else names[0])
def test_arrow_reads_like_its_file(tmp_path, monkeypatch, names):
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    table = pa.concat_tables([pa.table({name: ARROW_COLUMNS[name] for name in names})] * 5)[1:]
    with pa.ipc.new_file(str(tmp_path / "table.arrow"), table.schema) as file:
        file.write_table(table)
    out = tmp_path / "{a,b} [1]" / "out"
    assert shardfeed.write(out, table, rows_per_shard=4) == 14
    assert os.listdir(out.parent) == ["out"]
    for flags in [[]] + [[f"--fill={name}=1"] for name in names if name.startswith("null")]:
        assert inspect(out, *flags) == inspect(tmp_path / "table.arrow", *flags)
    for name in names:
        if name.startswith("nulls"):
            assert read(out)[name].to_pylist() == table[name].to_pylist()


def test_data_frame(tmp_path):
    pandas = pytest.importorskip("pandas")
    frame = pandas.DataFrame({"x": [1.5, np.nan], "dtype": pandas.Categorical(["a", None]), "ok": [True, False]})
    shardfeed.write(tmp_path / "a", frame)
    assert read(tmp_path / "a").to_pydict() == {"x": [1.5, None], "dtype": ["a", None], "ok": [True, False]}
    assert read(tmp_path / "a")["ok"].type == pa.bool_()
    shardfeed.write(tmp_path / "b", frame["ok"])
    assert read(tmp_path / "b").equals(pa.table({"0": [True, False]}))


def test_arrow_files_by_path(tmp_path):
    (tmp_path / "photo").write_bytes(b"pixels")
    files = [{"path": str(tmp_path / "photo"), "bytes": None}, {"path": None, "bytes": b"more"}] * 150
    shardfeed.write(tmp_path / "a", pa.table({"image": files}))
    assert [file["bytes"] for file in pa.ipc.open_file(tmp_path / "a/part-00000.arrow").read_all()["image"].to_pylist()] == [b"pixels", b"more"] * 150
    # The first block is sent before the error. It must not become a folder.
    with pytest.raises(ValueError, match=r"row 300, column 'image': .*missing"):
        shardfeed.write(tmp_path / "b", pa.table({"image": [*files, {"path": str(tmp_path / "missing")}]}))
    assert sorted(os.listdir(tmp_path)) == ["a", "photo"]


def test_images(tmp_path):
    image = pytest.importorskip("PIL.Image")
    pixels = np.random.default_rng(0).integers(0, 255, (8, 9, 3), np.uint8)
    image.fromarray(pixels).save(tmp_path / "photo.jpg")
    jpeg = (tmp_path / "photo.jpg").read_bytes()
    loaded, changed = image.open(tmp_path / "photo.jpg"), image.open(io.BytesIO(jpeg))
    loaded.load()
    changed.putpixel((0, 0), (1, 2, 3))
    data = [{"image": i} for i in [image.open(tmp_path / "photo.jpg"), loaded, changed, image.fromarray(pixels)]]
    shardfeed.write(tmp_path / "a", data)
    table = read(tmp_path / "a")
    first, second, third, fourth = [i["bytes"] for i in table["image"].to_pylist()]
    assert first == second == jpeg
    assert third[1:4] == fourth[1:4] == b"PNG"
    assert image.open(io.BytesIO(third)).getpixel((0, 0)) == (1, 2, 3)
    assert np.array_equal(np.asarray(image.open(io.BytesIO(fourth))), pixels)
    assert json.loads(table.schema.metadata[b"huggingface"])["info"]["features"] == {"image": {"_type": "Image"}}


def test_datasets(tmp_path):
    datasets = pytest.importorskip("datasets")
    image = pytest.importorskip("PIL.Image")
    features = datasets.Features(
        {"image": datasets.Image(), "x": datasets.Array2D((2, 2), "uint8"), "label": datasets.ClassLabel(names=["cat", "dog"])}
    )
    data = {"image": [image.new("L", (3, 3), i) for i in range(9)], "x": [[[i, 1], [2, 3]] for i in range(9)], "label": [i % 2 for i in range(9)]}
    shardfeed.write(tmp_path / "a", datasets.Dataset.from_dict(data, features=features).select([8, 1]))
    table = read(tmp_path / "a")
    assert table["x"].to_pylist() == [[[8, 1], [2, 3]], [[1, 1], [2, 3]]]
    assert table["label"].to_pylist() == [0, 1]
    assert image.open(io.BytesIO(table["image"][0].as_py()["bytes"])).getpixel((0, 0)) == 8
    assert json.loads(table.schema.metadata[b"huggingface"])["info"]["features"]["label"]["names"] == ["cat", "dog"]


class Squares:
    """A map-style data set: it has no __iter__, and doesn't end with an IndexError."""

    def __len__(self):
        return 300

    def __getitem__(self, i):
        if i == 299 and getattr(self, "bad", False):
            return None
        return os.getpid(), i * i


@pytest.mark.parametrize("workers", [None, 0, 2])
def test_map_style(tmp_path, workers):
    torch = pytest.importorskip("torch")
    shardfeed.write(tmp_path / "a", Squares(), names=["pid", "square"], num_workers=workers)
    table = read(tmp_path / "a")
    assert table["square"].to_pylist() == [i * i for i in range(300)]
    assert (os.getpid() in table["pid"].to_pylist()) == (not workers)
    bad = Squares()
    bad.bad = True
    with pytest.raises(ValueError, match="row 299: "):
        shardfeed.write(tmp_path / "b", bad, num_workers=workers)
    assert os.listdir(tmp_path) == ["a"]
    with pytest.raises(ValueError, match="complex64"):
        shardfeed.write(tmp_path / "b", [torch.zeros(3, dtype=torch.complex64)])
    shardfeed.write(tmp_path / "c", torch.utils.data.TensorDataset(torch.ones(3, 2, requires_grad=True), torch.arange(3)))
    assert read(tmp_path / "c").to_pylist()[2] == {"0": [1, 1], "1": 2}


@pytest.mark.parametrize(
    "data, problem",
    [
        ([], "empty dataset"),
        (pa.table({"x": [1]})[:0], "empty dataset"),
        (pa.table([[1], [2]], names=["x", "x"]), "the table: .*duplicate column name"),
        ([{"x": 1}, {"x": {1}}], "row 1: column 'x': Cannot store a value of type set"),
        ([{"x": 1}, {"x": "a"}], "row 1: column .x. is text, but was int64 in earlier rows"),
        (({"x": "a" if i < 99 else b"a"} for i in range(200)), "row 99: column .x. is bytes, but was text in earlier rows"),
        (({"x": 1 if i < 128 else "a"} for i in range(200)), 'row 128: column "x" is text, but was int64 in earlier rows'),
        ([{"x": 1}, {}], "row 1: The row has no columns"),
        ([(1, 2)] * 64 + [(1,)], "row 64 has columns"),
        ([(1, 2), (1,)], "row 1: "),
        ([np.zeros((2, 3)), np.zeros((2, 3, 1))], "row 1: column .0. has shape"),
        ([{"x": {"y": 1j}}], "row 0: column 'x': Cannot store a value of type complex"),
        ({"x": [1, 2], "y": [1]}, "must have the same length"),
    ],
)
def test_bad_rows(tmp_path, data, problem):
    with pytest.raises(ValueError, match=problem):
        shardfeed.write(tmp_path / "a", data)
    assert os.listdir(tmp_path) == []


def test_existing_folder(tmp_path):
    (tmp_path / "a").mkdir()
    shardfeed.write(tmp_path / "a", [1])
    with pytest.raises(FileExistsError, match="choose a different directory"):
        shardfeed.write(tmp_path / "a", [1])
    (tmp_path / "file").write_text("")
    with pytest.raises(OSError, match="file"):  # from the Go program
        shardfeed.write(tmp_path / "file" / "a", [1])


# If Python is killed, the Go program removes what it has written.
def test_killed(tmp_path):
    program = "import shardfeed, sys, time, itertools\nshardfeed.write(sys.argv[1], (i if i < 9999 else time.sleep(99) for i in itertools.count()))"
    python = subprocess.Popen([sys.executable, "-c", program, str(tmp_path / "a")])
    wait_for(lambda: os.listdir(tmp_path))
    python.kill()
    python.wait()
    wait_for(lambda: not os.listdir(tmp_path))


def wait_for(condition):
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.01)


def test_loader_reads_images(tmp_path):
    picture = pytest.importorskip("PIL.Image").new("L", (6, 5), 7)
    shardfeed.write(tmp_path / "data", [{"image": picture, "label": n} for n in range(8)])
    batch = next(iter(shardfeed.Loader(tmp_path / "data", batch_size=8, as_="numpy")))
    assert batch["image"].shape == (8, 5, 6, 3) and (batch["image"] == 7).all()
