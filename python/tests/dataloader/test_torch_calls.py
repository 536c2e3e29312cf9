"""Tests that shardfeed's iterator calls PyTorch's overridable methods exactly as PyTorch's iterators do."""

import itertools
import multiprocessing.context
import queue
import threading

import pytest

torch = pytest.importorskip("torch")

from torch.utils.data import IterableDataset, dataloader
from torch.utils.data._utils import fetch
from warned import does_not_warn, warns_once

from shardfeed import DataLoader

BASE = dataloader._BaseDataLoaderIter
TorchLoader = torch.utils.data.DataLoader


def to_lists(batches):
    return [batch.tolist() for batch in batches]


class Rows(IterableDataset):
    def __iter__(self):
        return iter(range(6))


def record_calls(loader_class, monkeypatch, dataset, **options):
    """Run a full, a partial and another full epoch, and return a log of PyTorch method calls and batches."""
    calls = []

    def spy(owner, name):
        original = getattr(owner, name)

        def logging_wrapper(self, *args, **kwargs):
            calls.append((name, *("the loader" if each is loader else each for each in args), kwargs))
            return original(self, *args, **kwargs)

        patch.setattr(owner, name, logging_wrapper)

    loader = loader_class(dataset, 2, **options)
    with monkeypatch.context() as patch:
        for name in "__init__", "_reset", "_next_index", "__next__", "__iter__", "__len__":
            spy(BASE, name)
        spy(TorchLoader, "check_worker_number_rationality")
        for count in None, 2, None:
            batches = to_lists(itertools.islice(loader, count))
            # After the last batch of an IterableDataset, PyTorch asks for an index whenever a worker runs out of rows.
            while options and isinstance(dataset, Rows) and count is None and calls[-1][0] == "_next_index":
                calls.pop()
            calls.append(batches)
    return calls


@pytest.mark.parametrize(
    "options", [{}, dict(num_workers=1), dict(num_workers=2, persistent_workers=True, prefetch_factor=1)], ids=str
)
@pytest.mark.parametrize("dataset", [range(11), Rows()], ids=["map-style", "iterable"])
def test_method_calls_match_pytorch(dataset, options, monkeypatch):
    # With several workers, PyTorch's calls depend on which worker finishes first.
    if options and isinstance(dataset, Rows):
        options = {**options, "num_workers": 1}
    assert record_calls(DataLoader, monkeypatch, dataset, **options) == record_calls(
        TorchLoader, monkeypatch, dataset, **options
    )


@pytest.mark.parametrize("options", [{}, dict(num_workers=2), dict(num_workers=2, persistent_workers=True)], ids=str)
def test_patched_iterator_constructor_can_skip_batches(options, monkeypatch):
    construct, reset = BASE.__init__, BASE._reset

    def patched_init(self, loader):
        construct(self, loader)
        self._num_yielded = vars(loader).pop("done", 0)
        for _ in range(self._num_yielded):
            next(self._sampler_iter)

    monkeypatch.setattr(BASE, "__init__", patched_init)
    monkeypatch.setattr(BASE, "_reset", lambda self, loader, first_iter=False: first_iter or reset(self, loader))
    loader = DataLoader(range(12), 2, **options)
    loader.done = 3
    batches = iter(loader)
    assert to_lists(batches) == [[6, 7], [8, 9], [10, 11]]
    assert batches._num_yielded == 6
    assert len(to_lists(loader)) == 6


@pytest.mark.parametrize("workers", [0, 1])
def test_patches_to_base_iterator_take_effect(workers, monkeypatch):
    construct, next_index = BASE.__init__, BASE._next_index

    def patched_init(self, loader):
        construct(self, loader)
        self._collate_fn = lambda rows: -torch.tensor(rows)

    monkeypatch.setattr(BASE, "__init__", patched_init)
    monkeypatch.setattr(BASE, "_next_index", lambda self: next_index(self)[::-1])
    assert to_lists(DataLoader(range(4), 2, num_workers=workers)) == [[-1, 0], [-3, -2]]


class RefillingBatchSampler:
    """A batch sampler that yields more batches after raising StopIteration."""

    def __iter__(self):
        self.waiting = [[0], None, [1], [2]]
        return self

    def __next__(self):
        if not self.waiting or (batch := self.waiting.pop(0)) is None:
            raise StopIteration
        return batch


@pytest.mark.parametrize("workers", [0, 1])
def test_sampler_is_polled_again_after_stop_iteration(workers):
    def iterate_twice(kind):
        batches = iter(kind(range(3), batch_sampler=RefillingBatchSampler(), num_workers=workers))
        return to_lists(batches), to_lists(batches)

    with warns_once("after it raised StopIteration") if workers else does_not_warn():
        assert iterate_twice(DataLoader) == iterate_twice(TorchLoader)


def test_random_sampler_with_huge_num_samples_is_read_lazily():
    sampler = torch.utils.data.RandomSampler(range(9), replacement=True, num_samples=10**100)
    assert len(next(iter(DataLoader(range(9), 2, sampler=sampler)))) == 2


class ThreadAsProcess(threading.Thread):
    pid = property(id)


class LocalQueue(queue.Queue):
    close = cancel_join_thread = lambda self: None


class ThreadContext(multiprocessing.context.SpawnContext):
    _name = "threads"
    Process = ThreadAsProcess
    Queue = LocalQueue


def allow_thread_workers(monkeypatch):
    """Stub out the process-wide side effects of PyTorch's worker loop, so that it can run in a thread."""
    monkeypatch.setattr(torch.utils.data._utils.signal_handling, "_set_worker_signal_handlers", lambda: None)
    monkeypatch.setattr(torch.utils.data._utils.worker, "_worker_info", None)
    monkeypatch.setattr(torch, "set_num_threads", lambda _: None)


def test_thread_workers_fall_back_to_pytorch_iterator(monkeypatch):
    allow_thread_workers(monkeypatch)
    loader = DataLoader(range(6), 2, num_workers=1, multiprocessing_context=ThreadContext(), persistent_workers=True)
    with warns_once("PyTorch's iterator", "real processes"):
        assert to_lists(loader) == to_lists(loader) == [[0, 1], [2, 3], [4, 5]]
    with warns_once("does not record a position"):
        loader.state_dict()

    other = DataLoader(range(6), 2)
    next(iter(other))
    loader.load_state_dict(other.state_dict())
    with pytest.raises(ValueError, match="state is ignored"):
        iter(loader)
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "accept")
    with warns_once("state is ignored"):
        assert len(to_lists(loader)) == 3


def test_pytorch_iterator_moves_batches_to_the_device(monkeypatch):
    allow_thread_workers(monkeypatch)
    options = {"num_workers": 1, "multiprocessing_context": ThreadContext(), "persistent_workers": True}
    loader = DataLoader(range(6), 2, device="meta", **options)
    with warns_once("PyTorch's iterator", "real processes"):
        assert [batch.device.type for _ in range(2) for batch in loader] == ["meta"] * 6
    assert len(iter(loader)) == 3


class PatchedTorchLoader(TorchLoader):
    """PyTorch's DataLoader with shardfeed's iterator, as patched by python -m shardfeed."""

    _get_iterator, _position = DataLoader._get_iterator, DataLoader._position


@pytest.mark.parametrize(
    "owner, name, workers",
    [
        (dataloader._SingleProcessDataLoaderIter, "_next_data", 0),
        (dataloader._MultiProcessingDataLoaderIter, "_next_data", 1),
        (fetch._MapDatasetFetcher, "fetch", 1),
    ],
)
def test_patching_bypassed_pytorch_method_warns(owner, name, workers, monkeypatch):
    original = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *args: original(*args) + 10)
    with warns_once("PyTorch's iterator", f"{owner.__name__}.{name}"):
        assert to_lists(PatchedTorchLoader(range(2), num_workers=workers)) == [[10], [11]]
    with warns_once("may not call", f"{owner.__name__}.{name}"):
        assert len(to_lists(DataLoader(range(2), num_workers=workers))) == 2


class Counting:
    def __init__(self):
        self.at = 0

    def __iter__(self):
        while self.at < 200:
            self.at += 1
            yield [self.at - 1]

    def state_dict(self):
        return {"at": self.at}


def count_prefetched_batches(kind, workers=2):
    sampler = Counting()
    assert len(to_lists(itertools.islice(kind(range(200), batch_sampler=sampler, num_workers=workers), 10))) == 10
    return sampler.at - 10


@pytest.mark.parametrize("kind", [DataLoader, PatchedTorchLoader])
def test_auto_env_var_keeps_prefetch_depth_for_stateful_sampler(kind, monkeypatch):
    monkeypatch.setenv("SHARDFEED_WORKERS", "auto")
    with warns_once("at most 4 workers", "Counting"):
        assert count_prefetched_batches(kind) == count_prefetched_batches(TorchLoader) == 4
    with does_not_warn():
        assert count_prefetched_batches(DataLoader, "auto") == 64


@pytest.mark.parametrize("loader_class", [DataLoader, TorchLoader])
def test_next_patched_in_mid_iteration_takes_effect(loader_class, monkeypatch):
    batches, original = iter(loader_class(range(4))), BASE.__next__
    assert next(batches).item() == 0
    with monkeypatch.context() as patch:
        patch.setattr(BASE, "__next__", lambda self: -original(self))
        assert [next(batches).item(), next(batches).item()] == [-1, -2]
    assert next(batches).item() == 3
