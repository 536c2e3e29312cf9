"""Tests that the TensorDataset fast path, which gathers a whole batch at once, matches PyTorch's DataLoader."""

import functools

import numpy
import pytest

torch = pytest.importorskip("torch")
from torch.utils.data import DataLoader, Subset, TensorDataset

import shardfeed
from shardfeed._dataloader.map_style import map_reader

ROWS = 40


def make_tensor(*shape, dtype=torch.float32):
    return torch.arange(ROWS * int(numpy.prod(shape))).reshape(ROWS, *shape).to(dtype)


def make_dataset():
    return TensorDataset(make_tensor(784), make_tensor(dtype=torch.int64))


@pytest.fixture
def gathered(monkeypatch):
    """Return a list that records whether each batch loaded in the main process used the gather fast path."""
    notes, gather = [], map_reader.gather

    def spy(*arguments):
        batch = gather(*arguments)
        notes.append(batch is not None)
        return batch

    monkeypatch.setattr(map_reader, "gather", spy)
    return notes


def assert_matches_pytorch(dataset, **options):
    def batches(kind):
        seeded = {"generator": torch.Generator().manual_seed(1), "batch_size": 16, "shuffle": True}
        return list(kind(dataset, **(options if "batch_sampler" in options else {**seeded, **options})))

    ours, theirs = batches(shardfeed.DataLoader), batches(DataLoader)
    assert len(ours) == len(theirs) > 0
    for got, want in zip(ours, theirs):
        assert type(got) is type(want) and len(got) == len(want)
        for a, b in zip(got, want):
            assert (type(a), a.dtype, a.shape, a.requires_grad) == (type(b), b.dtype, b.shape, b.requires_grad)
            assert a.is_contiguous() == b.is_contiguous()
            assert torch.equal(a, b)


GATHERED = {
    "plain": make_dataset,
    "types": lambda: TensorDataset(
        *(make_tensor(600, dtype=t) for t in (torch.bool, torch.uint8, torch.bfloat16, torch.float64, torch.complex64))
    ),
    "no values": lambda: TensorDataset(make_tensor(0), make_tensor(3, 0)),
    "views": lambda: TensorDataset(
        make_tensor(700)[:, 1::2], make_tensor(20, 30).transpose(1, 2), make_tensor(1).expand(-1, 500)
    ),
    "images": lambda: TensorDataset(make_tensor(3, 16, 16)),
    "list": lambda: Subset(make_dataset(), list(range(39, 3, -1))),
    "nested": lambda: Subset(
        Subset(Subset(make_dataset(), torch.arange(ROWS).flip(0)), numpy.arange(2, 38)), range(1, 30)
    ),
    "negative rows": lambda: Subset(make_dataset(), range(-1, -20, -1)),
    "split": lambda: torch.utils.data.random_split(make_dataset(), [30, 10])[0],
}


@pytest.mark.parametrize("name", GATHERED)
def test_supported_datasets_use_fast_path(name, gathered):
    assert_matches_pytorch(GATHERED[name]())
    assert gathered and all(gathered)
    assert_matches_pytorch(GATHERED[name](), num_workers=1)


class Doubled(TensorDataset):
    def __getitem__(self, row):
        return tuple(2 * value for value in super().__getitem__(row))


def make_dataset_with_getitems():
    dataset = make_dataset()
    dataset.__getitems__ = lambda rows: [(torch.tensor(-row),) for row in rows]
    return dataset


BY_ROW = {
    "subclass": lambda: Doubled(make_tensor(3)),
    "own __getitems__": make_dataset_with_getitems,
    "gradients": lambda: TensorDataset(make_tensor(3).requires_grad_()),
    "channels last": lambda: TensorDataset(make_tensor(8, 8, 3).permute(0, 3, 1, 2)),
    "rows of rows": lambda: Subset(make_dataset(), torch.arange(ROWS).reshape(-1, 2)),
    "masks": lambda: Subset(make_dataset(), [True] * 20),
}


@pytest.mark.parametrize("name", BY_ROW)
def test_unsupported_datasets_are_read_row_by_row(name, gathered):
    assert_matches_pytorch(BY_ROW[name]())
    assert not any(gathered)


def test_patched_getitem_is_respected(monkeypatch):
    original = TensorDataset.__getitem__
    monkeypatch.setattr(TensorDataset, "__getitem__", functools.wraps(original)(lambda self, row: original(self, 0)))
    assert_matches_pytorch(make_dataset())


def test_collate_fn_or_env_var_disables_fast_path(gathered, monkeypatch):
    assert_matches_pytorch(make_dataset(), collate_fn=lambda rows: [torch.stack([x for x, _ in rows]).flip(0)])
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    assert_matches_pytorch(make_dataset())
    assert not any(gathered)


@pytest.mark.parametrize(
    "batch",
    [[3, 3, 1], (2, 0), numpy.array([5, 4]), torch.tensor([7, 6]), [torch.tensor([1]), torch.tensor([2])], [1, -1]],
)
def test_all_index_types_match_pytorch(batch):
    assert_matches_pytorch(make_dataset(), batch_sampler=[batch])


def test_batches_are_copies_and_reflect_replaced_tensors():
    dataset = make_dataset()
    batches = iter(shardfeed.DataLoader(dataset, 4))
    next(batches)[0].zero_()
    assert torch.equal(dataset.tensors[0], make_tensor(784))
    dataset.tensors = (-make_tensor(),)
    assert next(batches)[0].tolist() == [-4, -5, -6, -7]


@pytest.mark.parametrize("dataset", [make_dataset(), Subset(make_dataset(), [0, 1])])
def test_out_of_range_index_raises_same_error_as_pytorch(dataset):
    errors = []
    for kind in shardfeed.DataLoader, DataLoader:
        with pytest.raises(IndexError) as caught:
            list(kind(dataset, batch_sampler=[[0, ROWS]]))
        errors.append(str(caught.value))
    assert errors[0] == errors[1]


def test_collate_fn_registered_for_tuples_is_respected(monkeypatch):
    monkeypatch.setitem(
        torch.utils.data._utils.collate.default_collate_fn_map, tuple, lambda rows, collate_fn_map: [rows[0][0]]
    )
    assert_matches_pytorch(make_dataset())
