"""Carry the user's code through a spawned template without unpickling it there.

A __setstate__ may open files or change data, so it must run once, in the worker. The template therefore keeps the pickle.
But the pickle of a handle, such as a pipe or a shared tensor, is good for one process only. So handles travel beside the
pickle, and multiprocessing passes them on to each worker.
"""

from __future__ import annotations

import io
import pickle
from dataclasses import dataclass
from multiprocessing.reduction import ForkingPickler
from typing import Any

from .context import WorkerSpec


@dataclass
class Sealed:
    """A pickled WorkerSpec, and the handles that it refers to."""

    pickled: bytes
    handles: list[object]

    def open(self) -> Any:
        """Return the WorkerSpec, and free the pickle."""
        handles = self.handles
        pickled, self.pickled = self.pickled, b""

        class Unpickler(pickle.Unpickler):
            def find_class(self, module: str, name: str) -> Any:
                found = super().find_class(module, name)
                return handles.__getitem__ if found is _Handle else found

        return Unpickler(io.BytesIO(pickled)).load()


class Sealing:
    """An argument for a new process, which gets it as a Sealed. Locks and queues can be pickled only during that start."""

    def __init__(self, spec: WorkerSpec) -> None:
        self._spec = spec

    def __reduce__(self) -> tuple[Any, ...]:
        handles: list[object] = []

        def set_aside(handle: object) -> tuple[Any, ...]:
            handles.append(handle)
            return _Handle, (len(handles) - 1,)

        file = io.BytesIO()
        pickler: Any = ForkingPickler(file)
        for kind in pickler._extra_reducers:
            if "__call__" not in vars(kind):  # methods and partial functions hold the user's objects
                pickler.dispatch_table[kind] = set_aside
        pickler.dump(self._spec)
        return Sealed, (file.getvalue(), handles)


class _Handle(int):
    """Stands in a pickle for the handle with this index."""
