"""Keep an executor's own threads away from the global random generator.

Transforms and samplers rely on that generator for reproducible random numbers. If a thread of Dask's worker or
scheduler drew a number in between, their results would change. So Dask's modules get a private copy of random.
"""

import random
import sys
import threading
from contextlib import AbstractContextManager
from functools import cache
from importlib.util import module_from_spec
from types import BuiltinMethodType, MethodType, ModuleType
from typing import Any

from .._base.forks import after_fork

# A Dask worker's event loop uses random numbers for heartbeats, sizes and compression.
_EXECUTOR_PACKAGES = ("dask", "distributed", "tornado")

_task_lock = threading.RLock()


def reserve() -> AbstractContextManager[object]:
    """Give the executor's modules their own random number generator.

    Return the lock that lets only one task in this process run user code at a time.
    """
    for name, module in sys.modules.copy().items():
        if name.partition(".")[0] in _EXECUTOR_PACKAGES:
            _redirect(getattr(module, "__dict__", {}))
    return _task_lock


def _redirect(variables: dict[str, Any]) -> None:
    """In a module's global variables, replace random and the functions imported from it with the private copy."""
    for name, value in variables.copy().items():
        if value is random:
            variables[name] = _private_random()
        elif type(value) in (MethodType, BuiltinMethodType) and value.__self__ is vars(random)["_inst"]:
            variables[name] = getattr(_private_random(), value.__name__)


@cache
def _private_random() -> ModuleType:
    """Return a private copy of the random module, which has a separate generator."""
    spec = random.__spec__
    assert spec is not None and spec.loader is not None
    module = module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@after_fork
def _after_fork() -> None:
    global _task_lock
    _task_lock = threading.RLock()
