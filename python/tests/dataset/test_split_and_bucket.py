"""Tests of splitting by shard, bucketing by explicit lengths, and the memory use of per-row arguments."""

import functools
import http.server
import pickle
import re
import subprocess
import threading
import tracemalloc
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from pyarrow import feather

import shardfeed
from shardfeed import Dataset, Loader, mix
from shardfeed._data import operations


def read_ids(dataset, **options):
    return [i for batch in Loader(dataset, 64, as_="numpy", **options) for i in batch["id"].tolist()]


def same(row):
    """Return the input unchanged."""
    return row


def test_split_by_shard_downloads_only_the_needed_files(tmp_path, command, monkeypatch):
    for k in range(10):
        pq.write_table(pa.table({"id": range(100 * k, 100 * k + 100)}), tmp_path / f"{k}.parquet")
    fetched = set()

    class RecordingHandler(http.server.SimpleHTTPRequestHandler):
        def log_request(self, *args):
            if self.command == "GET" and self.path.endswith(".parquet"):
                fetched.add(int(self.path[1]))

    subprocess.run([command, "index", tmp_path, "--out", tmp_path / "all.index"], check=True)
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    with http.server.ThreadingHTTPServer(
        ("127.0.0.1", 0), functools.partial(RecordingHandler, directory=tmp_path)
    ) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            train, test = Dataset(f"http://127.0.0.1:{server.server_port}/all.index").split(0.8, seed=3, by="shard")
            tested = read_ids(pickle.loads(pickle.dumps(test)))
            assert len(tested) == 200 and fetched == {i // 100 for i in tested}
            assert sorted(read_ids(train, order="streaming") + tested) == list(range(1000))
        finally:
            server.shutdown()
    local = Dataset(tmp_path / "*.parquet")
    assert local.split(0.8, seed=3, by="shard")[1].column("id").tolist() == sorted(tested)
    with pytest.warns(UserWarning, match="10% of the rows instead of 1%"):
        local.split(0.99, by="shard")
    for options, words in (
        ({"by": "file"}, '"row" or "shard"'),
        ({"by": "shard", "stratify": "id"}, "cannot be combined"),
    ):
        with pytest.raises(ValueError, match=words):
            local.split(0.5, **options)


def test_split_by_shards_is_the_same_for_rows_and_batches(tmp_path):
    """split(by="shard") partitions the rows identically whether they are read as rows or as batches.

    Tiny files are merged into shards by their share of the total size. With a compressed struct column, that share
    differs between the two ways of reading.
    """
    ones = np.ones(200_000)
    table = pa.table({"id": np.arange(len(ones)) % 20, "s": pa.StructArray.from_arrays([ones] * 4, list("abcd"))})
    for k in range(21):
        feather.write_feather(table.take([k]) if k < 20 else table, tmp_path / f"{k:02}.arrow", compression="zstd")
    train, test = Dataset(tmp_path).select(range(20)).split(0.5, by="shard")
    assert sorted(read_ids(train, columns=["id"]) + [row["id"] for row in test]) == list(range(20))


@pytest.fixture(scope="module")
def clips(tmp_path_factory):
    """Return a Dataset of 60 fake audio clips of varying length, and its rows as a list."""
    path, random = tmp_path_factory.mktemp("clips") / "clips.parquet", np.random.default_rng(0)
    rows = []
    for i, size in enumerate(random.integers(1, 40, 60).tolist()):
        rows.append(
            {
                "id": i,
                "file": bytes([i + 1] * size),
                "text": "a" * (i % 5),
                "wave": [i + 0.5] * size,
                "meta": {"seconds": size / 8},
            }
        )
    pq.write_table(pa.Table.from_pylist(rows), path, row_group_size=20)
    return Dataset(path), rows


def decode(row):
    return {"id": row["id"], "wave": np.frombuffer(row["file"], "uint8") - 0.5, "text": row["text"]}


@pytest.mark.parametrize(
    "options", [{}, {"transform": same, "num_workers": 0}, {"transform": decode, "num_workers": 1}]
)
def test_bucket_by_duration_limits_seconds_per_batch(clips, options):
    data, rows = clips
    buckets, seen = data.bucket(12.5, "meta.seconds"), []
    for rank in range(2):
        batches = list(Loader(buckets, 1, rank=rank, world_size=2, as_="numpy", **options))
        assert len(batches) == -(-len(buckets) // 2)
        for batch in batches:
            own = [rows[i] for i in batch["id"]]
            assert batch["wave"].size / 8 <= 12.5 and "attention_mask" not in batch
            assert [wave[wave != 0].tolist() for wave in batch["wave"]] == [row["wave"] for row in own]
            assert batch["text"] == [row["text"] for row in own]
            seen += batch["id"][: len(own) - batch.padded].tolist()
    assert sorted(seen) == list(range(60))


def fail_for_each_tenth(row):
    """Raise ValueError for every tenth row, and return the other rows unchanged."""
    if row["id"] % 10 == 0:
        raise ValueError("damaged")
    return row


@pytest.mark.filterwarnings("ignore:.*corrupt")
def test_replacing_a_bad_row_respects_bucket_token_limit(tmp_path):
    pq.write_table(
        pa.table({"id": range(203), "input_ids": [[1] * (1 + i * 37 % 50) for i in range(203)]}),
        tmp_path / "texts.parquet",
    )
    buckets = Dataset(tmp_path / "texts.parquet").bucket(128)

    def read(**options):
        batches = list(
            Loader(buckets, 1, transform=fail_for_each_tenth, skip_bad=21, shuffle=False, as_="numpy", **options)
        )
        assert max(batch["input_ids"].size for batch in batches) <= 128
        return [batch["id"].tolist() for batch in batches]

    alone = read(num_workers=0)
    assert sum(map(len, alone)) == 203 and all(i % 10 for bucket in alone for i in bucket)
    assert read(num_workers=1, rank=1, world_size=2)[: len(alone) // 2] == alone[1::2]


def test_mixture_bucketed_by_length_array_can_resume(clips):
    data, rows = clips
    seconds = np.array([row["meta"]["seconds"] for row in rows], "float32")

    def loader(lengths):
        mixed = mix([data.bucket(12.5, lengths), data.select(range(9)).bucket(6, "meta.seconds")], [2, 1])
        return Loader(mixed, 1, collate_rows=list, num_workers=0)

    first = loader(seconds)
    batches = iter(first)
    assert all(row == rows[row["id"]] for _ in range(4) for row in next(batches))
    state, second = first.state_dict(), loader(seconds.tolist())
    second.load_state_dict(state)
    assert list(second) == list(batches) != []
    with pytest.raises(ValueError, match="given lengths"):
        loader(seconds[::-1]).load_state_dict(state)


def test_bucket_rejects_invalid_lengths(clips):
    data = clips[0].select([0, 1])
    for size, lengths, words in [
        (4, [1, None], "row 1 is null"),
        (4, [1], "1 lengths for 2 rows"),
        (4, [], "0 lengths for 2 rows"),
        (4.0, [1, 5], "row 1 has length 5.*bucket size 4"),
        (4, "text", "column or an array that contains the length"),
        (np.inf, [1, 1], "finite"),
    ]:
        with pytest.raises(ValueError, match=words):
            data.bucket(size, lengths)
    with pytest.raises(TypeError, match="to contain numbers"):
        data.bucket(4, ["1", "2"])


@pytest.mark.parametrize(
    "values",
    [
        np.random.default_rng(0).integers(-9, 70_000, 150_000),
        np.array([2, np.nan, 1, np.nan, 2]),
        np.array(["b", "a", "b"]),
    ],
)
def test_classes_are_numbered_in_order_of_first_appearance(values):
    numbers = {}
    assert operations.encode_classes(values).tolist() == [
        numbers.setdefault(str(value), len(numbers)) for value in values.tolist()
    ]


def test_select_copies_its_index_array(clips):
    rows = np.array([3, 4], "int32")
    selected = clips[0].select(rows)
    rows[0] = 5
    assert selected.column("id").tolist() == [3, 4]


def peak_rss_by_child():
    """Return a dict from the PID of each child process to its peak resident memory, in bytes."""
    pids = [pid for task in Path("/proc/self/task").iterdir() for pid in (task / "children").read_text().split()]
    return {
        pid: int(kib) << 10
        for pid in pids
        for kib in re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    }


def test_select_uses_under_16_bytes_per_row_in_each_process(tmp_path):
    # A reader process's peak memory varies by tens of megabytes, so the selection must be much larger than that.
    rows = 16_000_000
    shardfeed.write(tmp_path / "d", {"x": np.zeros(rows, "uint8")})
    data, mask, peaks = Dataset(tmp_path / "d"), np.arange(rows) % 100 > 0, []
    tracemalloc.start()
    try:
        for selection in [0], mask:
            selected = data.select(selection)
            others = peak_rss_by_child()
            loader = Loader(selected, 64, as_="numpy")
            next(iter(loader))
            [peak] = [peak for pid, peak in peak_rss_by_child().items() if pid not in others]
            peaks.append(peak)
        assert tracemalloc.get_traced_memory()[1] < 16 * rows
    finally:
        tracemalloc.stop()
    assert 4 * rows < peaks[1] - peaks[0] < 16 * rows
