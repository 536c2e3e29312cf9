"""Pickle a task whose code refers to a global random number generator. The executor itself pickles all other tasks."""

import io
import pickle
from concurrent import futures
from importlib import import_module
from typing import Any

from .._random.pickling import reductions_by_id

_USE_CLOUDPICKLE = {"distributed", "joblib", "loky", "submitit"}


def detect_pickle_module(executor: object) -> str:
    """Return the serializer that `executor` uses: "pickle", "cloudpickle", or "" if it is unknown."""
    if any(kind.__module__.partition(".")[0] in _USE_CLOUDPICKLE for kind in type(executor).__mro__):
        return "cloudpickle"
    return "pickle" if isinstance(executor, futures.ProcessPoolExecutor) else ""


def dumps_if_needed(value: object, module: str) -> bytes | None:
    """Pickle `value` with the named module, storing global random number generators by reference.

    Return None if `module` is empty, or if the value contains no global generator or cannot be pickled.
    """
    if not module:
        return None
    reductions = reductions_by_id()
    found = []
    file = io.BytesIO()
    try:
        base: Any = import_module(module).Pickler

        class Pickler(base):  # type: ignore[misc]
            def reducer_override(self, obj: object) -> object:
                if id(obj) in reductions:
                    found.append(obj)
                    return reductions[id(obj)]
                return NotImplemented if base is pickle.Pickler else super().reducer_override(obj)

        Pickler(file, pickle.HIGHEST_PROTOCOL).dump(value)
    except Exception:  # leave it to the executor to pickle the value or report the error
        return None
    return file.getvalue() if found else None
