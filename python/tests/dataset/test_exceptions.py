"""Tests that opening bad data raises the documented exception type, and quotes user input verbatim."""

import gzip
import http.server
import re
import shutil
import threading
from pathlib import Path

import pytest

from shardfeed import Dataset, Loader

FILES = Path(__file__).parents[3] / "internal/compat/testdata/462510b"


def get_open_error(path, **options):
    """Assert that Dataset and Loader raise the same exception type for path, and return Loader's exception."""
    errors = []
    for make in Dataset, lambda *given, **more: Loader(*given, as_="numpy", **more):
        with pytest.raises((OSError, ValueError)) as error:
            make(path, **options)
        errors.append(error.value)
    assert type(errors[0]) is type(errors[1])
    return errors[1]


@pytest.mark.parametrize("name", ["a.parquet", "*.nope", "{a,b}.csv", "**/*.csv", ""])
def test_missing_path_raises_file_not_found_error(tmp_path, name):
    assert type(get_open_error(tmp_path / name)) is FileNotFoundError


@pytest.mark.parametrize("status, kind", [(404, FileNotFoundError), (403, OSError), (500, OSError)])
def test_http_error_status_maps_to_exception_type(status, kind):
    class ErrorStatusHandler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_error(status)

        do_HEAD = do_GET

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), ErrorStatusHandler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        error = get_open_error(f"http://127.0.0.1:{server.server_port}/a.parquet")
        server.shutdown()
    assert type(error) is kind and str(status) in str(error)


@pytest.mark.parametrize(
    "name",
    [
        "data/table.parquet",
        "data/table.arrow",
        "data/arrays.npz",
        "data/flat.npy",
        "data/webdataset/train-1.tar.gz",
        "indexes/text.index",
    ],
)
def test_truncated_binary_file_raises_os_error(tmp_path, name):
    content = (FILES / name).read_bytes()
    file = tmp_path / (FILES / name).name
    file.write_bytes(content[: len(content) * 3 // 4])
    assert type(get_open_error(file)) is OSError


@pytest.mark.parametrize("name, line", [("a.jsonl.gz", '{"a": %d}\n'), ("a.csv.gz", "%d,7.5\n")])
def test_truncated_gzip_text_file_raises_os_error(tmp_path, name, line):
    (tmp_path / name).write_bytes(gzip.compress("".join(line % i for i in range(50_000)).encode())[:-1000])
    assert type(get_open_error(tmp_path / name)) is OSError


@pytest.mark.parametrize("name", ["part-00001.arrow", "index.json"])
def test_truncated_shard_or_manifest_raises_os_error(tmp_path, name):
    folder = shutil.copytree(FILES / "shards", tmp_path / "shards")
    (folder / name).write_bytes((folder / name).read_bytes()[:300])
    assert type(get_open_error(folder)) is OSError


@pytest.mark.parametrize(
    "name, options",
    [
        ("table.parquet", {"columns": ["nope"]}),
        ("table.arrow", {"columns": ["nope"]}),
        ("people", {"csv": {"nope": 1}}),
        ("people", {"types": {"city": "int64"}}),
        ("nested.json", {"field": "nope"}),
        ("marked", {}),
        ("bad.jsonl", {}),
        ("{a", {}),
    ],
)
def test_options_incompatible_with_data_raise_value_error(name, options):
    assert type(get_open_error(FILES / "data" / name, **options)) is ValueError


@pytest.mark.parametrize("name", ["Images.Train/a.csv", "Options.Fill", "my Config.Seed data", "Options.SkipBad.csv"])
def test_errors_quote_user_supplied_names_verbatim(tmp_path, monkeypatch, name):
    """A path or column name that resembles a Go option name is not rewritten in error messages."""
    monkeypatch.chdir(tmp_path)
    assert name in str(get_open_error(name))
    (tmp_path / "a.csv").write_text("x\n1\n")
    assert re.search(f'no column "{re.escape(name)}"', str(get_open_error("a.csv", columns=[name])))
