"""Start a new interpreter that gets the user's code, for a TrialProcess where forks aren't safe.

The code must see there what it sees here, or the TrialProcess would find other columns. A spawned worker has got its code by importing
the main module and unpickling names, so its TrialProcess does the same. In any other process, the program may have changed its variables
since, and doesn't expect its main module to run twice. There, cloudpickle sends the user's functions themselves, with the
variables that they use. Only libraries are imported.

multiprocessing can't start this process. It always imports the main module, and a worker may have no children there.
"""

from __future__ import annotations

import importlib
import multiprocessing.spawn
import pickle
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from types import ModuleType
from typing import Any

from .._base.forks import starting_child
from .._base.memory_files import memory_file
from .._workers import signals
from .._workers.reach import is_users

# The interpreter reads three pickles from its standard input. It can import this package once it has the first, sys.path.
_PROGRAM = "import importlib, pickle, sys; sys.path[:] = pickle.load(sys.stdin.buffer); importlib.import_module({!r}).{}(*{!r})"


def spawn(main: Callable[..., object], descriptors: Sequence[int], code: object) -> subprocess.Popen[bytes] | None:
    """Call a function of this package in a silent process, with some descriptors. It gets code from receive. Return None if it can't."""
    if sys.modules["__main__"].__name__ == "__mp_main__":  # as multiprocessing names it in a worker
        settings = multiprocessing.spawn.get_preparation_data("shardfeed-trial")
        del settings["authkey"]  # only multiprocessing may pickle it
        pickled = _attempt(pickle.dumps, code)
    else:
        settings = {"sys_path": sys.path, "sys_argv": sys.argv}
        pickled = _attempt(_by_value, code) or _attempt(pickle.dumps, code)
    if pickled is None:
        return None
    flags = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]  # such as -O
    command = [
        multiprocessing.spawn.get_executable(),
        *flags,
        "-c",
        _PROGRAM.format(main.__module__, main.__name__, list(descriptors)),
    ]
    with open(memory_file("shardfeed-trial"), "w+b") as file:
        file.writelines([pickle.dumps(settings["sys_path"]), pickle.dumps(settings), pickled])
        file.seek(0)
        with starting_child, signals.held_back("subprocess"):
            return subprocess.Popen(
                command, stdin=file, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, pass_fds=descriptors
            )


def receive() -> Any:
    """In the new process, take over the parent's settings, and return the code."""
    settings = pickle.load(sys.stdin.buffer)
    pickled = sys.stdin.buffer.read()  # before the main module can read it
    process: Any = multiprocessing.current_process()
    process._inheriting = True  # as in a spawned worker, the main module can't start processes while it is imported
    multiprocessing.spawn.prepare(settings)
    del process._inheriting
    return pickle.loads(pickled)


def _attempt(dumps: Callable[[object], bytes], code: object) -> bytes | None:
    with suppress(Exception):  # cloudpickle may be missing, and the user's objects may refuse with any error
        return dumps(code)
    return None


def _by_value(code: object) -> bytes:
    """Return a pickle that needs none of the user's modules. By itself, cloudpickle does that only for the main module."""
    cloudpickle = importlib.import_module("cloudpickle")
    registered = cloudpickle.list_registry_pickle_by_value()
    modules = [
        module for name, module in list(sys.modules.items()) if name not in registered and _is_users_file(name, module)
    ]
    try:
        for module in modules:
            cloudpickle.register_pickle_by_value(module)
        return bytes(cloudpickle.dumps(code))
    finally:
        for module in modules:
            cloudpickle.unregister_pickle_by_value(module)


def _is_users_file(name: str, module: object) -> bool:
    return (
        type(module) is ModuleType
        and module.__name__ == name
        and bool(vars(module).get("__file__"))
        and is_users(module)
    )
