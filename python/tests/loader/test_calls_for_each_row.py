"""A transform is called once per row, except in the cases listed in guides/transforms.md."""

import collections
import functools
import itertools
import json
import multiprocessing
import os
import random
import subprocess
import sys
from concurrent.futures import ProcessPoolExecutor

import pytest

from shardfeed import Dataset, Loader, Stream, mix, write

pa = pytest.importorskip("pyarrow")
pytestmark = pytest.mark.filterwarnings("ignore:.*is stateful")

ROWS = 200
ONCE = dict.fromkeys(range(ROWS), 1)
STATISTICS = collections.Counter()


def logging_transform(log, row, opener=pa.OSFile):
    """Transform a row and append its ID to the file `log`, which by default is opened in native code."""
    STATISTICS["rows"] += 1
    with opener(str(log), "ab") as file:
        file.write(b"%d\n" % row["id"])
    if os.environ.get("FAIL_AT") == str(row["id"]):
        raise KeyError("text")
    return {"id": row["id"], "input_ids": [1 + row["id"]] * 4}


def transform_each_row(transform, rows):
    return [transform(row) for row in rows]


@pytest.fixture
def raw(tmp_path):
    (tmp_path / "raw.jsonl").write_text("".join(json.dumps({"id": n}) + "\n" for n in range(ROWS)))
    return tmp_path / "raw.jsonl"


@pytest.fixture
def transform(tmp_path):
    return functools.partial(logging_transform, tmp_path / "log")


@pytest.fixture
def calls(tmp_path):
    """Return a function that returns the number of transform calls per row ID and resets the counts."""

    def count():
        counts = collections.Counter(map(int, (tmp_path / "log").read_text().split()))
        (tmp_path / "log").unlink()
        return dict(counts)

    return count


@pytest.mark.parametrize("opener", [pa.OSFile, open])
@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize("batched", [False, True])
def test_write_transforms_each_row_once(tmp_path, raw, transform, calls, opener, workers, batched):
    transform = functools.partial(transform, opener=opener)
    if batched:
        transform = functools.partial(transform_each_row, transform)
    write(tmp_path / "out", raw, transform=transform, batched=batched, num_workers=workers)
    assert calls() == ONCE


def test_writing_a_stream_transforms_each_row_once(tmp_path, raw, transform, calls):
    write(tmp_path / "out", Stream(raw, transform), num_workers=2)
    assert calls() == ONCE


@pytest.mark.filterwarnings("error:The executor's workers do not all have the same")
def test_write_with_executor_transforms_each_row_once(tmp_path, transform, calls):
    with ProcessPoolExecutor(2, multiprocessing.get_context("fork")) as executor:
        write(tmp_path / "out", [{"id": n} for n in range(ROWS)], transform=transform, executor=executor, tasks=4)
    assert calls() == ONCE


@pytest.mark.parametrize("workers", [0, 2])
def test_loader_transforms_each_row_once(raw, transform, calls, workers):
    with Loader(Dataset(raw), 8, transform=transform, num_workers=workers) as loader:
        assert len(list(loader)) == ROWS // 8
    assert calls() == ONCE


FIRST_BLOCK_TWICE = {**dict.fromkeys(range(64), 2), **dict.fromkeys(range(128, ROWS), 1)}


@pytest.mark.parametrize("workers, want", [(0, ONCE), (3, FIRST_BLOCK_TWICE)], ids=["restores", "verifies"])
def test_resumed_write_restores_state_or_verifies_first_block(
    tmp_path, raw, transform, calls, monkeypatch, workers, want
):
    monkeypatch.setenv("FAIL_AT", "150")
    STATISTICS.clear()
    with pytest.raises(KeyError):
        write(tmp_path / "out", raw, transform=transform, num_workers=workers, resume=True)
    calls()
    monkeypatch.delenv("FAIL_AT")
    STATISTICS.clear()  # simulate a new process
    write(tmp_path / "out", raw, transform=transform, num_workers=workers, resume=True)
    assert calls() == want


def test_second_write_part_rechecks_first_block(tmp_path, raw, transform, calls):
    write(tmp_path / "out", raw, transform=transform, num_workers=2, part=(0, 2))
    assert calls() == dict.fromkeys(range(100), 1)
    write(tmp_path / "out", raw, transform=transform, num_workers=2, part=(1, 2))
    assert calls() == {**dict.fromkeys(range(64), 2), **dict.fromkeys(range(100, ROWS), 1)}


@pytest.mark.filterwarnings("ignore:skipping")
def test_failed_batched_transform_is_retried_per_row(tmp_path, raw, transform, calls, monkeypatch):
    monkeypatch.setenv("FAIL_AT", "127")
    write(
        tmp_path / "out",
        Dataset(raw, skip_bad=1),
        transform=functools.partial(transform_each_row, transform),
        batched=True,
        num_workers=2,
    )
    assert calls() == {**ONCE, **dict.fromkeys(range(64, 128), 2)}


@pytest.fixture
def long(tmp_path):
    """Return the path of a JSONL file that is so long that no test reads to its end."""
    (tmp_path / "long.jsonl").write_text("".join(json.dumps({"id": n}) + "\n" for n in range(20_000)))
    return tmp_path / "long.jsonl"


def filter_repeated_rows(counts):
    return {row: count for row, count in counts.items() if count > 1}


@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize("form", ["rows", "batched", "packed", "mixed"])
def test_only_packed_stream_transforms_first_rows_twice(long, raw, transform, calls, workers, form):
    batched = form == "batched"
    stream = Stream(
        long, functools.partial(transform_each_row, transform) if batched else transform, batched=batched, window=50
    )
    if form in ("packed", "mixed"):
        stream = stream.pack(4)
    if form == "mixed":
        stream = mix([stream, Stream(raw, lambda row: {"input_ids": [1] * 4}).pack(4)], [1, 1])
    with Loader(stream, 10, shuffle=False, num_workers=workers) as loader:
        assert len(list(itertools.islice(loader, 30))) == 30
    assert filter_repeated_rows(calls()) == (dict.fromkeys(range(16), 2) if form in ("packed", "mixed") else {})


def test_late_rng_use_recomputes_at_most_one_window(long, tmp_path, calls):
    def random_from_row_120(row):
        with open(tmp_path / "log", "a") as log:
            print(row["id"], file=log)
        return {"x": random.random() if row["id"] >= 120 else 0.0}

    with Loader(Stream(long, random_from_row_120, window=50), 10, shuffle=False, num_workers=0) as loader:
        assert len(list(itertools.islice(loader, 30))) == 30
    counts = filter_repeated_rows(calls())
    assert set(counts.values()) == {2} and 120 in counts and len(counts) <= 50


def test_resumed_stream_recomputes_only_current_window(long, transform, calls):
    def loader():
        return Loader(Stream(long, transform, window=50), 10, shuffle=False, num_workers=0)

    with loader() as first:
        list(itertools.islice(first, 32))
        state = first.state_dict()
    calls()
    with loader() as second:
        second.load_state_dict(state)
        assert next(iter(second))["id"].tolist() == list(range(320, 330))
    assert {row: count for row, count in calls().items() if row < 320} == dict.fromkeys(range(300, 320), 1)


IMPORTS_TORCH = """
import sys, shardfeed
def noise(row):
    import torch
    print(row["id"], file=sys.stderr)
    return {"x": torch.rand(1).item()}
for _ in range(2):  # only the first imports torch
    stream = shardfeed.Stream(sys.argv[1], noise, window=50)
    with shardfeed.Loader(stream, 10, shuffle=False, num_workers=0, as_="numpy") as loader:
        print(next(iter(loader))["x"].tolist())
"""


def test_importing_torch_in_transform_causes_no_extra_calls(long):
    pytest.importorskip("torch")
    done = subprocess.run([sys.executable, "-c", IMPORTS_TORCH, long], capture_output=True, text=True, check=True)
    first, second = done.stdout.splitlines()
    assert first == second and done.stderr.split().count("20") == 2
