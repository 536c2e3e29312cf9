"""Tests of DataLoader with pin_memory, compared with PyTorch's DataLoader."""

import io
import multiprocessing

import pytest
import torch

import faults
from shardfeed import DataLoader

from .common import KINDS, RUNTIME, FailsAtThree, Gated, Numbers, describe, numbers, pin_threads, wrong_batches


class Stream(torch.utils.data.IterableDataset):
    def __iter__(self):
        worker = torch.utils.data.get_worker_info()
        return map(Numbers().__getitem__, range(worker.id, 64, worker.num_workers) if worker else range(64))


def with_rows(loader):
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


@pytest.mark.parametrize("dataset", [Numbers, Stream])
@pytest.mark.parametrize("workers, persistent", [(0, False), (2, False), (2, True)])
def test_copies_by_the_loop_are_right(schedule, dataset, workers, persistent):
    before = RUNTIME.pageable_uploads
    assert (
        wrong_batches(
            with_rows(DataLoader(dataset(), 4, num_workers=workers, persistent_workers=persistent, pin_memory=True))
        )
        == 0
    )
    assert RUNTIME.pageable_uploads == before


def test_copies_of_a_part_of_each_batch_are_right(schedule):
    """A pinned tensor's memory is not reused during an asynchronous copy, even after its batch is freed."""
    loader = DataLoader([(-row, row) for row in range(64)], 4, pin_memory=True)
    moved = [second.to("cuda", non_blocking=True) for _, second in loader]
    assert [row for batch in moved for row in batch.tolist()] == list(range(64))


@pytest.mark.parametrize("kind", KINDS)
def test_kinds_of_batch_are_as_in_pytorch(kind):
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
def test_a_tensor_dataset_is_as_in_pytorch(workers):
    data = torch.utils.data.TensorDataset(numbers(10, 3), torch.arange(10), numbers(2, 10, dtype=torch.bfloat16).T)

    def outcome(loader_class):
        batches = list(loader_class(data, 4, num_workers=workers, pin_memory=True))
        return describe(batches, lambda tensor: (tensor.is_pinned(), tensor.untyped_storage().nbytes()))

    assert outcome(DataLoader) == outcome(torch.utils.data.DataLoader)


def test_a_pinned_batch_can_be_saved():
    [batch] = DataLoader([(numbers(2), 1, 0.5, numbers(3))], pin_memory=True)
    file = io.BytesIO()
    torch.save(batch, file)
    file.seek(0)
    assert [tensor.tolist() for tensor in torch.load(file)] == [[[1, 2]], [1], [0.5], [[1, 2, 3]]]


@pytest.mark.parametrize("workers", [0, 2])
def test_the_loop_can_go_on_after_an_error_in_pinning(workers):
    batches = iter(DataLoader(range(6), collate_fn=FailsAtThree("pin"), num_workers=workers, pin_memory=True))
    assert [next(batches) for _ in range(3)] == [0, 1, 2]
    with pytest.raises(ZeroDivisionError):
        next(batches)
    assert list(batches) == [4, 5]


@pytest.mark.parametrize("workers", [0, 2])
def test_a_batch_does_not_wait_for_the_next(workers):
    dataset = Gated()
    assert dataset.read(DataLoader(dataset, num_workers=workers, pin_memory=True)) == [0, 1, 2, 3]


@pytest.mark.parametrize("end", ["exhausted", "break", "error"])
def test_nothing_outlives_a_loop(end):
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


def test_the_prefetcher_of_timm(schedule, monkeypatch):
    timm = pytest.importorskip("timm.data.loader")
    monkeypatch.setattr(RUNTIME, "ignore_kernels", True)  # timm's kernels only subtract 0 and divide by 1 here
    images = [(torch.full((1, 8, 8), float(row)), row) for row in range(64)]
    loader = timm.PrefetchLoader(
        DataLoader(images, 4, num_workers=2, pin_memory=True), mean=[0], std=[1 / 255], channels=1
    )
    steps = [(x.clone(), y.clone()) for x, y in loader]
    assert [row for _, y in steps for row in y.tolist()] == list(range(64))
    assert all((x.cpu().flatten(1) == y.cpu()[:, None]).all() for x, y in steps)


def test_batches_are_pinned_after_a_restart_and_a_replacement():
    dataset = faults.Rows({3: "raise", 37: "SIGSEGV"}, width=40_000)
    with pytest.warns(UserWarning, match="Restarted|Skipping"):
        batches = list(faults.seeded_loader(dataset, pin_memory=True, restart_workers=True, skip_bad=2))
    assert all(batch.is_pinned() for batch in batches)
    assert faults.rows_of(batches) == faults.torch_rows({3: 4, 37: 38})
