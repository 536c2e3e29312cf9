"""Pass the user's code through the template process to the workers, without unpickling it on the way.

The template is an idle process that starts additional workers (template.py). If it was spawned, it receives the user's
code as a pickle. A __setstate__ method may open files or change data, so only the workers may unpickle that code.

However, a pickled handle, such as a pipe or a shared tensor, is valid for only one process. Handles are therefore kept
in a list outside the pickle, and multiprocessing transfers that list to each worker.
"""

import importlib
import io
import pickle
from dataclasses import dataclass
from multiprocessing.reduction import ForkingPickler
from typing import Any

from ..tasks.context import WorkerSpec


@dataclass
class PickledWorkerSpec:
    """A pickled WorkerSpec, and the handles that it refers to."""

    pickled: bytes
    handles: list[object]

    def load(self) -> Any:
        """Unpickle and return the WorkerSpec. This frees the pickled bytes, so it can be called only once."""
        handles = self.handles
        pickled, self.pickled = self.pickled, b""

        class Unpickler(pickle.Unpickler):
            def find_class(self, module: str, name: str) -> Any:
                found = super().find_class(module, name)
                # The pickle contains calls of _Handle(index). Turn them into handles[index].
                return handles.__getitem__ if found is _Handle else found

        return Unpickler(io.BytesIO(pickled)).load()


class DeferredUnpickling:
    """Wraps a WorkerSpec, so that a new process of a multiprocessing context receives it as a PickledWorkerSpec.

    The work is done in __reduce__, because locks and queues can only be pickled while a process is being started.
    """

    def __init__(self, spec: WorkerSpec, context: Any) -> None:
        self._spec = spec
        self._context = context

    def __reduce__(self) -> tuple[Any, ...]:
        handles: list[object] = []

        def set_aside(handle: object) -> tuple[Any, ...]:
            handles.append(handle)
            return _Handle, (len(handles) - 1,)

        file = io.BytesIO()
        pickler = _pickler_class(self._context)(file)
        # _extra_reducers lists the types that multiprocessing pickles specially. Apart from the callable ones
        # (methods and partial functions), they are all handles.
        for kind in ForkingPickler._extra_reducers:  # type: ignore[attr-defined]
            is_handle = "__call__" not in vars(kind)
            if is_handle:
                pickler.dispatch_table[kind] = set_aside
        pickler.dump(self._spec)
        return PickledWorkerSpec, (file.getvalue(), handles)


def _pickler_class(context: Any) -> Any:
    """Return the Pickler class that a multiprocessing context uses for process arguments.

    joblib's context, loky, does not import the main module again. Its pickler sends that module's code by value.
    """
    package = type(context).__module__.rpartition(".")[0]
    if package.endswith("loky.backend"):
        return importlib.import_module(f"{package}.reduction").get_loky_pickler()
    return ForkingPickler


class _Handle(int):
    """A placeholder in the pickle for the handle with this index."""
