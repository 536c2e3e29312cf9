"""Tests that a Dataset stays bound to the files that existed when it was created."""

import functools
import http.server
import io
import os
import pickle
import subprocess
import threading
import warnings

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image

from shardfeed import Dataset, Loader, concat, mix
from shardfeed._data.files import common_prefix


def write_ids(path, first, end):
    """Write a table whose "id" column is range(first, end). The path's extension selects the file format."""
    path.parent.mkdir(parents=True, exist_ok=True)
    table = pa.table({"id": range(first, end)})
    if path.suffix == ".parquet":
        pq.write_table(table, path)
    elif path.suffix == ".arrow":
        with pa.ipc.new_file(path, table.schema) as writer:
            writer.write_table(table)
    else:
        path.write_text("id\n" + "".join(f"{i}\n" for i in range(first, end)))
    return path


def read_ids(data, **options):
    return [i for batch in Loader(data, 64, shuffle=False, as_="numpy", **options) for i in batch["id"].tolist()]


@pytest.mark.parametrize("extension", ["parquet", "arrow", "csv"])
@pytest.mark.parametrize("pattern", ["", "*/part.*"])
def test_file_added_after_dataset_creation_is_ignored(tmp_path, extension, pattern):
    write_ids(tmp_path / f"a/part.{extension}", 0, 50)
    write_ids(tmp_path / f"c/part.{extension}", 50, 100)
    data = Dataset(tmp_path / pattern)
    train, test = data.split(0.9)
    even = data.select(data.column("id") % 2 == 0)
    joined = concat([tmp_path / pattern, tmp_path / f"a/part.{extension}"])
    loader = Loader(tmp_path / pattern, 200, as_="numpy")
    trained = read_ids(train)

    write_ids(tmp_path / f"b/part.{extension}", 100, 110)
    with pytest.warns(UserWarning, match=f"added after the Dataset.*b/part.{extension}"):
        assert sorted(trained + read_ids(test)) == list(range(100))
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        assert (
            read_ids(even)
            == read_ids(even, transform=dict, num_workers=0)
            == even.column("id").tolist()
            == list(range(0, 100, 2))
        )
        assert read_ids(joined) == [*range(100), *range(50)]
        assert pickle.loads(pickle.dumps(data))[50] == loader.dataset[50] == {"id": 50}
        assert len(next(iter(pickle.loads(pickle.dumps(Loader(data, 200, as_="numpy")))))["id"]) == 100
        assert len(mix([data, data], [1, 1])) == 200
    assert len(Dataset(tmp_path / pattern)) == 110


@pytest.mark.filterwarnings("ignore:.*added after")
def test_new_class_or_split_directory_is_ignored_after_open(tmp_path):
    def write_image(name):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        Image.new("RGB", (2, 2)).save(tmp_path / name)

    write_image("cat/0.png")
    write_image("dog/0.png")
    data = Dataset(tmp_path)
    write_image("ant/0.png")
    write_image("test/0.png")
    loader = Loader(data, 4, shuffle=False, as_="numpy")
    assert next(iter(loader))["label"].tolist() == [0, 1] and data.classes == ["cat", "dog"]


@pytest.mark.filterwarnings("error")
def test_changes_to_unrelated_files_are_ignored(tmp_path, monkeypatch):
    write_ids(tmp_path / "data/train.parquet", 0, 5)
    write_ids(tmp_path / "data/test.parquet", 5, 8)
    (tmp_path / "data/README.md").write_text("one")
    monkeypatch.chdir(tmp_path)
    data = Dataset("./data", split="train")
    (tmp_path / "data/README.md").write_text("another")
    (tmp_path / "data/run.log").write_text("a log")
    write_ids(tmp_path / "data/test.parquet", 5, 9)
    monkeypatch.chdir(tmp_path / "data")
    assert read_ids(concat([Dataset("test.parquet"), data])) == [5, 6, 7, 8, 0, 1, 2, 3, 4]
    assert read_ids(data, split="test") == [5, 6, 7, 8]


def test_modified_or_deleted_file_raises(tmp_path):
    write_ids(tmp_path / "a.csv", 10, 50)
    file = write_ids(tmp_path / "b.csv", 50, 70)
    _, test = Dataset(tmp_path).split(0.5)
    os.utime(write_ids(file, 70, 90), (1, 1))  # the file size is unchanged
    with pytest.raises(OSError, match="b.csv has changed.*recreate the Dataset"):
        Loader(test)
    file.unlink()
    with pytest.raises(OSError, match="is missing files"):
        test[0]


def test_dataset_raises_if_its_index_file_changes(tmp_path, command):
    def build_index():
        subprocess.run([command, "index", tmp_path / "data", "--out", tmp_path / "data.index"], check=True)

    write_ids(tmp_path / "data/b.csv", 0, 20)
    build_index()
    _, test = Dataset(tmp_path / "data.index").split(0.5)
    before = read_ids(test)
    write_ids(tmp_path / "data/a.csv", 20, 30)
    assert read_ids(test) == before
    build_index()
    with pytest.raises(OSError, match="data.index has changed"):
        read_ids(test)


def test_replaced_remote_file_raises(tmp_path):
    file = write_ids(tmp_path / "a.csv", 10, 50)
    with http.server.ThreadingHTTPServer(
        ("127.0.0.1", 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    ) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        data = Dataset(f"http://127.0.0.1:{server.server_port}/a.csv").select([0])
        assert read_ids(data) == [10]
        os.utime(write_ids(file, 50, 90), (1, 1))
        with pytest.raises(OSError, match="a.csv has changed"):
            read_ids(data)
        server.shutdown()


def test_pickle_from_older_release_still_loads(tmp_path):
    """A Loader still works if its pickle lacks the file snapshot and warning state, as in release 462510b."""

    class OldReleaseUnpickler(pickle.Unpickler):
        def load(self):
            loader = super().load()
            files = loader._reader.source.files
            for each in loader._runner, files, *files._of:
                for name in "_snapshot", "warned", "_warned", "_epochs":
                    vars(each).pop(name, None)
            return loader

    data = Dataset(write_ids(tmp_path / "a.csv", 0, 4)).select([3, 1])
    loader = OldReleaseUnpickler(
        io.BytesIO(pickle.dumps(Loader(data, 2, shuffle=False, transform=dict, as_="numpy")))
    ).load()
    assert [batch["id"].tolist() for batch in loader] == [[3, 1]]


@pytest.mark.parametrize(
    "names, prefix", [([], ""), (["ab", "a", "abc"], "a"), (["part-10", "part-2"], "part-"), (["a", "b"], "")]
)
def test_common_prefix(names, prefix):
    assert common_prefix(names) == prefix
