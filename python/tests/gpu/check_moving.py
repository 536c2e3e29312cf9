"""Tests of the argument `device` with unusual batches, reused memory, other threads and Ctrl-C, for all loaders."""

import dataclasses
import gc
import signal
import warnings
from collections import Counter, UserDict, namedtuple
from collections.abc import MutableMapping
from concurrent.futures import Future, ThreadPoolExecutor
from types import SimpleNamespace

import numpy
import pytest
import torch
from torch.nn.utils.rnn import PackedSequence

from shardfeed import Batch, DataLoader, Loader, concat
from shardfeed._batches import containers

from .common import RUNTIME, Graph, Subclass


def new_dataloader(make, count=2, workers=0, device="cuda"):
    return DataLoader(range(count), collate_fn=lambda rows: make(rows[0]), num_workers=workers, device=device)


def new_loader(make, count=2, workers=0, device="cuda"):
    options = {"shuffle": False, "num_workers": workers, "device": device}
    return Loader(range(count), collate_rows=lambda rows: make(rows[0]), **options)


pytestmark = pytest.mark.filterwarnings("error::UserWarning")
LOADERS = pytest.mark.parametrize("new", [new_dataloader, new_loader])


def full(value):
    return torch.full((3,), float(value))


class InPlace:
    def __init__(self, x):
        self.x = x

    def to(self, device):
        self.x = self.x.to(device)


class Asynchronous:
    __slots__ = ("inner",)

    def __init__(self, x):
        self.inner = {"x": x}

    def to(self, device):
        return Asynchronous(self.inner["x"].to(device, non_blocking=True))


class StickyMapping(MutableMapping):
    """A mapping that moves each value to its own device, and shares its storage with its shallow copies."""

    def __init__(self, values, device="cpu"):
        self.device, self.stored = device, {}
        self.update(values)

    def __setitem__(self, key, value):
        self.stored[key] = value.to(self.device)

    def __getitem__(self, key):
        return self.stored[key]

    def __delitem__(self, key):
        del self.stored[key]

    def __iter__(self):
        return iter(self.stored)

    def __len__(self):
        return len(self.stored)


class MovableMapping(StickyMapping):
    def to(self, device):
        return MovableMapping(self.stored, device)


class LazyMapping(MovableMapping):
    def values(self):
        raise RuntimeError("the values cannot be stacked")


class MissesNestedValues(StickyMapping):
    def __setitem__(self, key, value):
        self.stored[key] = value

    def to(self, device):
        return self


class StickyDict(dict):
    def __setitem__(self, key, value):
        super().__setitem__(key, value.cpu())

    def to(self, device):
        return StickyDict(x=self["x"].to(device))


class Frozen(UserDict):
    def __copy__(self):
        raise TypeError("cannot be copied")


class KeysAreAttributes(dict):
    def __init__(self, **values):
        super().__init__(values)
        self.__dict__ = self


@dataclasses.dataclass(frozen=True)
class Edge:
    to: torch.Tensor

    def __post_init__(self):
        object.__setattr__(self, "derived", [self.to])


def with_attributes(container, **attributes):
    vars(container).update(attributes)
    return container


def with_parent(x):
    parent = UserDict(x=x)
    parent["child"] = with_attributes(UserDict(x=x), parent=parent)
    return parent


Move = namedtuple("Move", "pin_memory to")

# For each kind of batch, a function that wraps a tensor, and one that returns the tensors that must be moved.
KINDS = {
    "subclass": (lambda x: {"x": x.as_subclass(Subclass)}, lambda batch: [batch["x"]]),
    "packed": (lambda x: PackedSequence(x, torch.tensor([3])), lambda batch: [batch.data]),
    "graph": (lambda x: [Graph(x)], lambda batch: [batch[0].x]),
    "in_place": (InPlace, lambda batch: [batch.x]),
    "nested_in_place": (lambda x: {"inner": InPlace(x)}, lambda batch: [batch["inner"].x]),
    "asynchronous": (Asynchronous, lambda batch: [batch.inner["x"]]),
    "own_device": (lambda x: MovableMapping({"x": x}), lambda batch: [batch["x"]]),
    "lazy": (lambda x: [LazyMapping({"x": x})], lambda batch: [batch[0]["x"]]),
    "incomplete_to": (lambda x: MissesNestedValues({"x": [x]}), lambda batch: batch["x"]),
    "keys_are_attributes": (lambda x: KeysAreAttributes(x=x), lambda batch: [batch["x"], batch.x]),
    "named_tuple": (lambda x: Move(x, x), list),
    "dataclass": (Edge, lambda batch: [batch.to, *batch.derived]),
    "mapping_attribute": (lambda x: with_attributes(UserDict(), mask=x), lambda batch: [batch.mask]),
    "batch_attribute": (lambda x: with_attributes(Batch(x=x), mask=x), lambda batch: [batch["x"], batch.mask]),
    "long_attribute": (
        lambda x: with_attributes(UserDict(), targets=[*[{"id": 1}] * 30_000, x]),
        lambda batch: batch.targets[-1:],
    ),
    "large_object": (lambda x: with_attributes(Graph(x), dataset=[object()] * 30_000), lambda batch: [batch.x]),
    "counter": (lambda x: Counter(x=x), lambda batch: [batch["x"]]),
    "cycle": (with_parent, lambda batch: [batch["x"], batch["child"]["x"]]),
}


@LOADERS
@pytest.mark.parametrize("is_pinned", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_tensors_arrive_with_their_values_from_a_reused_buffer(schedule, new, kind, is_pinned):
    wrap, tensors_of = KINDS[kind]
    buffer = full(0).pin_memory() if is_pinned else full(0)
    steps = []
    for batch in new(lambda number: wrap(buffer.fill_(number)), 4):
        assert all(tensor.is_cuda for tensor in tensors_of(batch))
        steps.append([tensor.clone() for tensor in tensors_of(batch)])  # stays queued until the loop has ended
    assert [{tensor.cpu()[0].item() for tensor in step} for step in steps] == [{0}, {1}, {2}, {3}]


@LOADERS
@pytest.mark.parametrize("kind", KINDS)
def test_other_devices_follow_the_same_rule(new, kind):
    wrap, tensors_of = KINDS[kind]
    for batch in new(lambda number: wrap(full(number)), device="meta"):
        assert all(tensor.is_meta for tensor in tensors_of(batch))


@LOADERS
def test_dict_that_moves_its_values_back(schedule, new):
    batches = list(new(lambda number: StickyDict(x=full(number + 1))))
    assert [(batch["x"].is_cuda, batch["x"].tolist()) for batch in batches] == [(True, [1] * 3), (True, [2] * 3)]


def test_batch_to_follows_the_same_rule_and_keeps_row_numbers_on_the_cpu(tmp_path):
    numpy.savez(tmp_path / "rows.npz", x=numpy.arange(4))
    [batch] = Loader(concat([tmp_path / "rows.npz"] * 2), 8)
    batch["move"], batch.mask, samples = Move(full(1), full(1)), full(2), batch.samples
    moved = batch.to("cuda")
    assert moved["x"].is_cuda and moved["move"].to.is_cuda
    assert moved.mask.is_cuda and not batch.mask.is_cuda
    assert moved.samples is samples and moved.sources is batch.sources


@LOADERS
@pytest.mark.parametrize("device", ["cuda", "meta"])
@pytest.mark.parametrize(
    "wrap, name",
    [
        (lambda x: [SimpleNamespace(name="a", mask=[x])], "SimpleNamespace.mask"),
        (lambda x: with_attributes(UserDict(), info=SimpleNamespace(size=x)), "UserDict.info"),
        (
            lambda x: [SimpleNamespace(mask=None), SimpleNamespace(mask=x, ids=[{"id": 1}] * 999)],
            "SimpleNamespace.mask",
        ),
        (lambda x: with_attributes(Frozen(), mask=x), "Frozen.mask"),
    ],
)
def test_tensor_that_stays_behind_causes_one_warning(new, device, wrap, name):
    loader = new(lambda number: wrap(full(number)), device=device)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        assert len([*loader, *loader]) == 4
    assert [name in str(each.message) for each in caught] == [True]


@LOADERS
def test_mapping_that_refuses_its_values_causes_a_warning(new):
    class Refusing(StickyDict):
        to = None

    with pytest.warns(UserWarning, match=r"Refusing\['x'\] was not moved"):
        assert [batch["x"].tolist() for batch in new(lambda number: Refusing(x=full(number)))] == [[0] * 3, [1] * 3]


@LOADERS
def test_models_in_attributes_stay_where_they_are(new):
    model = torch.nn.Linear(1, 1)
    batches = list(new(lambda number: with_attributes(UserDict(), context={"model": model, "x": full(number)})))
    assert not model.weight.is_cuda and all(batch.context["x"].is_cuda for batch in batches)


@LOADERS
def test_shared_objects_in_attributes_are_neither_changed_nor_read(new):
    shared, dataset = InPlace(full(1)), LazyMapping({"x": full(1)})
    with pytest.warns(UserWarning, match=r"UserDict\.(shared|dataset) was not moved"):
        for batch in new(lambda number: with_attributes(UserDict(x=full(number)), shared=shared, dataset=dataset)):
            assert batch["x"].is_cuda and batch.shared is shared and batch.dataset is dataset
    assert not shared.x.is_cuda


@LOADERS
@pytest.mark.parametrize("batches_per_epoch", [1, 24])
def test_loop_that_never_waits_holds_few_batches(monkeypatch, new, batches_per_epoch):
    size = 12 << 20
    loader = new(lambda number: torch.full((size,), number, dtype=torch.uint8), batches_per_epoch)
    torch.cuda.synchronize()
    gc.collect()
    torch.cuda.empty_cache()
    torch.cuda.reset_peak_memory_stats()
    before = torch.cuda.memory_reserved()
    monkeypatch.setattr(RUNTIME, "eager_side_streams", True)
    firsts = [batch[:1].clone() for _ in range(24 // batches_per_epoch) for batch in loader]
    assert (torch.cuda.max_memory_reserved() - before) // size <= 8
    assert [first.item() for first in firsts] == [number % batches_per_epoch for number in range(24)]


@LOADERS
def test_loop_that_reads_each_result_gets_no_further_wait(new):
    waits = []
    batches = iter(new(lambda number: [full(number), with_attributes(Graph(full(number)), ids=[{1: 2}] * 999)], 8))
    for _ in range(8):
        before = RUNTIME.host_waits
        batch = next(batches)
        waits.append(RUNTIME.host_waits - before)
        batch[0].cpu()
    assert waits == [0] * 8


@LOADERS
def test_numbers_in_lists_are_not_visited_one_by_one(monkeypatch, new):
    visits, is_container = [], containers.is_container
    monkeypatch.setattr(containers, "is_container", lambda value: visits.append(value) or is_container(value))
    lists = {
        "ids": [list(range(512))] * 32,
        "scores": list(numpy.zeros(999)),
        "objects": [{"polygon": [(0.5, 1.5)] * 99, "name": "a", "area": None}] * 99,
    }
    [batch] = new(lambda number: {"x": full(number), **lists, "mixed": [1, [2, full(number)]]}, 1)
    assert batch["mixed"][1][1].is_cuda and all(batch[name] == value for name, value in lists.items())
    assert len(visits) < 100


@pytest.mark.parametrize(
    "start",
    [
        lambda: iter(new_dataloader(full, workers=1)),
        lambda: new_dataloader(full, workers=1).batches(0, 2, seed=0),
        lambda: iter(new_loader(full, workers=1)),
        lambda: new_loader(full, workers=1).batches(0, 2),
        lambda: new_loader(full, workers=1).epoch(0),
    ],
)
def test_gpu_is_chosen_in_the_call_and_not_by_the_reading_thread(start):
    with torch.cuda.device(1), ThreadPoolExecutor(1) as thread:
        batches = start()
        assert thread.submit(lambda: [batch.device.index for batch in batches]).result() == [1, 1]


class Interrupts:
    """A batch whose move is interrupted by Ctrl-C, once for each number in `armed`."""

    armed = set()

    def __init__(self, number):
        self.number = number

    def to(self, device):
        if self.number in self.armed:
            self.armed.remove(self.number)
            signal.raise_signal(signal.SIGINT)
        return self


@pytest.fixture
def ctrl_c():
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, previous)


def read_through_interrupts(batches, on_interrupt=lambda got: None):
    got = []
    while True:
        try:
            got += [next(batches).number]
        except KeyboardInterrupt:
            on_interrupt(list(got))
            got.append("Ctrl-C")
        except StopIteration:
            return got


@LOADERS
@pytest.mark.parametrize("device", ["cuda", "cpu"])
@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize("number", [0, 2, 4])
def test_next_and_resume_deliver_an_interrupted_batch(ctrl_c, new, device, workers, number):
    Interrupts.armed, states = {number}, []
    loader = new(Interrupts, 5, workers, device)
    got = read_through_interrupts(iter(loader), lambda got: states.append(loader.state_dict()))
    assert got == [*range(number), "Ctrl-C", *range(number, 5)]
    assert loader.stats()["batches"] == 5
    resumed = new(Interrupts, 5, workers, device)
    resumed.load_state_dict(states[0])
    assert [batch.number for batch in resumed] == list(range(number, 5))


@LOADERS
def test_state_counts_an_interrupted_batch_once_it_is_delivered(ctrl_c, new):
    Interrupts.armed = {1}
    loader, resumed = new(Interrupts, 5), new(Interrupts, 5)
    batches = iter(loader)
    next(batches)
    pytest.raises(KeyboardInterrupt, next, batches)
    assert next(batches).number == 1
    resumed.load_state_dict(loader.state_dict())
    assert [batch.number for batch in resumed] == [2, 3, 4]


@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize("new, options", [(new_dataloader, {"seed": 0}), (new_loader, {})])
def test_numbered_batches_deliver_an_interrupted_batch(ctrl_c, new, options, workers):
    Interrupts.armed = {0, 2}
    got = read_through_interrupts(new(Interrupts, 3, workers).batches(0, 4, **options))
    assert got == ["Ctrl-C", 0, 1, "Ctrl-C", 2, 0]


def test_pytorch_iterator_delivers_an_interrupted_batch(ctrl_c, monkeypatch):
    monkeypatch.setattr("shardfeed._dataloader.tracking.torch_iterator.has_threads_as_workers", lambda loader: True)
    Interrupts.armed = {1}
    with pytest.warns(UserWarning, match="uses PyTorch's iterator"):
        assert read_through_interrupts(iter(new_dataloader(Interrupts, 3))) == [0, "Ctrl-C", 1, 2]


@pytest.mark.parametrize("new, workers", [(new_dataloader, 2), (new_loader, 0)])
def test_ctrl_c_while_the_loop_waits_for_the_background_copy(monkeypatch, new, workers):
    calls, exception = [], Future.exception

    def interrupt_third_wait(future):
        calls.append(future)
        if len(calls) == 3:
            raise KeyboardInterrupt
        return exception(future)

    monkeypatch.setattr(Future, "exception", interrupt_third_wait)
    Interrupts.armed = set()
    assert read_through_interrupts(iter(new(Interrupts, 4, workers))) == [0, 1, "Ctrl-C", 2, 3]
