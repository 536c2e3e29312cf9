"""Tests of skip_bad with many adjacent bad rows, as in a corrupt folder or video."""

import gc
import traceback
import weakref
from collections import Counter

import numpy
import pytest

torch = pytest.importorskip("torch")
from torch.utils import data

from faults import ROWS, TIMEOUT, Rows, samples_of, seeded_loader, without_pytest_faulthandler  # noqa: F401
from shardfeed import DataLoader, Loader

pytestmark = pytest.mark.filterwarnings(
    "ignore:Restarted a DataLoader worker", "ignore:Skipping row", "ignore:One row replaces"
)


class Indices:
    def __init__(self, length, bad):
        self.length, self.bad = length, bad
        self.failed_reads = 0

    def __len__(self):
        return self.length

    def __getitem__(self, index):
        if index in self.bad:
            self.failed_reads += 1
            raise KeyError("unknown class")
        return index


def flattened(batches):
    return [int(row) for batch in batches for row in batch]


@pytest.mark.parametrize("length, bad", [(600, range(180, 240)), (10_000, range(9000, 10_000))])
def test_adjacent_bad_rows_get_different_replacements(length, bad):
    dataset = Indices(length, bad)
    rows = flattened(seeded_loader(dataset, 16, 0, shuffle=True, skip_bad=len(bad)))
    assert len(rows) == length
    assert max(Counter(rows).values()) <= 7
    assert dataset.failed_reads < 4 * len(bad)


def test_drawn_replacements_are_stable_with_any_workers_batch_size_and_world_size():
    dataset = Indices(100, range(6))
    expected = [84, 13, 95, 23, 6, 6, *range(6, 100)]
    assert flattened(DataLoader(dataset, 1, skip_bad=6)) == expected
    assert flattened(DataLoader(dataset, 2, num_workers=2, skip_bad=6).batches(1, 50, seed=5)) == expected[2:]
    sampler = data.DistributedSampler(dataset, 2, 1, shuffle=False)
    assert flattened(DataLoader(dataset, 7, sampler=sampler, skip_bad=6)) == expected[1::2]


def test_drawing_finds_the_samplers_only_good_row():
    loader = DataLoader(Indices(500, range(100)), 4, sampler=range(0, 101, 10), skip_bad=10)
    assert flattened(loader) == [100] * 11


@pytest.mark.parametrize(
    "fault, options",
    [
        ("SIGABRT", {}),
        ("SIGABRT", {"sampler": torch.arange(0, ROWS, 2)}),
        ("SIGABRT", {"batch_size": 1, "batch_sampler": [list(map(str, range(4, 40)))]}),
        ("hang", {"batch_size": 1, "timeout": TIMEOUT}),
    ],
)
def test_clips_of_a_crashing_or_hanging_video_are_replaced_like_other_bad_rows(fault, options):
    def first_batch(fault):
        dataset = Rows(dict.fromkeys(range(16), fault))
        loader = seeded_loader(dataset, num_workers=1, restart_workers=True, skip_bad=16, **options)
        return samples_of(loader.batches(0, 1, seed=0))

    assert first_batch(fault) == first_batch("raise")


def test_restarted_worker_reads_only_the_samplers_rows():
    dataset = Rows(dict.fromkeys(range(3, ROWS), "SIGABRT"))
    loader = seeded_loader(dataset, 4, 1, sampler=range(4), restart_workers=True, skip_bad=1)
    assert len(list(loader)) == 1
    assert loader.stats()["skipped_rows"] == 1


def test_frozen_storage_ends_the_run_after_three_timeouts():
    dataset = Rows(dict.fromkeys(range(ROWS), "hang"))
    loader = seeded_loader(dataset, num_workers=1, restart_workers=True, skip_bad=ROWS, timeout=TIMEOUT)
    with pytest.raises(RuntimeError, match="3 workers"):
        list(loader)
    assert loader.stats()["skipped_rows"] == 0


@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize("bad, expected", [(range(9), 0), (range(0, 40, 2), 0), (range(10), 1), (range(20), 1)])
def test_loader_warns_once_if_one_row_replaces_many(workers, bad, expected):
    with Loader(Indices(40, bad), batch_size=4, num_workers=workers, skip_bad=20) as loader:
        with pytest.warns(UserWarning) as warnings:
            list(loader.batches(0, 10))
            list(loader.batches(10, 20))
    assert sum("consecutive bad rows" in str(each.message) for each in warnings) == expected


def raise_directly(clip, index):
    raise ValueError("the clip is too short")


def raise_with_clip_in_exception(clip, index):
    return clip.missing_attribute


def raise_in_reference_cycle(clip, index):
    try:
        raise_directly(clip, index)
    except ValueError as error:
        last_error = error
    raise RuntimeError("all attempts have failed") from last_error


@pytest.mark.parametrize("fail", [raise_directly, raise_with_clip_in_exception, raise_in_reference_cycle])
@pytest.mark.parametrize("kind, options", [(DataLoader, {}), (Loader, {}), (Loader, {"drop_bad": True})])
def test_skipped_rows_keep_no_memory(kind, options, fail):
    clips = []

    class CountsLiveClips(Indices):
        def __getitem__(self, index):
            gc.disable()  # affects only the worker
            alive = sum(clip() is not None for clip in clips)
            clip = numpy.zeros(1)
            clips.append(weakref.ref(clip))
            return fail(clip, index) if index in self.bad else alive

    with kind(CountsLiveClips(32, range(4, 12)), batch_size=16, num_workers=1, skip_bad=8, **options) as loader:
        # The exceptions of the row that is being replaced, and of its last candidate, may still exist.
        assert max(flattened(loader)) <= (2 if fail is raise_with_clip_in_exception else 0)


@pytest.mark.parametrize("kind", [DataLoader, Loader])
@pytest.mark.parametrize("workers", [0, 1])
def test_error_beyond_the_limit_shows_the_datasets_traceback(kind, workers):
    with kind(Indices(8, [1, 5]), batch_size=2, num_workers=workers, skip_bad=1) as loader:
        with pytest.raises(KeyError) as caught:
            list(loader)
    assert "in __getitem__" in "".join(traceback.format_exception(caught.type, caught.value, caught.tb))
