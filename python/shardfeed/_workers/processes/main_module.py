"""Check that workers started with spawn or forkserver can load the user's code.

Such a worker re-imports the program's main module, which can go wrong in two ways. The import may fail or run the
training loop again, which unmet_requirement() detects. Or there is nothing to import, as in a notebook, so the worker
lacks the classes and functions that the main module defines. with_import_check() detects that.
"""

from __future__ import annotations

import ast
import io
import linecache
import os
import pickle
import sys
import threading
import traceback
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


def unmet_requirement() -> str:
    """Check whether spawned workers can re-import the main module. Return the unmet requirement, or "" if they can.

    The result is a phrase that completes the sentence "The spawn start method requires ...".
    """
    file = _main_file()
    if file is None:  # there is nothing to re-import
        return ""
    if os.path.basename(file) == "<stdin>":
        return "a script file, but this program was read from standard input"
    if _is_unguarded(file):
        return f'an `if __name__ == "__main__":` guard around the training loop, because each worker re-imports {file}'
    return ""


def _is_unguarded(file: str) -> bool:
    """Report whether the main module is currently running code outside an `if __name__ == "__main__"` guard.

    Return False if that cannot be determined.
    """
    main_globals = vars(sys.modules["__main__"])
    innermost = sys._current_frames().get(threading.main_thread().ident or 0)
    if innermost is None:
        return False
    # Collect the line numbers of the main module that are on the main thread's call stack.
    running_lines = [line for frame, line in traceback.walk_stack(innermost) if frame.f_globals is main_globals]
    if not running_lines:
        return False
    if main_globals.get("__name__") != "__main__":  # in a spawned process, the module has a different name
        return False
    try:
        tree = ast.parse("".join(linecache.getlines(file)))
    except SyntaxError, ValueError:  # the file was edited after the program started
        return False
    guards = [node for node in ast.walk(tree) if isinstance(node, ast.If) and "__name__" in ast.dump(node.test)]
    is_guarded = any(guard.lineno <= line <= (guard.end_lineno or 0) for guard in guards for line in running_lines)
    has_source = bool(tree.body)  # linecache returns no lines for a file that it cannot read
    return has_source and not is_guarded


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
