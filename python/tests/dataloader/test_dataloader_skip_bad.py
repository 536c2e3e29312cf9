"""Tests that skip_bad replaces rows that raise and, with restart_workers, rows that crash or hang a worker."""

import random
import re
import threading

import numpy
import pytest

torch = pytest.importorskip("torch")
from torch.utils import data

from faults import (
    BAD,
    ROWS,
    TIMEOUT,
    BatchedRows,
    Rows,
    is_first_time,
    rows_of,
    samples_of,
    seeded_loader,
    torch_rows,
    without_pytest_faulthandler,  # noqa: F401
)
from shardfeed import StatefulDataLoader, read_ahead
from warned import warns_once

pytestmark = pytest.mark.filterwarnings("ignore:Restarted a DataLoader worker", "ignore:Skipping row")

ODD = range(1, ROWS, 2)


class ReadAheadRows(Rows):
    @read_ahead
    def read(self, index):
        return index

    def __getitem__(self, index):
        return super().__getitem__(self.read(index))


@pytest.mark.parametrize("kind", [Rows, BatchedRows, ReadAheadRows])
def test_bad_row_is_replaced_by_next_good_row_up_to_limit(kind):
    dataset = kind(dict.fromkeys([BAD, BAD + 1, ROWS - 1], "raise"))
    in_loop, in_workers = (samples_of(seeded_loader(dataset, 4, n, shuffle=True, skip_bad=3)) for n in (0, 2))
    assert in_loop == in_workers
    assert list(map(int, in_loop)) == torch_rows({BAD: BAD + 2, BAD + 1: BAD + 2, ROWS - 1: 0}, shuffle=True)
    for batches in seeded_loader(dataset, skip_bad=2), seeded_loader(dataset, skip_bad=2).batches(0, 16, seed=0):
        with pytest.raises(ValueError, match=re.escape("row 63 (the number of bad rows exceeds skip_bad=2)")):
            list(batches)


def test_each_bad_row_is_counted_and_reported_once():
    loader = seeded_loader(data.Subset(Rows({BAD: "raise"}), ODD), num_workers=1, skip_bad=1)
    with warns_once("Skipping row 18 (row 37 of Rows): ValueError: corrupt file"):
        assert rows_of(loader) == rows_of(loader) == [39 if row == BAD else row for row in ODD]
    assert loader.stats()["skipped_rows"] == 1


def test_random_fallback_in_getitem_is_reproducible():
    class Fallback(Rows):
        def __getitem__(self, index):
            return self[random.randrange(ROWS)] if index % 7 == 0 else super().__getitem__(index)

    assert samples_of(seeded_loader(Fallback())) == samples_of(seeded_loader(Fallback(), num_workers=0))


@pytest.mark.parametrize(
    "sampler, replacement",
    [
        (lambda: data.SubsetRandomSampler(ODD), 41),
        (lambda: data.WeightedRandomSampler([0, 1] * 32, 32, replacement=False), 41),
        (lambda: torch.tensor(ODD), 41),
        (lambda: iter(ODD), 33),  # with a custom sampler, the replacement comes from the same batch: 33, 35, 37, 39
        (lambda: map(str, ODD), 33),
    ],
)
@pytest.mark.parametrize("fault", ["raise", "SIGSEGV"])
def test_replacement_is_one_of_the_samplers_rows(sampler, replacement, fault):
    loader = seeded_loader(Rows({39: fault}), sampler=sampler(), skip_bad=1, restart_workers=True)
    assert sorted(rows_of(loader)) == sorted(replacement if row == 39 else row for row in ODD)


@pytest.mark.parametrize(
    "sampler",
    [
        data.RandomSampler(range(40)),
        data.DistributedSampler(range(40), 1, 0),
        data.DistributedSampler(range(41), 2, 1, shuffle=False, drop_last=True),
    ],
)
def test_replacement_avoids_rows_that_sampler_omits(sampler):
    loader = seeded_loader(Rows({39: "raise"}), 4, 0, sampler=sampler, skip_bad=1)
    assert sorted(rows_of(loader)) == sorted(0 if row == 39 else row for row in sampler)


class Clip:
    def __init__(self, row):
        self.row = row

    def __getitem__(self, _):
        return self.row


@pytest.mark.parametrize("index_of", [lambda row: (row, 2), Clip])
def test_composite_indices_are_replaced_and_counted_once(index_of):
    class Clips(Rows):
        def __getitem__(self, index):
            return super().__getitem__(index[0])

    loader = seeded_loader(Clips({3: "raise"}), 4, 0, sampler=[index_of(row % 4) for row in range(8)], skip_bad=1)
    assert rows_of(loader) == [0, 1, 2, 0] * 2


@pytest.mark.parametrize("library", [numpy, torch])
def test_getitems_receives_same_index_type_for_replacements(library):
    class NeedsArrays(BatchedRows):
        def __getitems__(self, indices):
            return super().__getitems__(indices.tolist())

    loader = seeded_loader(NeedsArrays({1: "raise"}), 1, batch_sampler=[library.arange(3)], skip_bad=1)
    assert rows_of(loader) == [0, 2, 2]


def test_replacement_comes_from_same_bucket():
    buckets = [list(range(start, ROWS, 16)) for start in range(16)]
    loader = seeded_loader(Rows({BAD: "raise"}), 1, batch_sampler=buckets, skip_bad=1)
    assert rows_of(loader) == [53 if row == BAD else row for bucket in buckets for row in bucket]


def test_replacement_has_the_type_of_the_samplers_indices():
    class NeedsTensors(Rows):
        def __getitem__(self, index):
            return super().__getitem__(index.item())

    loader = seeded_loader(NeedsTensors({1: "raise"}), 1, 0, sampler=torch.arange(3), skip_bad=1)
    assert rows_of(loader) == [0, 2, 2]


def test_stateful_dataloader_replaces_row_with_batch_size_1():
    loader = StatefulDataLoader(Rows({BAD: "raise"}), shuffle=True, skip_bad=1)
    assert sorted(rows_of(loader)) == torch_rows({BAD: BAD + 1})


@pytest.mark.parametrize("workers", [2, "auto"])
def test_persistent_workers_see_updated_sampler_indices(workers):
    sampler = data.SubsetRandomSampler([1, 2, 3])
    with seeded_loader(Rows({1: "raise"}), 4, workers, sampler=sampler, persistent_workers=True, skip_bad=1) as loader:
        assert sorted(rows_of(loader)) == [2, 2, 3]
        sampler.indices = [1, 5, 6]
        assert sorted(rows_of(loader)) == [5, 5, 6]


def test_crashing_and_hanging_rows_are_replaced_and_resumable():
    faults = {36: "SIGSEGV", 37: "SIGABRT", 38: "SIGFPE", 50: "hang"}
    options = {"restart_workers": True, "skip_bad": 4, "timeout": TIMEOUT}
    loader = seeded_loader(Rows(faults), **options)
    iterator = iter(loader)
    first = next(iterator)
    state = loader.state_dict()
    rest = list(iterator)
    assert rows_of([first, *rest]) == torch_rows({36: 21, 37: 39, 38: 39, 50: 51})

    resumed = seeded_loader(Rows({**faults, 37: "raise", 50: "raise"}), num_workers="auto", **options)
    resumed.load_state_dict(state)
    assert samples_of(resumed) == samples_of(rest)

    plain = seeded_loader(Rows())
    assert state.keys() == plain.state_dict().keys()
    plain.load_state_dict(state)
    assert rows_of(plain) == list(range(4, ROWS))


@pytest.mark.parametrize("fault, error", [("outage", OSError), ("SIGKILL", RuntimeError), ("SIGBUS", RuntimeError)])
def test_machine_failures_are_not_treated_as_bad_rows(fault, error):
    with pytest.raises(error, match="row 37"):
        list(seeded_loader(Rows({BAD: fault}), restart_workers=True, skip_bad=9))


def test_temporary_storage_hang_does_not_skip_rows(tmp_path):
    def freeze_first_two_workers(worker):
        if is_first_time(tmp_path / "first") or is_first_time(tmp_path / "second"):
            data.get_worker_info().dataset.faults = dict.fromkeys(range(ROWS), "hang")

    options = {"restart_workers": True, "skip_bad": 9, "timeout": TIMEOUT, "worker_init_fn": freeze_first_two_workers}
    assert rows_of(seeded_loader(Rows(), num_workers=1, **options)) == list(range(ROWS))


@pytest.mark.parametrize(
    "dataset, options, reason",
    [
        (BatchedRows({BAD: "SIGSEGV"}), {}, "__getitems__"),
        (ReadAheadRows({BAD: "SIGSEGV"}), {}, "read_ahead"),
        (Rows({BAD: "SIGSEGV"}), {"batch_size": 1, "batch_sampler": [[BAD]]}, "custom sampler"),
        (Rows({BAD: "raise"}), {"batch_size": 1, "batch_sampler": [[BAD]]}, "custom sampler"),
        (Rows({**dict.fromkeys(range(ROWS), "outage"), 0: "SIGSEGV"}), {}, "storage may be unavailable"),
        (Rows(dict.fromkeys(range(ROWS), "SIGSEGV")), {}, "most rows may be bad"),
    ],
)
def test_error_says_why_a_row_cannot_be_replaced(dataset, options, reason):
    with pytest.raises((RuntimeError, ValueError), match=f"skip_bad cannot skip .* because .*{reason}"):
        list(seeded_loader(dataset, restart_workers=True, skip_bad=100, **options))


def test_row_corrupted_by_read_ahead_thread_is_not_skipped():
    class Unsafe(Rows):
        @read_ahead
        def read(self, index):
            is_in_thread = threading.current_thread() is not threading.main_thread()
            return "garbage" if index == BAD and is_in_thread else index

        def __getitem__(self, index):
            return super().__getitem__(self.read(index))

    with pytest.warns(UserWarning, match="thread"):
        assert rows_of(seeded_loader(Unsafe(), skip_bad=1)) == list(range(ROWS))


def test_unsupported_loaders_raise():
    with pytest.raises(ValueError, match="IterableDataset"):
        seeded_loader(data.ChainDataset([]), skip_bad=1)
    with pytest.raises(ValueError, match="batch_size=None"):
        seeded_loader(Rows(), None, skip_bad=1)
