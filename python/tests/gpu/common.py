"""Datasets, batch types and helpers shared by the GPU tests."""

import dataclasses
import multiprocessing
import threading
from collections import OrderedDict, UserDict, UserList, defaultdict, deque, namedtuple
from collections.abc import Mapping, Sequence
from types import MappingProxyType

import torch
from torch.nn.utils.rnn import PackedSequence, pack_sequence

from . import standin

RUNTIME = standin.state()
PATIENCE = 60  # seconds after which a test gives up waiting for an event


def pin_threads():
    return [thread for thread in threading.enumerate() if thread.name.startswith("shardfeed-pin")]


class Numbers(torch.utils.data.Dataset):
    """A dataset whose row i is a pair of a large tensor filled with i, and the label i."""

    def __len__(self):
        return 64

    def __getitem__(self, index):
        return torch.full((5000,), float(index)), index


def wrong_batches(batches):
    """Return how many batches of the Numbers dataset contain wrong data when a training step reads them.

    `batches` yields (batch, row indices). The simulated step is a copy on the GPU, which is still queued on the
    current CUDA stream when the batch is freed.
    """
    steps = [([tensor.to("cuda", non_blocking=True).clone() for tensor in batch], rows) for batch, rows in batches]
    assert steps
    return sum(y.cpu().tolist() != rows or not (x.cpu() == torch.tensor(rows)[:, None]).all() for (x, y), rows in steps)


class Gated(torch.utils.data.Dataset):
    """A dataset that blocks on each row until the training loop has received the previous row."""

    def __init__(self):
        self.gates = [multiprocessing.Event() for _ in range(5)]
        self.gates[0].set()

    def __len__(self):
        return 4

    def __getitem__(self, index):
        assert self.gates[index].wait(PATIENCE), "the loader withheld a batch while waiting for the next one"
        return index

    def read(self, loader):
        got = []
        for batch in loader:
            got += batch.tolist()
            self.gates[len(got)].set()
        return got


class FailsAtThree:
    """A collate function, and also its batch type, that fails at row 3 while collating ("row") or pinning ("pin")."""

    def __init__(self, where, row=None):
        self.where, self.row = where, row
        self.check("row")

    def __call__(self, rows):
        return FailsAtThree(self.where, rows[0])

    def pin_memory(self):
        self.check("pin")
        return self.row

    def check(self, where):
        if (where, 3) == (self.where, self.row):
            raise ZeroDivisionError


Pair = namedtuple("Pair", "left right")


@dataclasses.dataclass(frozen=True)
class Fields:
    x: torch.Tensor
    name: str = "a"


class Subclass(torch.Tensor):
    pass


class Graph:
    """Imitates a PyTorch Geometric batch, which is moved in place and has record_stream() but no `device`."""

    def __init__(self, x):
        self.x = x

    def pin_memory(self):
        self.x = self.x.pin_memory()
        return self

    def to(self, device, non_blocking=False):
        self.x = self.x.to(device, non_blocking=non_blocking)
        return self

    def record_stream(self, stream):
        self.x.record_stream(stream)


class OnlyMoves:
    def __init__(self, x):
        self.x = x

    def to(self, device):
        return OnlyMoves(self.x.to(device))


class Encoding(UserDict):
    """Imitates BatchEncoding, a mapping with an extra attribute and an in-place to() that must not be called."""

    words = None

    def to(self, device):
        raise AssertionError("to() was called, but the tensors should be moved together with the rest of the batch")


class ReadOnly(Mapping):
    """A read-only mapping that cannot be constructed from a dict."""

    def __init__(self, *, x):
        self.x = x

    def __getitem__(self, key):
        return {"x": self.x}[key]

    def __iter__(self):
        return iter(["x"])

    def __len__(self):
        return 1


class Row(Sequence):
    def __init__(self, items):
        self.items = list(items)

    def __getitem__(self, index):
        return self.items[index]

    def __len__(self):
        return len(self.items)


def numbers(*shape, dtype=torch.float32):
    return torch.arange(1, torch.Size(shape).numel() + 1).reshape(shape).to(dtype)


def encoding():
    made = Encoding(input_ids=numbers(2, 3, dtype=torch.int64), mask=numbers(2, 3, dtype=torch.bool))
    made.words = ["a", "b"]
    return made


TYPES = [
    torch.uint8,
    torch.float64,
    torch.bool,
    torch.bfloat16,
    torch.complex128,
    torch.int16,
    torch.float8_e4m3fn,
    torch.uint32,
]

# A factory function for each type of batch.
KINDS = {
    "tensor": lambda: numbers(2, 3),
    "types": lambda: [numbers(3, dtype=dtype) for dtype in TYPES],
    "sizes": lambda: [numbers(70_001, dtype=torch.uint8), numbers(3), numbers(20_000), numbers()],
    "empty": lambda: [numbers(0, 3), numbers(2), [], {}],
    "channels_last": lambda: [numbers(2, 3, 4, 5).contiguous(memory_format=torch.channels_last), numbers(2, 3).T],
    "slices": lambda: [numbers(4, 6)[1:, ::2], numbers(9)[4:]],
    "conjugate": lambda: (numbers(3) * 1j).conj(),
    "aliased": lambda: [numbers(3)] * 2,
    "expanded": lambda: numbers(3).expand(2, 3),
    "pinned": lambda: [numbers(3).pin_memory(), numbers(2)],
    "on_gpu": lambda: [numbers(3).cuda(), numbers(2)],
    "requires_grad": lambda: numbers(3).requires_grad_(),
    "sparse": lambda: [numbers(2, 3).to_sparse(), numbers(2)],
    "subclass": lambda: numbers(3).as_subclass(Subclass),
    "packed": lambda: (pack_sequence([numbers(3), numbers(2)]), numbers(2)),
    "graph": lambda: {"graph": Graph(numbers(3)), "y": numbers(2)},
    "graph_expanded": lambda: Graph(numbers(3).expand(2, 3)),
    "only_moves": lambda: OnlyMoves(numbers(3)),
    "mappings": lambda: OrderedDict(b=defaultdict(list, x=numbers(2)), a=MappingProxyType({"x": numbers(3)})),
    "read_only": lambda: ReadOnly(x=numbers(3)),
    "encoding": encoding,
    "sequences": lambda: (Pair(numbers(1), "a"), deque([numbers(2)], 5), UserList([numbers(3)]), Row([numbers(4)])),
    "dataclass": lambda: Fields(numbers(3)),
    "no_tensors": lambda: ["text", b"bytes", None, 1.5, range(3), torch.Size([2])],
}


def describe(value, place):
    """Convert a batch to nested lists of its types, metadata and values, for comparison.

    For each tensor, the result includes place(tensor), such as its device or whether it is pinned.
    """
    if isinstance(value, torch.Tensor):
        on_cpu = value.detach().cpu().to_dense()
        strides = None if value.is_sparse else torch.empty_like(value, device="cpu").stride()
        inside = [place(value), value.dtype, value.shape, strides, value.requires_grad, on_cpu.tolist()]
    elif isinstance(value, PackedSequence):
        inside = [describe(value.data, place), value.batch_sizes.device.type, value.batch_sizes.tolist()]
    elif isinstance(value, Mapping):
        inside = [getattr(value, "words", None), *([key, describe(item, place)] for key, item in value.items())]
    elif isinstance(value, Sequence) and not isinstance(value, (str, bytes)):
        inside = [getattr(value, "maxlen", None), *(describe(item, place) for item in value)]
    elif hasattr(value, "x"):
        inside = describe(value.x, place)
    else:
        inside = value
    return [type(value), inside]
