"""Give pending tensors classes that pass for the ordinary ones.

torch calls hooks only for a subclass of Tensor, so a pending tensor can't have the class that it will have later. But
libraries look up type(tensor) in dictionaries and registries: torchvision for a fill or a dtype, and default_collate
for its function. So each pending class has the name, the hash and the equality of its ordinary class, and counts the
ordinary class's tensors as its own instances. Only the operator `is` tells the two apart.

Code can also give the class to another tensor, as torchvision's wrap does with other.as_subclass(type(pending)). torch
has no hook for that, so no Recording watches such a tensor, which is called a stray. But each instance holds a
reference to its class. If the class has more references after a batch than it had before, the garbage collector's list
of objects has the strays.
"""

from __future__ import annotations

import copyreg
import gc
import operator
import sys
import threading
from collections.abc import Callable
from typing import Any

import torch

_GENERATIONS = 3  # of the garbage collector

_TensorMeta: Any = type(torch.Tensor)


class _PendingClass(_TensorMeta):  # type: ignore[misc]
    """The class of pending classes."""

    _shardfeed_ordinary: Any

    def __eq__(cls, other: object) -> bool:
        return cls._shardfeed_ordinary is (other._shardfeed_ordinary if type(other) is _PendingClass else other)

    def __hash__(cls) -> int:
        return hash(cls._shardfeed_ordinary)

    def __instancecheck__(cls, value: object) -> bool:
        return isinstance(value, cls._shardfeed_ordinary)

    def __call__(cls, *args: Any, **kwargs: Any) -> Any:
        return cls._shardfeed_ordinary(*args, **kwargs)


copyreg.pickle(_PendingClass, lambda cls: (operator.getitem, ([cls._shardfeed_ordinary], 0)))


class _Classes(threading.local):
    """The pending classes of a thread. Another thread's tensors would disturb the count of references."""

    def __init__(self) -> None:
        self.by_ordinary: dict[type, Any] = {}
        self.references = 0  # to all of them, after the last batch

    def count_references(self) -> int:
        return sum(map(sys.getrefcount, self.by_ordinary.values()))


_classes = _Classes()


def pending_class(base: type, ordinary: type) -> Any:
    """Return the class of tensors that have the hooks of base until they become ordinary."""
    if ordinary not in _classes.by_ordinary:
        before = _classes.count_references()
        bases = (base,) if ordinary is torch.Tensor else (base, ordinary)
        _classes.by_ordinary[ordinary] = _PendingClass(
            ordinary.__name__, bases, {"__module__": ordinary.__module__, "_shardfeed_ordinary": ordinary}
        )
        _classes.references += _classes.count_references() - before
    return _classes.by_ordinary[ordinary]


def settle_strays(make_ordinary: Callable[[object], None]) -> bool:
    """At the end of a batch, pass this thread's strays to make_ordinary. Report whether the search was slow.

    Strays are usually among the youngest objects. A search of the oldest takes about 0.1 s.
    """
    own = set(map(id, _classes.by_ordinary.values()))
    searched = 0
    while searched < _GENERATIONS and _classes.count_references() > _classes.references:
        for stray in [value for value in gc.get_objects(searched) if id(type(value)) in own]:
            make_ordinary(stray)
        searched += 1
    _classes.references = _classes.count_references()  # the program may keep a class, as the key of a dictionary
    return searched == _GENERATIONS


def swap(first: Any, second: Any) -> None:
    """Exchange the classes and the C++ tensors of two Python objects. Their attributes stay."""
    set_class = vars(object)["__class__"].__set__  # a pending tensor's own __class__ is the ordinary one
    first_class, second_class = type(first), type(second)
    set_class(first, second_class)
    set_class(second, first_class)
    torch._C._swap_tensor_impl(first, second)  # type: ignore[attr-defined, unused-ignore]
