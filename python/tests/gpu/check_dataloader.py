"""Tests of DataLoader with pin_memory, compared with PyTorch's DataLoader."""

import io
import multiprocessing

import pytest
import torch

import faults
from shardfeed import DataLoader

from .common import (
    KINDS,
    RUNTIME,
    FailsAtThree,
    LockstepDataset,
    Numbers,
    describe,
    make_tensor,
    pin_threads,
    count_corrupt_batches,
)


class IterableNumbers(torch.utils.data.IterableDataset):
    def __iter__(self):
        worker = torch.utils.data.get_worker_info()
        return map(Numbers().__getitem__, range(worker.id, 64, worker.num_workers) if worker else range(64))


def batches_with_indices(loader):
    """Yield (batch, row indices) for two epochs, and check that every batch is pinned.

    The indices are read on the CPU as soon as the batch arrives.
    """
    for _ in range(2):
        rows = []
        for x, y in loader:
            assert x.is_pinned() and y.is_pinned()
            rows += y.tolist()
            yield (x, y), y.tolist()
        assert sorted(rows) == list(range(64))


@pytest.mark.parametrize("dataset", [Numbers, IterableNumbers])
@pytest.mark.parametrize("workers, persistent", [(0, False), (2, False), (2, True)])
def test_async_copies_of_pinned_batches_are_correct(schedule, dataset, workers, persistent):
    before = RUNTIME.pageable_uploads
    assert (
        count_corrupt_batches(
            batches_with_indices(
                DataLoader(dataset(), 4, num_workers=workers, persistent_workers=persistent, pin_memory=True)
            )
        )
        == 0
    )
    assert RUNTIME.pageable_uploads == before


def test_async_copy_of_one_tensor_per_batch_is_correct(schedule):
    """A pinned tensor's memory is not reused during an asynchronous copy, even after its batch is freed."""
    loader = DataLoader([(-row, row) for row in range(64)], 4, pin_memory=True)
    moved = [second.to("cuda", non_blocking=True) for _, second in loader]
    assert [row for batch in moved for row in batch.tolist()] == list(range(64))


@pytest.mark.parametrize("kind", KINDS)
def test_pinning_matches_pytorch_for_each_batch_type(kind):
    def outcome(loader_class):
        try:
            [batch] = loader_class([0], collate_fn=lambda rows: KINDS[kind](), pin_memory=True)
        except RuntimeError as error:
            return str(error)
        return describe(batch, lambda tensor: tensor.is_pinned())

    if kind == "expanded":  # PyTorch can't pin expanded tensors
        assert outcome(DataLoader) == describe(KINDS[kind](), lambda tensor: True)
    else:
        assert outcome(DataLoader) == outcome(torch.utils.data.DataLoader)


def test_expanded_tensors_are_pinned_within_containers():
    expanded = KINDS["expanded"]()
    made = [{"x": expanded}, (expanded, [expanded])]
    [batch] = DataLoader([0], collate_fn=lambda rows: made, pin_memory=True)
    assert describe(batch, lambda tensor: tensor.is_pinned()) == describe(made, lambda tensor: True)


@pytest.mark.parametrize("workers", [0, 2])
def test_pinning_matches_pytorch_for_tensor_dataset(workers):
    data = torch.utils.data.TensorDataset(
        make_tensor(10, 3), torch.arange(10), make_tensor(2, 10, dtype=torch.bfloat16).T
    )

    def outcome(loader_class):
        batches = list(loader_class(data, 4, num_workers=workers, pin_memory=True))
        return describe(batches, lambda tensor: (tensor.is_pinned(), tensor.untyped_storage().nbytes()))

    assert outcome(DataLoader) == outcome(torch.utils.data.DataLoader)


def test_a_pinned_batch_can_be_saved():
    [batch] = DataLoader([(make_tensor(2), 1, 0.5, make_tensor(3))], pin_memory=True)
    file = io.BytesIO()
    torch.save(batch, file)
    file.seek(0)
    assert [tensor.tolist() for tensor in torch.load(file)] == [[[1, 2]], [1], [0.5], [[1, 2, 3]]]


@pytest.mark.parametrize("workers", [0, 2])
def test_iteration_can_continue_after_a_pinning_error(workers):
    batches = iter(DataLoader(range(6), collate_fn=FailsAtThree("pin"), num_workers=workers, pin_memory=True))
    assert [next(batches) for _ in range(3)] == [0, 1, 2]
    with pytest.raises(ZeroDivisionError):
        next(batches)
    assert list(batches) == [4, 5]


@pytest.mark.parametrize("workers", [0, 2])
def test_batch_is_yielded_before_next_batch_is_ready(workers):
    dataset = LockstepDataset()
    assert dataset.read(DataLoader(dataset, num_workers=workers, pin_memory=True)) == [0, 1, 2, 3]


@pytest.mark.parametrize("end", ["exhausted", "break", "error"])
def test_threads_and_workers_stop_when_iteration_ends(end):
    before = set(pin_threads()), set(multiprocessing.active_children())
    try:
        for _ in DataLoader(
            range(6), collate_fn=FailsAtThree("pin" if end == "error" else ""), num_workers=2, pin_memory=True
        ):
            assert set(pin_threads()) - before[0]
            if end == "break":
                break
    except ZeroDivisionError:
        assert end == "error"
    assert set(pin_threads()) <= before[0] and set(multiprocessing.active_children()) <= before[1]


def test_timm_prefetcher_yields_correct_batches(schedule, monkeypatch):
    timm = pytest.importorskip("timm.data.loader")
    monkeypatch.setattr(RUNTIME, "ignore_kernels", True)  # timm's kernels only subtract 0 and divide by 1 here
    images = [(torch.full((1, 8, 8), float(row)), row) for row in range(64)]
    loader = timm.PrefetchLoader(
        DataLoader(images, 4, num_workers=2, pin_memory=True), mean=[0], std=[1 / 255], channels=1
    )
    steps = [(x.clone(), y.clone()) for x, y in loader]
    assert [row for _, y in steps for row in y.tolist()] == list(range(64))
    assert all((x.cpu().flatten(1) == y.cpu()[:, None]).all() for x, y in steps)


def test_batches_are_pinned_after_worker_restart_and_bad_row():
    dataset = faults.Rows({3: "raise", 37: "SIGSEGV"}, width=40_000)
    with pytest.warns(UserWarning, match="Restarted|Skipping"):
        batches = list(faults.seeded_loader(dataset, pin_memory=True, restart_workers=True, skip_bad=2))
    assert all(batch.is_pinned() for batch in batches)
    assert faults.rows_of(batches) == faults.torch_rows({3: 4, 37: 38})
