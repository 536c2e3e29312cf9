"""Tests that Loader batches and Dataset rows share a cache entry whenever sharing preserves their values."""

import datetime
import decimal
import subprocess
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest

from shardfeed import Dataset, Loader, write

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
feather = pytest.importorskip("pyarrow.feather")

FLAT = {
    "id": [1, 2],
    "score": pa.array([0.5, None], pa.float32()),
    "good": [True, False],
    "text": ["a", None],
    "long": pa.array(["a", "b"], pa.large_string()),
    "city": pa.array(["x", "y"]).dictionary_encode(),
    "raw": [b"a", b""],
    "ids": [[1, 2], [3]],
}
OTHERS = {
    "struct": [{"a": 1}, {"a": 2}],
    "time": pa.array([1, 2], pa.timestamp("ms", "Europe/Oslo")),
    "duration": [datetime.timedelta(1)] * 2,
    "decimal": [decimal.Decimal("1.10")] * 2,
    "words": [["a"], ["b", "c"]],
}


def read_rows(path):
    return list(Dataset(str(path)))


def read_batches(path):
    with Loader(str(path), 2, shuffle=False, as_="numpy", fill=0, pad={"ids": 0}) as loader:
        return [repr(dict(batch)) for batch in loader]


@pytest.fixture
def entries(tmp_path, monkeypatch):
    """Return a function that counts the cache entries created by reading a file as both rows and batches.

    It tries both read orders, each with an empty cache, checks that the values agree, and returns the two counts.
    """

    def count_cache_entries(path, table):
        results, counts = [], []
        for order in (read_rows, read_batches), (read_batches, read_rows):
            cache = tmp_path / order[0].__name__
            monkeypatch.setenv("SHARDFEED_CACHE", str(cache))
            results.append({read: read(path) for read in order})
            counts.append(len(list(cache.rglob("about.json"))))
        assert repr(results[0][read_rows]) == repr(results[1][read_rows])
        assert results[0][read_batches] == results[1][read_batches]
        assert pa.Table.from_pylist(results[0][read_rows], table.schema).to_pylist() == table.to_pylist()
        return counts

    return count_cache_entries


@pytest.fixture
def url(tmp_path):
    """Serve tmp_path over HTTP, and yield the base URL."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=str(tmp_path))) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def write_compressed(table, path):
    (pq.write_table if path.suffix == ".parquet" else feather.write_feather)(table, path, compression="zstd")


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow"])
@pytest.mark.parametrize("way", ["local", "remote", "indexed"])
def test_rows_and_batches_share_cache_entry_for_flat_columns(tmp_path, entries, url, command, name, way):
    write_compressed(pa.table(FLAT), tmp_path / name)
    paths = {"local": tmp_path / name, "remote": f"{url}/{name}", "indexed": tmp_path / "a.index"}
    if way == "indexed":
        subprocess.run([command, "index", tmp_path / name, "--out", paths[way]], check=True)
    assert entries(paths[way], pa.table(FLAT)) == [1, 1]


def test_rows_and_batches_share_cache_entry_for_remote_shard(tmp_path, entries, url):
    table = pa.table(FLAT).select(["id", "text", "ids"])
    write(str(tmp_path / "out"), table.to_pylist(), num_workers=0)
    (shard,) = (tmp_path / "out").glob("*.arrow")
    assert entries(f"{url}/out/{shard.name}", table) == [1, 1]


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow"])
@pytest.mark.parametrize("other", OTHERS)
def test_complex_types_cache_rows_and_batches_separately(tmp_path, entries, name, other):
    table = pa.table({**FLAT, other: OTHERS[other]})
    write_compressed(table, tmp_path / name)
    assert entries(tmp_path / name, table) == [2, 2]


def test_fixed_size_lists_cache_rows_and_batches_separately(tmp_path, entries):
    table = pa.table({**FLAT, "vector": pa.array([[1, 2], [3, 4]], pa.list_(pa.float32(), 2))})
    write_compressed(table, tmp_path / "a.parquet")
    assert entries(tmp_path / "a.parquet", table) == [2, 2]


def test_write_reuses_cache_entry_created_by_loader(tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    write_compressed(pa.table(FLAT), tmp_path / "a.parquet")
    right = read_batches(tmp_path / "a.parquet")
    write(str(tmp_path / "out"), Dataset(str(tmp_path / "a.parquet")).select([0, 1]), num_workers=0)
    assert read_batches(tmp_path / "out") == right
    assert len(list((tmp_path / "cache").rglob("about.json"))) == 1
