"""Tests for writing from files, where the source rows stay in the Go process.

The output depends neither on the block size nor on when an image's bytes are fetched.
"""

import io
import json
import os
import random

import pytest

from shardfeed import Dataset, Stream, write
from shardfeed._pace.meter import StepTimes
from shardfeed._writing import pace

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")

pytestmark = pytest.mark.filterwarnings("ignore:.*(is stateful|may have changed)")

SIZES = [2100, 30, 1500]  # number of rows in each file


@pytest.fixture
def source(tmp_path):
    """Return a directory of JSON Lines files whose row counts are SIZES."""
    (tmp_path / "raw").mkdir()
    first = 0
    for number, size in enumerate(SIZES):
        rows = ({"n": n, "text": "x" * (n % 3000), "meta": {"file": number}} for n in range(first, first + size))
        (tmp_path / "raw" / f"{number}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
        first += size
    return tmp_path / "raw"


@pytest.fixture
def block_rows(monkeypatch):
    """Return a function that overrides the number of rows in each block after the first.

    The function returns a list that records the row counts reported to BlockSizer.
    """

    def set_block_sizes(sizes):
        seen = []

        def note(self, rows, workers, worker_times):
            seen.append(rows)
            self.rows = sizes[len(seen) % len(sizes)]

        monkeypatch.setattr(pace.BlockSizer, "note", note)
        return seen

    return set_block_sizes


def filter_and_add_noise(row):
    return None if row["n"] % 5 == 0 else {**row, "drawn": random.random()}


def add_batch_info(rows):
    """Repeat each row 0 to 2 times, adding the batch's first row number, its size and a random number."""
    about = {"first": rows[0]["n"], "size": len(rows), "drawn": random.random()}
    return [{**row, **about} for row in rows for _ in range(row["n"] % 3)]


def read_shard_bytes(out):
    return {path.name: path.read_bytes() for path in out.glob("*.arrow")}


@pytest.mark.parametrize("transform", [filter_and_add_noise, add_batch_info])
@pytest.mark.parametrize("open_", [Dataset, Stream])
def test_output_does_not_depend_on_block_size(tmp_path, source, block_rows, open_, transform):
    outputs = []
    for sizes, workers in ([64], 0), ([1024, 192, 448], 0), ([1024], 2):
        seen = block_rows(sizes)
        out = tmp_path / f"out-{len(outputs)}"
        write(
            out,
            open_(source),
            transform=transform,
            batched=transform is add_batch_info,
            num_workers=workers,
            rows_per_shard=1000,
        )
        assert (max(seen) > 64) == (sizes != [64])
        outputs.append(read_shard_bytes(out))
    assert outputs[0] == outputs[1] == outputs[2]


@pytest.mark.parametrize("open_", [Dataset, Stream])
def test_batched_transform_receives_64_rows_per_call(tmp_path, source, block_rows, open_):
    block_rows([1024, 320])
    write(tmp_path / "out", open_(source), transform=lambda rows: [{"size": len(rows)}], batched=True, num_workers=0)
    runs = SIZES if open_ is Stream else [sum(SIZES)]
    assert [row["size"] for row in Dataset(tmp_path / "out")] == [
        min(64, size - first) for size in runs for first in range(0, size, 64)
    ]


@pytest.mark.parametrize("transform", [filter_and_add_noise, add_batch_info])
@pytest.mark.parametrize("open_", [Dataset, Stream])
def test_resume_detects_changed_row_in_large_block(tmp_path, source, block_rows, open_, transform):
    batched = transform is add_batch_info

    def run(out, fails_at=None, changes=None):
        def function(given):
            for row in given if batched else [given]:
                if row["n"] == fails_at:
                    raise KeyError("late")
                if row["n"] == changes:
                    row["text"] = "other"
            return transform(given)

        write(out, open_(source), transform=function, batched=batched, num_workers=0, resume=True, rows_per_shard=1000)

    block_rows([64])
    run(tmp_path / "whole")
    block_rows([1024, 192, 448])
    with pytest.raises(KeyError, match="late"):
        run(tmp_path / "out", fails_at=3300)
    with pytest.raises(ValueError, match="rows from a different write"):
        run(tmp_path / "out", changes=1501)
    run(tmp_path / "out")
    assert read_shard_bytes(tmp_path / "out") == read_shard_bytes(tmp_path / "whole")


def test_error_in_large_block_reports_source_row_numbers(tmp_path, source, block_rows):
    block_rows([1024])

    def make_row_700_unstorable(rows):
        return [{"n": object() if row["n"] == 700 else 1} for row in rows]

    with pytest.raises(ValueError, match="rows 640 to 703: item 60 of the transform's result"):
        write(tmp_path / "out", source, transform=make_row_700_unstorable, batched=True, num_workers=0)
    with pytest.raises(ValueError, match="row 700: column"):
        write(
            tmp_path / "out",
            source,
            transform=lambda row: None if row["n"] % 3 == 0 else make_row_700_unstorable([row])[0],
            num_workers=0,
        )


def test_dropped_rows_do_not_increase_block_size(tmp_path, source, block_rows):
    seen = block_rows([64])
    write(tmp_path / "out", source, transform=lambda row: row if row["n"] >= 3600 else None, num_workers=0)
    assert sum(seen) == 30


@pytest.fixture
def simulate_block_sizes(monkeypatch):
    """Return a function that lists the block sizes of a write whose workers wait for cores by the factor `slowdown`."""

    def simulate(seconds_a_row, workers, slowdown=1, uses_cpu=True):
        times, sizer, sizes = StepTimes(), pace.BlockSizer(), []
        monkeypatch.setattr(pace, "perf_counter", lambda: times.load_time)
        for _ in range(400):
            sizes.append(sizer.rows)
            times.load_time += sizer.rows * seconds_a_row * slowdown / workers
            if uses_cpu:
                times.computing, times.running = times.load_time, times.load_time / slowdown
            sizer.note(sizer.rows, workers, times)
        return sizes

    return simulate


def test_busy_machine_gets_the_same_block_sizes(simulate_block_sizes):
    on_idle_machine = simulate_block_sizes(1e-4, 2)
    assert on_idle_machine[-1] == 576
    assert simulate_block_sizes(1e-4, 2, slowdown=10) == on_idle_machine


def test_blocks_stay_small_if_a_failure_would_lose_much_time(simulate_block_sizes):
    assert set(simulate_block_sizes(1e-3, 2, uses_cpu=False)) == {64}
    assert set(simulate_block_sizes(1e-4, 2, slowdown=200)) == {64}


@pytest.mark.parametrize("num_workers", [0, 2])
def test_block_sizer_receives_running_totals(tmp_path, source, monkeypatch, num_workers):
    totals = []
    monkeypatch.setattr(pace.BlockSizer, "note", lambda self, rows, workers, times: totals.append(times.load_time))
    write(tmp_path / "out", source, transform=lambda row: row, num_workers=num_workers)
    assert totals == sorted(totals)
    assert 0 < totals[0] < totals[-1]


def test_block_size_grows_only_for_fast_transforms(simulate_block_sizes):
    quick = simulate_block_sizes(1e-6, 2)
    assert quick[:32] == [64] * 32
    assert quick[-1] == pace.MAX_BLOCK_ROWS
    assert set(simulate_block_sizes(1e-3, 1)) == set(simulate_block_sizes(1e-3, 32)) == {64}


@pytest.fixture
def photos(tmp_path):
    """Return the path of a Parquet file with 200 PNG images. The pixels of image n have the value n."""
    Image = pytest.importorskip("PIL.Image")

    def png(n):
        file = io.BytesIO()
        Image.new("L", (1 + n % 7, 2), n).save(file, "PNG")
        return {"bytes": file.getvalue(), "path": None}

    features = json.dumps({"info": {"features": {"image": {"_type": "Image"}}}})
    pq.write_table(
        pa.table({"n": range(200), "image": [png(n) for n in range(200)]}, metadata={"huggingface": features}),
        tmp_path / "a.parquet",
    )
    return tmp_path / "a.parquet"


@pytest.mark.parametrize("open_", [Dataset, Stream])
def test_image_stays_readable_after_its_block_is_written(tmp_path, photos, open_):
    kept = []

    def return_earlier_image(row):
        kept.append(row["image"])
        return {"image": kept[max(0, len(kept) - 71)]}

    write(tmp_path / "out", open_(photos), transform=return_earlier_image, num_workers=0)
    assert [row["image"].getpixel((0, 0)) for row in Dataset(tmp_path / "out")] == [max(0, n - 70) for n in range(200)]
    assert [image.getpixel((0, 0)) for image in kept] == list(range(200))


def test_process_forked_in_transform_can_read_images(tmp_path, photos):
    def read_pixel_in_child(row):
        if row["n"] != 70:
            return row
        if not (child := os.fork()):
            os._exit(row["image"].getpixel((0, 0)))
        return {**row, "n": -os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])}

    write(tmp_path / "out", photos, transform=read_pixel_in_child, num_workers=1)
    assert Dataset(tmp_path / "out")[70]["n"] == -70


def test_image_bytes_are_fetched_only_when_accessed(tmp_path, photos, monkeypatch):
    from shardfeed._feed.held import HeldFiles

    fetches = []
    fetched = HeldFiles._fetched
    monkeypatch.setattr(HeldFiles, "_fetched", lambda self: fetches.append(1) or fetched(self))
    write(tmp_path / "none", photos, transform=lambda row: row if row["n"] % 2 else None, num_workers=0)
    assert not fetches
    assert (
        write(tmp_path / "wide", photos, transform=lambda row: row if row["image"].width == 7 else None, num_workers=0)
        == 28
    )
    assert fetches
