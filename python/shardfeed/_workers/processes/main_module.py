"""Check that workers started with spawn or forkserver can load the user's code.

Such a worker re-imports the program's main module. That fails if the program was read from standard input. In a
notebook there is nothing to import, so the worker lacks the classes and functions that the main module defines.
with_import_check() detects that.
"""

import io
import os
import pickle
import sys
from multiprocessing.reduction import ForkingPickler
from types import FunctionType
from typing import Any

from ..tasks.context import WorkerSpec


def _main_file() -> str | None:
    """Return the path of the main script that spawned workers re-import, or None if there is none, as in a notebook."""
    main = sys.modules["__main__"]
    name = getattr(getattr(main, "__spec__", None), "name", "")
    if name.rpartition(".")[2] == "__main__":  # multiprocessing doesn't run a package's __main__
        return None
    return getattr(main, "__file__", None)


def is_from_stdin() -> bool:
    """Report whether the program was read from standard input, so that spawned workers cannot re-import it."""
    return os.path.basename(_main_file() or "") == "<stdin>"


def with_import_check(spec: WorkerSpec) -> Any:
    """Wrap `spec`, if needed, so that pickling fails when it refers to a __main__ module that workers cannot import."""
    return _MainModuleCheck(spec) if _main_file() is None else spec


class _MainModuleCheck:
    """A wrapper that unpickles as its value, and fails to pickle if the value refers to anything in __main__.

    The check can't be done in advance, because locks and queues can only be pickled while a process is being started.
    """

    def __init__(self, value: object) -> None:
        self._value = value

    def __reduce__(self) -> tuple[object, ...]:
        file = io.BytesIO()
        _Pickler(file).dump(self._value)
        return pickle.loads, (file.getvalue(),)


class _Pickler(ForkingPickler):
    def reducer_override(self, value: object) -> Any:
        if isinstance(value, (type, FunctionType)) and value.__module__ == "__main__":
            raise pickle.PicklingError(
                f"{value.__qualname__} is defined in a __main__ module that worker processes cannot import, such as "
                "a notebook or a package's __main__.py"
            )
        return NotImplemented  # pickle the value as usual
