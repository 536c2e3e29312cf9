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


def count_corrupt_batches(batches):
    """Return how many batches of the Numbers dataset contain wrong data when a training step reads them.

    `batches` yields (batch, row indices). The simulated step is a copy on the GPU, which is still queued on the
    current CUDA stream when the batch is freed.
    """
    steps = [([tensor.to("cuda", non_blocking=True).clone() for tensor in batch], rows) for batch, rows in batches]
    assert steps
    return sum(y.cpu().tolist() != rows or not (x.cpu() == torch.tensor(rows)[:, None]).all() for (x, y), rows in steps)


class LockstepDataset(torch.utils.data.Dataset):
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


class BatchWithoutPinMemory:
    def __init__(self, x):
        self.x = x

    def to(self, device):
        return BatchWithoutPinMemory(self.x.to(device))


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


class CustomSequence(Sequence):
    def __init__(self, items):
        self.items = list(items)

    def __getitem__(self, index):
        return self.items[index]

    def __len__(self):
        return len(self.items)


def make_tensor(*shape, dtype=torch.float32):
    return torch.arange(1, torch.Size(shape).numel() + 1).reshape(shape).to(dtype)


def make_encoding():
    made = Encoding(input_ids=make_tensor(2, 3, dtype=torch.int64), mask=make_tensor(2, 3, dtype=torch.bool))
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
    "tensor": lambda: make_tensor(2, 3),
    "types": lambda: [make_tensor(3, dtype=dtype) for dtype in TYPES],
    "sizes": lambda: [make_tensor(70_001, dtype=torch.uint8), make_tensor(3), make_tensor(20_000), make_tensor()],
    "empty": lambda: [make_tensor(0, 3), make_tensor(2), [], {}],
    "channels_last": lambda: [
        make_tensor(2, 3, 4, 5).contiguous(memory_format=torch.channels_last),
        make_tensor(2, 3).T,
    ],
    "slices": lambda: [make_tensor(4, 6)[1:, ::2], make_tensor(9)[4:]],
    "conjugate": lambda: (make_tensor(3) * 1j).conj(),
    "aliased": lambda: [make_tensor(3)] * 2,
    "expanded": lambda: make_tensor(3).expand(2, 3),
    "pinned": lambda: [make_tensor(3).pin_memory(), make_tensor(2)],
    "on_gpu": lambda: [make_tensor(3).cuda(), make_tensor(2)],
    "requires_grad": lambda: make_tensor(3).requires_grad_(),
    "sparse": lambda: [make_tensor(2, 3).to_sparse(), make_tensor(2)],
    "subclass": lambda: make_tensor(3).as_subclass(Subclass),
    "packed": lambda: (pack_sequence([make_tensor(3), make_tensor(2)]), make_tensor(2)),
    "graph": lambda: {"graph": Graph(make_tensor(3)), "y": make_tensor(2)},
    "graph_expanded": lambda: Graph(make_tensor(3).expand(2, 3)),
    "only_moves": lambda: BatchWithoutPinMemory(make_tensor(3)),
    "mappings": lambda: OrderedDict(b=defaultdict(list, x=make_tensor(2)), a=MappingProxyType({"x": make_tensor(3)})),
    "read_only": lambda: ReadOnly(x=make_tensor(3)),
    "encoding": make_encoding,
    "sequences": lambda: (
        Pair(make_tensor(1), "a"),
        deque([make_tensor(2)], 5),
        UserList([make_tensor(3)]),
        CustomSequence([make_tensor(4)]),
    ),
    "dataclass": lambda: Fields(make_tensor(3)),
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
