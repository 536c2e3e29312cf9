"""Create classes for pending tensors that are nearly indistinguishable from the ordinary classes.

torch calls hooks only for Tensor subclasses, so a pending tensor can't have its final class yet. But libraries
look up type(tensor) in dictionaries and registries: torchvision to find a fill value or a dtype, and
default_collate to find a collate function. So each pending class has the same name and hash as its ordinary class,
compares equal to it, and accepts its instances in isinstance. Only the `is` operator tells the two apart.

Code can also apply a pending class to another tensor, as torchvision's wrap does with
other.as_subclass(type(pending)). torch has no hook for that, so no Recording tracks the new tensor. But each
instance holds a reference to its class. If the class's reference count has grown during a batch, the garbage
collector's object lists are searched for these untracked tensors.
"""

import copyreg
import gc
import operator
import sys
import threading
from collections.abc import Callable
from typing import Any

import torch

_GENERATIONS = 3  # the number of garbage collector generations

_TensorMeta: Any = type(torch.Tensor)


class _PendingMeta(_TensorMeta):  # type: ignore[misc]
    """A metaclass that makes a lazy tensor's class compare and hash like the class that it imitates."""

    _shardfeed_ordinary: Any

    def __eq__(cls, other: object) -> bool:
        return cls._shardfeed_ordinary is (other._shardfeed_ordinary if type(other) is _PendingMeta else other)

    def __hash__(cls) -> int:
        return hash(cls._shardfeed_ordinary)

    def __instancecheck__(cls, value: object) -> bool:
        return isinstance(value, cls._shardfeed_ordinary)

    def __call__(cls, *args: Any, **kwargs: Any) -> Any:
        return cls._shardfeed_ordinary(*args, **kwargs)


copyreg.pickle(_PendingMeta, lambda cls: (operator.getitem, ([cls._shardfeed_ordinary], 0)))


class _ClassRegistry(threading.local):
    """A per-thread registry of the classes created for pending (not yet computed) tensors.

    Their reference counts reveal leftover instances, so they cannot be shared with other threads.
    """

    def __init__(self) -> None:
        self.by_ordinary: dict[type, Any] = {}
        self.references = 0  # the total reference count of these classes after the last batch

    def count_references(self) -> int:
        return sum(map(sys.getrefcount, self.by_ordinary.values()))


_classes = _ClassRegistry()


def pending_class(base: type, ordinary: type) -> Any:
    """Return this thread's subclass of base that imitates the tensor class ordinary.

    A tensor has this class, and thus base's torch hooks, until its values are computed.
    """
    if ordinary not in _classes.by_ordinary:
        before = _classes.count_references()
        bases = (base,) if ordinary is torch.Tensor else (base, ordinary)
        _classes.by_ordinary[ordinary] = _PendingMeta(
            ordinary.__name__, bases, {"__module__": ordinary.__module__, "_shardfeed_ordinary": ordinary}
        )
        _classes.references += _classes.count_references() - before
    return _classes.by_ordinary[ordinary]


def convert_untracked(make_ordinary: Callable[[object], None]) -> bool:
    """Call make_ordinary on tensors that still have one of this thread's lazy classes after a batch.

    They are found through the garbage collector, usually in its youngest generation. Return whether the oldest
    generation had to be searched too, which takes about 0.1 s.
    """
    class_ids = set(map(id, _classes.by_ordinary.values()))
    searched = 0
    while searched < _GENERATIONS and _classes.count_references() > _classes.references:
        for tensor in [value for value in gc.get_objects(searched) if id(type(value)) in class_ids]:
            make_ordinary(tensor)
        searched += 1
    _classes.references = _classes.count_references()  # user code may keep a class, e.g. as a dictionary key
    return searched == _GENERATIONS


def swap(first: Any, second: Any) -> None:
    """Swap the classes and underlying C++ tensors of first and second, but not their Python attributes."""
    set_class = vars(object)["__class__"].__set__  # bypass PendingTensor's __class__ property
    first_class, second_class = type(first), type(second)
    set_class(first, second_class)
    set_class(second, first_class)
    torch._C._swap_tensor_impl(first, second)  # type: ignore[attr-defined, unused-ignore]
