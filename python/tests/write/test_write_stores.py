"""write() produces the same output in object storage as in a local directory."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
import warnings
from contextlib import closing
from decimal import Decimal

import numpy as np
import pytest

import shardfeed
from shardfeed._writing import tasks
from shardfeed._writing.target import StatusWatcher
from stores import SECRET, az, gs, s3, versitygw  # noqa: F401
from test_write_executor import SerialExecutor, record_sample_seed

pa = pytest.importorskip("pyarrow")
pytestmark = pytest.mark.filterwarnings("error::UserWarning")

# ruff: noqa: F811


@pytest.fixture(autouse=True)
def temp(tmp_path, monkeypatch):
    """Use a new directory as TMPDIR, and check after the test that no upload files remain in it."""
    (tmp_path / "temp").mkdir()
    monkeypatch.setenv("TMPDIR", str(tmp_path / "temp"))
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    yield tmp_path / "temp"
    assert not list((tmp_path / "temp").glob("*shardfeed-upload*"))


def read_bucket_shards(bucket, prefix):
    """Return the contents of the shards under `prefix`, and assert that there are no stray objects."""
    objects = {key.removeprefix(f"{prefix}/"): content for key, content in bucket.objects(f"{prefix}/").items()}
    names = [shard["name"] for shard in json.loads(objects["index.json"])["shards"]]
    assert sorted(set(objects) - {"index.json", ".lengths", ".written"}) == names
    return [objects[name] for name in names]


def read_local_shards(folder):
    return [name.read_bytes() for name in sorted(folder.glob("*.arrow"))]


def concat_shards(shards):
    return pa.concat_tables(pa.ipc.open_file(shard).read_all() for shard in shards)


def make_widening_row(n):
    """Return row `n`, or None for every seventh row. The column types become wider at row 150."""
    return (
        None if n % 7 == 3 else {"x": n if n < 150 else n / 2, "ids": [n] * (2 if n < 150 else n % 3), "text": f"é{n}"}
    )


def make_csv_dataset(folder):
    (folder / "a.csv").write_text("n,label\n" + "".join(f"{n},{'ab'[n % 2]}\n" for n in range(200)))
    return shardfeed.Dataset(folder / "a.csv")


KINDS = {
    "iterator": (lambda _: filter(None, map(make_widening_row, range(200))), {}),
    "arrays": (lambda _: {"x": np.arange(600, dtype=np.int16).reshape(200, 3)}, {}),
    "tuples": (lambda _: [(n, b"a" * n) for n in range(200)], {"names": ["n", "bytes"], "resume": True}),
    "transform": (lambda _: range(200), {"transform": make_widening_row, "num_workers": 2}),
    "files": (make_csv_dataset, {"num_workers": 0}),
    "arrow": (
        lambda _: pa.table({"n": [None, *range(199)], "ok": [True, False] * 100, "ids": [[1, 2]] * 199 + [[]]}),
        {},
    ),
}


@pytest.mark.parametrize("kind", KINDS)
def test_s3_output_matches_local_output(tmp_path, s3, kind):
    make, options = KINDS[kind]
    prefix = "a b+é%41#/out"
    counts = [
        shardfeed.write(path, make(tmp_path), rows_per_shard=60, **options)
        for path in (tmp_path / "out", f"{s3.url}/{prefix}/")
    ]
    assert counts[0] == counts[1] == len(shardfeed.Dataset(f"{s3.url}/{prefix}"))
    assert read_bucket_shards(s3, prefix) == read_local_shards(tmp_path / "out")


def test_all_shards_of_arrow_table_share_one_schema(tmp_path, s3, monkeypatch):
    """Each shard is uploaded separately, but must use the column types inferred from the whole table."""

    def column_with_outlier(usual, rare, kind=None):
        return pa.array([usual] * 6 + [rare] + [usual] * 2, kind)

    table = pa.table(
        {
            "even": column_with_outlier([[1, 2]], [[3, 4], [5, 6]]),
            "uneven": column_with_outlier([[1, 2]], [[3, 4], [5]]),
            "rare": column_with_outlier([], [[1, 2, 3]]),
            "null": column_with_outlier(None, [[1.5], None]),
            "empty": column_with_outlier([[1]], [[]]),
            "deep": column_with_outlier([{"a": [[1], [2]]}], [None, {"a": [[1], [2, 3]]}]),
            "decimal": column_with_outlier(Decimal(2**60), Decimal(2**53 + 1), pa.decimal128(20)),
        }
    )
    shardfeed.write(tmp_path / "out", table)
    monkeypatch.setattr("shardfeed._writing.arrow.BLOCK_BYTES", 1)
    for part in 1, 0:
        shardfeed.write(f"{s3.url}/out", table, part=(part, 2), rows_per_shard=1)
        shardfeed.write(tmp_path / "parts", table, part=(part, 2))
    assert len(read_bucket_shards(s3, "out")) == len(table)
    assert (
        concat_shards(read_bucket_shards(s3, "out"))
        == concat_shards(read_local_shards(tmp_path / "parts"))
        == concat_shards(read_local_shards(tmp_path / "out"))
    )


def test_multi_part_write_to_s3_matches_local_output(tmp_path, s3):
    def write(path, part, transform=make_widening_row):
        return shardfeed.write(path, range(200), transform=transform, rows_per_shard=40, part=(part, 3), num_workers=0)

    url = f"{s3.url}/out"
    for part in 2, 0, 0, 1, 1:
        assert write(url, part) == write(tmp_path / "out", part)
        if part == 2:
            with pytest.raises(
                ValueError, match=f"{url} contains rows from a different write. The transform or the source has changed"
            ):
                write(url, 0, lambda n: make_widening_row(n + 1))
            with pytest.raises(Exception, match="unfinished"):
                shardfeed.Dataset(url)
    assert read_bucket_shards(s3, "out") == read_local_shards(tmp_path / "out")


PROGRAM = """
import os, sys, shardfeed

def transform(n):
    print(n, flush=True)
    if str(n) == os.environ.get("PAUSE_AT"):
        sys.stdin.readline()
    return [n] * (n % 5)

part = (0, 2) if sys.argv[2:] else None
options = dict(rows_per_shard=100, num_workers=0, part=part, resume="RESUME" in os.environ)
print(shardfeed.write(sys.argv[1], range(1000), transform=transform, **options))
"""


def start_writer(*arguments, **environment):
    """Start the writer script. If PAUSE_AT is passed, wait until the script pauses at that row."""
    pipes = {name: subprocess.PIPE for name in ("stdin", "stdout", "stderr")}
    process = subprocess.Popen(
        [sys.executable, "-c", PROGRAM, *arguments], env={**os.environ, **environment}, text=True, **pipes
    )
    if "PAUSE_AT" in environment:
        assert f"{environment['PAUSE_AT']}\n" in process.stdout
    return process


def finish_writer(process):
    """Let the writer script finish, and return the rows computed since its pause and the result of write()."""
    output, errors = process.communicate("\n")
    assert process.returncode == 0, errors
    *computed, result = map(int, output.split())
    return computed, result


def wait_for_rows(path, rows):
    with closing(StatusWatcher(path)) as watch:
        while sum(part.rows for part in watch.status().progress.values()) < rows:
            time.sleep(0.02)


def expected_shards(tmp_path):
    shardfeed.write(
        tmp_path / "expected", range(1000), transform=lambda n: [n] * (n % 5), rows_per_shard=100, num_workers=0
    )
    return read_local_shards(tmp_path / "expected")


@pytest.mark.skipif(sys.platform != "linux", reason="it finds the Go program in /proc")
def test_killed_s3_write_resumes_without_local_state(tmp_path, s3):
    url = f"{s3.url}/out"
    (tmp_path / "lost").mkdir()
    with start_writer(
        url, PAUSE_AT="700", TMPDIR=str(tmp_path / "lost"), SHARDFEED_CACHE=str(tmp_path / "lost/cache")
    ) as first:
        wait_for_rows(url, 600)
        assert len(list((tmp_path / "lost").rglob("*.arrow"))) <= 2
        with open(f"/proc/{first.pid}/task/{first.pid}/children") as children:
            pids = [*map(int, children.read().split()), first.pid]
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
    computed, result = finish_writer(start_writer(url, RESUME=""))
    assert result == 1000
    assert set(computed) == {*range(64), *range(600, 1000)}  # the verified first block, and the remaining rows
    assert read_bucket_shards(s3, "out") == expected_shards(tmp_path)


@pytest.mark.parametrize("kind, parts, random", [(list, 1, False), (iter, 1, False), (list, 2, False), (list, 2, True)])
def test_concurrent_duplicate_writes_to_s3_succeed(s3, monkeypatch, kind, parts, random):
    """A duplicate write runs to completion while the original is at row 70. Each row is still stored once."""

    def write(part=0):
        return shardfeed.write(
            f"{s3.url}/out", kind(range(200)), transform=transform, rows_per_shard=50, part=(part, parts), num_workers=0
        )

    def transform(n):
        if n == 70 and os.environ.pop("DOUBLE", None):
            assert write() == 200 // parts
        return {"n": n, "noise": os.urandom(8 * random)}

    monkeypatch.setenv("DOUBLE", "yes")
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "the transform")
        assert [write(part) for part in range(parts)] == [200 // parts] * parts
    assert concat_shards(read_bucket_shards(s3, "out"))["n"].to_pylist() == list(range(200))


def test_duplicate_local_writer_waits_for_first_writer(tmp_path):
    first = start_writer(tmp_path / "out", "part", PAUSE_AT="300")
    second = start_writer(tmp_path / "out", "part")
    assert "waiting because" in second.stderr.readline()
    assert finish_writer(first)[1] == finish_writer(second)[1] == 500


@pytest.mark.parametrize("options", [{}, {"transform": lambda n: n, "num_workers": 0}, {"resume": True}])
def test_failed_s3_write_leaves_objects_only_if_resumable(s3, options):
    def rows(end):
        yield from range(end)
        if end < 500:
            raise KeyError("a bad row")

    with pytest.raises(KeyError, match="a bad row"):
        shardfeed.write(f"{s3.url}/out", rows(400), rows_per_shard=50, **options)
    assert bool(s3.objects()) == ("resume" in options)
    assert shardfeed.write(f"{s3.url}/out", rows(500), rows_per_shard=50, **options) == 500
    assert concat_shards(read_bucket_shards(s3, "out"))["0"].to_pylist() == list(range(500))


def test_unwritable_s3_target_fails_before_transform_runs(s3, monkeypatch):
    def assert_write_fails(url, kind, text, **options):
        with pytest.raises(kind, match=text) as caught:
            shardfeed.write(
                url, range(3), transform=lambda n: pytest.fail("the transform has run"), num_workers=0, **options
            )
        assert url in str(caught.value) and SECRET not in str(caught.value)

    s3.put("taken/notes.txt", b"mine")
    shardfeed.write(f"{s3.url}/done", [1, 2])
    before = s3.objects()
    for options in {}, {"resume": True}:
        assert_write_fails(f"{s3.url}/taken", FileExistsError, "choose a different prefix", **options)
        assert_write_fails(f"{s3.url}/done", FileExistsError, "choose a different prefix", **options)
    with pytest.raises((OSError, ValueError)) as caught:
        shardfeed.write(s3.url.replace("//", f"//key:{SECRET}@"), [1, 2])
    assert SECRET not in str(caught.value)
    assert_write_fails("s3://no-such-bucket/out", OSError, "bucket")
    with versitygw(s3.folder.parent, "--readonly") as address, monkeypatch.context() as patch:
        patch.setenv("AWS_ENDPOINT_URL", f"http://{address}")
        assert_write_fails(f"{s3.url}/out", PermissionError, "write")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    assert_write_fails(f"{s3.url}/out", PermissionError, "credentials|key")
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    assert_write_fails(f"{s3.url}/out", PermissionError, "credentials")
    assert s3.objects() == before


def test_new_worker_fails_fast_if_s3_is_unreachable(s3, monkeypatch):
    def write(executor):
        shardfeed.write(
            f"{s3.url}/out", list(range(140)), transform=record_sample_seed, executor=executor, tasks=2, resume=True
        )

    with pytest.raises(RuntimeError, match="The executor failed to complete"):
        write(SerialExecutor(dies_at=1))
    monkeypatch.setattr(tasks, "_code_hashes", {})
    with socket.socket() as non_listening:
        non_listening.bind(("127.0.0.1", 0))
        endpoint = "http://{}:{}".format(*non_listening.getsockname())
        with pytest.raises(OSError, match=f"{s3.url}.*refused") as raised:
            write(SerialExecutor(before=lambda task: monkeypatch.setenv("AWS_ENDPOINT_URL", endpoint)))
    assert "stopped retrying after the timeout" not in str(raised.value)


@pytest.mark.parametrize("name", ["/data", "a/../b", "part-*", "data?X-Amz-Signature=secret"])
def test_malformed_url_raises_value_error(s3, name):
    with pytest.raises(ValueError, match="s3://") as raised:
        shardfeed.write(f"{s3.url}/{name}", {"n": [1]})
    assert "secret" not in str(raised.value)


def test_url_without_bucket_is_rejected(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ValueError, match="s3://; specify a bucket"):
        shardfeed.write("s3://", {"n": [1]})
    assert not (tmp_path / "s3:").exists()


def test_output_inside_source_prefix_is_rejected(s3):
    s3.put("raw/a.jsonl", b'{"n": 1}\n')
    raw = f"{s3.url}/raw"
    for source in raw, f"{raw}/*", f"{raw}/**/*", shardfeed.Stream(f"{raw}/"), shardfeed.Dataset(raw).select([0]):
        with pytest.raises(ValueError, match="raw/out is inside source"):
            shardfeed.write(f"{raw}/out", source)
    assert list(s3.objects()) == ["raw/a.jsonl"]
    assert shardfeed.write(f"{raw}/out", f"{raw}/*.jsonl", num_workers=0) == 1


@pytest.mark.parametrize("store", ["gs", "az"])
def test_write_to_gcs_and_azure(request, store):
    url = f"{request.getfixturevalue(store)}/out"
    for part in 1, 0:
        shardfeed.write(url, range(200), transform=make_widening_row, rows_per_shard=60, part=(part, 2), num_workers=0)
    assert [row["x"] for row in shardfeed.Dataset(url)] == [
        row["x"] for row in map(make_widening_row, range(200)) if row
    ]
