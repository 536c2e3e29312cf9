"""Randomized tests that DataLoader behaves like PyTorch's, and that resuming matches an uninterrupted run.

Each seed selects a dataset, a sampler, a collate function, loader arguments, an injected fault and a sequence of
operations. To try more seeds:

    SHARDFEED_TEST_DATALOADERS=2000 python -m pytest python/tests/dataloader/test_dataloader_differential.py
"""

import dataclasses
import io
import os
import random
import warnings
import weakref
from collections import OrderedDict, namedtuple
from collections.abc import Mapping
from functools import partial
from types import SimpleNamespace

import numpy
import pytest

import shardfeed

torch = pytest.importorskip("torch")
from noisy import generators as get_generators
from noisy import seed_all, set_generators
from torch.utils import data
from torch.utils.data.datapipes.iter import IterableWrapper
from torch.utils.data.datapipes.map import SequenceWrapper

CASES = int(os.environ.get("SHARDFEED_TEST_DATALOADERS", "50"))
EPOCHS = 3
MAX_BATCHES = 100  # batches
WARNINGS = "Length of IterableDataset|This DataLoader will create|'pin_memory' argument"
END = ("raised", StopIteration, False)

pytestmark = [
    pytest.mark.filterwarnings("ignore:This DataLoader will create", "ignore:'pin_memory' argument"),
    # PyTorch's iterator raises in __del__ if its constructor rejected the arguments.
    pytest.mark.filterwarnings("ignore:Exception ignored in. <function _MultiProcessingDataLoaderIter"),
]

Pair = namedtuple("Pair", "image label")


@dataclasses.dataclass
class Record:
    rows: object
    note: str


class TensorSubclass(torch.Tensor):
    pass


class CustomError(Exception):
    pass


class ErrorWithFields(Exception):
    """An error that can't be built from a message alone."""

    def __init__(self, message, code):
        super().__init__(message)
        self.code = code


ERRORS = [
    ValueError,
    KeyError,
    IndexError,
    FileNotFoundError,
    CustomError,
    partial(ErrorWithFields, code=3),
    StopIteration,
]


@pytest.fixture(autouse=True)
def impatient_pytorch(monkeypatch):
    """Shorten the time that PyTorch waits for each worker when an iterator is garbage collected."""
    monkeypatch.setattr(data._utils, "MP_STATUS_CHECK_INTERVAL", 0.05)


def consume_global_rngs():
    """Consume a random number from each global RNG, as augmentation and dropout do, and return the sum."""
    return torch.rand(()).item() + numpy.random.rand() + random.random()


def hash_rng_states(loader_generator):
    """Return hashes of the states of the torch, NumPy and Python RNGs, and of loader_generator."""
    python_state, numpy_state, torch_state = get_generators()
    return {
        "torch": hash(torch_state.numpy().tobytes()),
        "numpy": hash((numpy_state[1].tobytes(), *numpy_state[2:])),
        "random": hash(python_state),
        "own": hash(loader_generator.get_state().numpy().tobytes()),
    }


# Each function builds a sample from a number.
SAMPLES = {
    "number": lambda x: x,
    "text": lambda x: f"Zoë {x}",
    "pair": lambda x: (torch.full((2, 3), x), int(x)),
    "named": lambda x: Pair(numpy.full((2, 2), x, "float32"), numpy.int16(x)),
    "nested": lambda x: {"ids": [x, x + 1], "meta": OrderedDict(name=str(x).encode(), odd=int(x) % 2 == 1)},
    "types": lambda x: [
        torch.tensor(x).to(kind) for kind in (torch.bfloat16, torch.bool, torch.uint8, torch.complex64)
    ],
    "large": lambda x: {"image": torch.arange(3 * 96 * 96.0).reshape(3, 96, 96) + x, "mask": numpy.full((200, 200), x)},
    "growing": lambda x: torch.full((int(x) % 7 * 9000,), x),  # default_collate rejects unequal shapes
    "views": lambda x: (
        torch.arange(24.0).reshape(4, 6).add(x).T[::2],
        numpy.asfortranarray(numpy.arange(6).reshape(2, 3) + x),
    ),
    "empty": lambda x: (torch.empty(0, 3), x, {}),
    "with None": lambda x: (x, None),
}


def hash_to_tensor(batch):
    """Return a small tensor that contains a hash of all values in the batch."""
    return torch.tensor([hash(repr(describe(batch))) % 1000, 1.0, 0.0, 2.0])


def collate_with_aliased_tensor(batch):
    ids = hash_to_tensor(batch).repeat(5000)
    return {"input_ids": ids, "labels": ids}


COLLATORS = {
    "default": None,
    "identity": lambda batch: batch,
    "in a tuple": lambda batch: (batch,),
    "record": lambda batch: Record(batch, "note"),
    "None": lambda batch: None,
    "one tensor twice": collate_with_aliased_tensor,
    "channels last": lambda batch: (
        hash_to_tensor(batch).repeat(6000).reshape(2, 3, 40, 100).contiguous(memory_format=torch.channels_last)
    ),
    "sparse": lambda batch: hash_to_tensor(batch).to_sparse(),
    "subclass": lambda batch: hash_to_tensor(batch).as_subclass(TensorSubclass),
    "gradient": lambda batch: hash_to_tensor(batch).requires_grad_(),
    "arrays": lambda batch: [
        numpy.array(["a", "雨"]),
        numpy.array([{}, None]),
        numpy.ma.masked_equal(hash_to_tensor(batch).numpy(), 0),
    ],
}


def describe(value, seen=None):
    """Convert a batch to a summary of its types and values that can be compared with ==."""
    seen = {} if seen is None else seen
    kind = type(value).__name__
    if isinstance(value, torch.Tensor):
        dense = value.detach().as_subclass(torch.Tensor).to_dense()
        content = hash(dense.to(torch.complex128).numpy().tobytes())
        channels_last = dense.is_contiguous(memory_format=torch.channels_last)
        identity = seen.setdefault(id(value), len(seen))
        return (
            kind,
            value.dtype,
            value.layout,
            tuple(value.shape),
            value.requires_grad,
            channels_last,
            identity,
            content,
        )
    if isinstance(value, numpy.ndarray):
        content = hash(value.tobytes()) if value.size > 100 else value.tolist()
        return kind, value.dtype, value.shape, value.flags.writeable, content
    if isinstance(value, Record):
        return kind, describe(vars(value), seen)
    if isinstance(value, Mapping):
        return kind, [(key, describe(item, seen)) for key, item in value.items()]
    if isinstance(value, (list, tuple)):
        return kind, [describe(item, seen) for item in value]
    return kind, value


def maybe_inject_fault(case, place):
    if case.fault == place:
        raise case.error("planned")


def sample(case, row):
    if row % 5 == case.bad_row:
        maybe_inject_fault(case, "sample")
    noise = consume_global_rngs() / 4 if case.noise != "none" else 0.0
    return SAMPLES[case.sample](row + noise if case.noise == "kept" else float(row))


def collate(case, batch):
    if hash_to_tensor(batch)[0] % 3 == 0:
        maybe_inject_fault(case, "collator")
    return (COLLATORS[case.collator] or data.default_convert)(batch)


def init_worker(case, worker):
    maybe_inject_fault(case, "worker_init_fn")
    info = data.get_worker_info()
    assert (info.id, info.seed) == (worker, torch.initial_seed())
    if isinstance(info.dataset, Stream):
        info.dataset.offset = 1000 * (worker + 1)


class Rows(data.Dataset):
    def __init__(self, case, first=0):
        self.case = case
        self.first = first

    def __len__(self):
        return self.case.rows

    def __getitem__(self, row):
        return sample(self.case, self.first + range(len(self))[row])


class BatchedRows(Rows):
    def __getitems__(self, rows):
        return [self[row] for row in reversed(rows)]


class KeyedRows(Rows):
    def __getitem__(self, key):
        return super().__getitem__(KEYS[self.case.key][1](key))


# Each pair of functions converts a row number to a key, and back.
KEYS = {
    "text": (str, int),
    "tuple": (lambda row: (row, "crop"), lambda key: key[0]),
    "numpy": (numpy.int32, lambda key: key.item()),
    "tensor": (torch.tensor, lambda key: key.item()),
    "dict": (lambda row: {"row": row}, lambda key: key["row"]),
    "slice": (lambda row: slice(row, row + 1), lambda key: key.start),
    "negative": (lambda row: -1 - row, int),
    "huge": (lambda row: 2**70 + row, lambda key: key - 2**70),
}


class Stream(data.IterableDataset):
    """An IterableDataset whose rows and length differ between workers."""

    offset = 0

    def __init__(self, case):
        self.case = case

    def rows(self):
        info = data.get_worker_info()
        if info is None:
            return range(self.case.rows)
        first = self.offset + 100 * info.id + 10 * info.num_workers
        return range(first, first + self.case.shares[info.id])

    def __iter__(self):
        maybe_inject_fault(self.case, "__iter__")
        return map(partial(sample, self.case), self.rows())  # unlike a generator, map continues after an error


class SizedStream(Stream):
    def __len__(self):
        return self.case.rows

    def __iter__(self):
        maybe_inject_fault(self.case, "__iter__")
        for row in self.rows():
            yield sample(self.case, row)


class StatefulStream(Stream):
    start = 0
    given = 0

    def __iter__(self):
        self.given = self.start
        self.start = 0
        return map(self.read, self.rows()[self.given :])

    def read(self, row):
        self.given += 1
        return sample(self.case, row)

    def state_dict(self):
        return {"given": self.given}

    def load_state_dict(self, state):
        self.start = self.given = state["given"]


class RewindingStream(Stream):
    """An IterableDataset that is its own iterator, and restarts after raising StopIteration."""

    def __iter__(self):
        self.left = super().__iter__()
        return self

    def __next__(self):
        try:
            return next(self.left)
        except StopIteration:
            iter(self)
            raise


MAP_DATASETS = {
    "rows": Rows,
    "__getitems__": BatchedRows,
    "keys": KeyedRows,
    "Subset": lambda case: data.Subset(Rows(case), range(case.rows)[::-1]),
    "Subset with __getitems__": lambda case: data.Subset(BatchedRows(case), list(range(0, case.rows, 2))),
    "ConcatDataset": lambda case: Rows(case) + data.Subset(BatchedRows(case, 50), range(case.rows // 2)),
    "TensorDataset": lambda case: data.TensorDataset(torch.arange(case.rows), torch.eye(case.rows)),
    "list": lambda case: [SAMPLES[case.sample](float(row)) for row in range(case.rows)],
    "MapDataPipe": lambda case: SequenceWrapper(range(case.rows)).map(partial(sample, case)),
}
STREAMS = {
    "stream": Stream,
    "sized stream": SizedStream,
    "stateful stream": StatefulStream,
    "rewinding stream": RewindingStream,
    "ChainDataset": lambda case: Stream(case) + SizedStream(case),
    "IterDataPipe": lambda case: (
        IterableWrapper(range(case.rows)).shuffle().sharding_filter().map(partial(sample, case))
    ),
}


class EagerSampler:
    """A sampler that shuffles all its indices as soon as __iter__ is called."""

    def __init__(self, case, length):
        self.case = case
        self.length = length

    def __len__(self):
        return self.length

    def __iter__(self):
        maybe_inject_fault(self.case, "iter(sampler)")
        return map(self.key, sorted(range(self.length), key=lambda row: consume_global_rngs()))

    def key(self, row):
        if row == self.case.bad_row:
            maybe_inject_fault(self.case, "sampler")
        return KEYS[self.case.key][0](row) if self.case.dataset == "keys" else row


class LazySampler(EagerSampler):
    """A sampler that picks each random index on demand."""

    def __iter__(self):
        maybe_inject_fault(self.case, "iter(sampler)")
        for _ in range(self.length):
            yield self.key(int(consume_global_rngs() * 1000) % self.length)


class UnsizedSampler:
    def __init__(self, items):
        self.items = items

    def __iter__(self):
        return iter(self.items)


class EagerBatchSampler:
    """A batch sampler that consumes its whole sampler in __iter__, and yields batches of varying size."""

    def __init__(self, sampler, kind):
        self.sampler = sampler
        self.kind = kind

    def __iter__(self):
        keys = list(self.sampler)
        return iter([self.kind(keys[first : first + 1 + first % 4]) for first in range(0, len(keys), 3)])


SAMPLERS = {
    "none": lambda case, length, own: None,
    "random": lambda case, length, own: data.RandomSampler(range(length)),
    "random with a generator": lambda case, length, own: data.RandomSampler(range(length), generator=own),
    "with replacement": lambda case, length, own: data.RandomSampler(range(length), True, 40),
    "weighted": lambda case, length, own: data.WeightedRandomSampler(range(1, length + 1), 9),
    "subset": lambda case, length, own: data.SubsetRandomSampler(range(0, length, 2)),
    "distributed": lambda case, length, own: data.DistributedSampler(range(length), 2, case.seed % 2, seed=case.seed),
    "list": lambda case, length, own: [row // 2 for row in range(length)],
    "unsized": lambda case, length, own: UnsizedSampler(range(length)),
    "eager": lambda case, length, own: EagerSampler(case, length),
    "lazy": lambda case, length, own: LazySampler(case, length),
}
BATCH_SAMPLERS = {
    "stock": lambda sampler: data.BatchSampler(sampler, 3, False),
    "lists": lambda sampler: EagerBatchSampler(sampler, list),
    "tuples": lambda sampler: EagerBatchSampler(sampler, tuple),
}
# PyTorch rejects most of these, in the constructor or in iter(). Several are invalid only in combination with other
# arguments.
ODD_ARGUMENTS = [
    {"num_workers": -1},
    {"batch_size": 0},
    {"batch_size": 2.0},
    {"batch_size": None, "drop_last": True},
    {"drop_last": 1},
    {"shuffle": True},
    {"sampler": [0]},
    {"sampler": 3},
    {"batch_sampler": [[0], []]},
    {"timeout": -1},
    {"timeout": 60},
    {"prefetch_factor": 0},
    {"persistent_workers": True},
    {"multiprocessing_context": "fork"},
    {"multiprocessing_context": "threads"},
    {"generator": 1},
    {"collate_fn": 1},
    {"seed": 1},
]
# The operations that a simulated training loop performs, with their relative frequencies.
STEPS = {
    "next": 9,
    "next of the older": 3,
    "finish": 2,
    "iter": 2,
    "break": 1,
    "set_epoch": 1,
    "len": 1,
    "attributes": 1,
}
ATTRIBUTES = "batch_size drop_last num_workers prefetch_factor persistent_workers pin_memory timeout in_order".split()


def choose_case(seed):
    """Return a random, valid test case with no injected fault, and the RNG that generated it."""
    rng = random.Random(seed)
    case = SimpleNamespace(seed=seed, fault=None, error=rng.choice(ERRORS), bad_row=rng.randrange(5))
    case.rows = rng.choice([1, 2, 6, 12, 13, 23])
    case.shares = [rng.choice([0, 1, 4, 6, 13]) for _ in range(3)]
    case.dataset = rng.choice([*MAP_DATASETS, *STREAMS])
    case.stream = case.dataset in STREAMS
    case.key = rng.choice(list(KEYS))
    case.sample = rng.choice(list(SAMPLES))
    case.collator = rng.choice(["default", rng.choice(list(COLLATORS))])
    case.sampler = (
        "none" if case.stream else rng.choice(["eager", "lazy"] if case.dataset == "keys" else ["none", *SAMPLERS])
    )
    case.batch_sampler = rng.choice([None, None, None, *BATCH_SAMPLERS]) if case.sampler != "none" else None
    case.own_generator = rng.random() < 0.3
    case.init = rng.random() < 0.3
    case.loop_draws = rng.random() < 0.7
    case.arguments = {"pin_memory": rng.random() < 0.1, **choose_workers(rng)}
    if not case.batch_sampler:
        case.arguments["batch_size"] = rng.choice([None, 1, 2, 3, 4, 30])
        case.arguments["drop_last"] = case.arguments["batch_size"] is not None and rng.random() < 0.3
    if case.sampler == "none" and (not case.stream or case.dataset == "IterDataPipe"):
        case.arguments["shuffle"] = rng.choice([None, False, True, True])
    return case, rng


def choose_workers(rng):
    workers = rng.choice([0, 0, 0, 1, 2, 2, 3])
    return {
        "num_workers": workers,
        "prefetch_factor": rng.choice([None, 1, 3]) if workers else None,
        "persistent_workers": workers > 0 and rng.random() < 0.4,
    }


class TracingLoop:
    """A simulated training loop that records the outcome of each loader operation, and the RNG states after it."""

    def __init__(self, case):
        seed_all(case.seed)
        self.case = case
        self.own = torch.Generator().manual_seed(case.seed + 1)
        self.sampler = None
        self.loader = None
        self.trace = []
        self.batches = []
        self.ended = weakref.WeakSet()  # exhausted iterators

    def build(self, loader_class, **changes):
        case = self.case
        dataset = {**MAP_DATASETS, **STREAMS}[case.dataset](case)
        arguments = {"generator": self.own if case.own_generator else None}
        if not case.stream:
            self.sampler = SAMPLERS[case.sampler](case, len(dataset), self.own)
        if case.batch_sampler:
            arguments["batch_sampler"] = BATCH_SAMPLERS[case.batch_sampler](self.sampler)
        else:
            arguments["sampler"] = self.sampler
        if case.collator != "default" or case.fault == "collator":
            arguments["collate_fn"] = partial(collate, case)
        if case.init or case.fault == "worker_init_fn":
            arguments["worker_init_fn"] = partial(init_worker, case)
        self.loader = loader_class(dataset, **{**arguments, **case.arguments, **changes})

    def record(self, name, action):
        """Call action, append its outcome (return value or exception) to the trace, and return that outcome."""
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("ignore")
            warnings.filterwarnings("always", WARNINGS)
            try:
                outcome = ("returned", action())
            except Exception as error:
                outcome = ("raised", type(error), "planned" in str(error) and not isinstance(error, StopIteration))
        warned = sorted({str(warning.message)[:25] for warning in caught})
        self.trace.append({"step": name, "outcome": outcome, "warnings": warned, **hash_rng_states(self.own)})
        return outcome

    def next(self, iterator):
        def take():
            self.batches.append(next(iterator))
            return describe(self.batches[-1])

        if iterator in self.ended:
            return END
        outcome = self.record("next", take)
        if outcome == END and self.case.stream and not self.loader.num_workers:
            self.ended.add(iterator)  # PyTorch would keep reading the dataset after StopIteration
        if self.case.loop_draws and outcome != END:
            consume_global_rngs()
        return outcome

    def exhaust(self, iterator):
        """Call next() until the iterator is exhausted, and return the outcome of each call.

        Exceptions do not stop the loop. Since an error can repeat forever, it makes at most MAX_BATCHES calls.
        """
        outcomes = []
        while len(outcomes) < MAX_BATCHES and (outcome := self.next(iterator)) != END:
            outcomes.append(outcome)
        return outcomes

    def set_epoch(self, epoch):
        if hasattr(self.sampler, "set_epoch"):
            self.sampler.set_epoch(epoch)

    def attributes(self):
        values = {name: getattr(self.loader, name) for name in ATTRIBUTES}
        types = {
            name: type(getattr(self.loader, name))
            for name in ("dataset", "sampler", "batch_sampler", "collate_fn", "generator")
        }
        return values, types


def trace_steps(case, steps, loader_class):
    """Build a loader for the test case, perform the operations named in steps, and return the trace."""
    loop = TracingLoop(case)
    iterators = []
    if loop.record("build", lambda: loop.build(loader_class))[0] == "raised":
        return loop.trace
    for number, step in enumerate(steps):
        if step == "iter" or not iterators:
            del iterators[:-1]  # keep at most two iterators alive
            outcome = loop.record("iter", lambda: iterators.append(iter(loop.loader)))
            if outcome[1] is AssertionError:  # the arguments were rejected, so training cannot start
                return [*loop.trace[:-1], outcome]
        elif step == "next":
            loop.next(iterators[-1])
        elif step == "next of the older":
            loop.next(iterators[0])
        elif step == "finish":
            loop.exhaust(iterators[-1])
        elif step == "break":
            iterators.pop()
        elif step == "set_epoch":
            loop.set_epoch(number)
        elif step == "len":
            loop.record("len(loader)", lambda: len(loop.loader))
            loop.record("len(iterator)", lambda: len(iterators[-1]))
        elif step == "attributes":
            loop.record("attributes", loop.attributes)
            loop.record("assign", lambda: setattr(loop.loader, "batch_size", 5))
    loop.record("batches that the loop has kept", lambda: [describe(batch) for batch in loop.batches])
    return loop.trace


def assert_same(got, expected, case):
    for number, (ours, theirs) in enumerate(zip(got, expected)):
        assert ours == theirs, f"entry {number} of {case}"
    assert len(got) == len(expected), case


@pytest.mark.parametrize("seed", range(CASES))
def test_random_operations_match_pytorch(seed):
    case, rng = choose_case(seed)
    faults = [None, None, "sample", "collator", "worker_init_fn"]
    faults += ["__iter__"] if case.stream else ["sampler", "iter(sampler)"] if case.sampler in ("eager", "lazy") else []
    if rng.random() < 0.15:
        case.arguments.update(rng.choice(ODD_ARGUMENTS))
    elif rng.random() < 0.05:
        case.rows = 0
    else:
        case.fault = rng.choice(faults)
    # Only an IterableDataset gets the same random numbers as in PyTorch. A map-style dataset's use of the RNGs must
    # not affect the training loop, as with PyTorch's workers.
    case.noise = rng.choice(["none", "kept" if case.stream else "dropped" if case.arguments["num_workers"] else "none"])
    if case.noise == "kept" and case.arguments["persistent_workers"]:
        case.noise = "dropped"  # after a break, the position of PyTorch's workers depends on timing
    steps = ["iter", *rng.choices(list(STEPS), STEPS.values(), k=14), "finish", "next"]
    if case.fault in ("worker_init_fn", "__iter__") and case.arguments["num_workers"]:
        steps = ["iter", "next"]  # any further step makes PyTorch's workers fail on an unset variable
    assert_same(trace_steps(case, steps, shardfeed.DataLoader), trace_steps(case, steps, data.DataLoader), case)


@pytest.mark.parametrize("seed", range(CASES // 20))
def test_in_order_false_yields_same_batches_as_pytorch(seed):
    case, _ = choose_case(seed)
    case.noise = "none"
    case.loop_draws = False
    passes = []
    for loader_class, in_order in (shardfeed.DataLoader, False), (data.DataLoader, True):
        loop = TracingLoop(case)
        loop.build(loader_class, num_workers=2, in_order=in_order)
        passes.append([sorted(map(repr, loop.exhaust(iter(loop.loader)))) for _ in range(2)])
    assert passes[0] == passes[1], case


def run_epochs(loop, first_epoch=0):
    """Run the epochs from first_epoch onward, and return a list of batch outcomes for each epoch."""
    epochs = []
    for epoch in range(first_epoch, EPOCHS):
        loop.set_epoch(epoch)
        epochs.append(loop.exhaust(iter(loop.loader)))
    return epochs


def train_and_checkpoint(case, epoch, num_batches, back):
    """Train until num_batches into the given epoch, and return the loader's state and the global RNG states.

    Before saving, prefetch `back` extra batches, which state_dict(back=back) must treat as unconsumed.
    """
    loop = TracingLoop(case)
    loop.build(shardfeed.DataLoader)
    for earlier in range(epoch):
        loop.set_epoch(earlier)
        loop.exhaust(iter(loop.loader))
    loop.set_epoch(epoch)
    iterator = iter(loop.loader)
    for _ in range(num_batches):
        loop.next(iterator)
    for _ in range(back):
        loop.record("prefetch", lambda: next(iterator))
    file = io.BytesIO()
    torch.save(loop.loader.state_dict(back=back), file)
    file.seek(0)
    return torch.load(file, weights_only=True), get_generators()


@pytest.mark.parametrize("seed", range(CASES // 2))
def test_resume_matches_uninterrupted_run(seed):
    case, rng = choose_case(seed)
    case.rows += 4
    case.error = CustomError
    case.fault = rng.choice([None, None, None, "sample"])
    case.noise = "kept"
    whole = TracingLoop(case)
    whole.build(shardfeed.DataLoader)
    expected = run_epochs(whole)

    # If the training loop shares the global RNGs with a sampler or IterableDataset, a replay cannot reproduce their
    # interleaving. Resuming must then either raise ValueError or be exact.
    shares_generators = case.sampler == "lazy" or (case.stream and not case.arguments["num_workers"])
    may_refuse = shares_generators and case.loop_draws
    epoch = rng.randrange(EPOCHS - 1)
    length = len(expected[epoch])
    given = rng.randrange(length or 1)
    if not may_refuse and rng.random() < 0.3:
        given = length
    back = 0 if may_refuse else min(rng.choice([0, 0, 1, 3]), length + 1 - given)
    # The end of an IterableDataset is only detected by another call to next().
    ended = given == length and (back > 0 or (length > 0 and not case.stream))
    workers = {} if case.stream or ended or may_refuse else rng.choice([{}, choose_workers(rng)])
    state, generators = train_and_checkpoint(case, epoch, given, back)
    expected = expected[epoch + 1 :] if ended else [expected[epoch][given:], *expected[epoch + 1 :]]

    resumed = TracingLoop(case)
    resumed.build(shardfeed.DataLoader, **workers)
    set_generators(generators)
    resumed.loader.load_state_dict(state)
    try:
        got = run_epochs(resumed, epoch + ended)
    except ValueError:
        if may_refuse:
            return
        raise
    where = f"{case}, resumed in epoch {epoch} after {given} of {length} batches with back={back} and {workers}"
    assert_same(got[0], expected[0], where)
    # The worker options affect how PyTorch uses the RNG when an epoch starts, and how an empty epoch ends.
    if length and not workers:
        assert got == expected, where
        assert resumed.trace[-1] == whole.trace[-1], where
