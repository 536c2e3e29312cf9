"""Start a new interpreter that gets the user's code, for a Trial where forks aren't safe.

If it can, the interpreter gets the code as a spawned worker does: it imports the main module again, and unpickles the code by
its names. That is impossible for a lambda, for a notebook, and for a script that would begin its loop again. cloudpickle
then sends the functions themselves, with the variables that they use, and the main module stays out.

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
from typing import Any

from .._forks import starting_child
from .._memory_files import memory_file
from .._system import settle_start_method
from . import main_module, signals

# The interpreter reads three pickles from its standard input. It can import this package once it has the first, sys.path.
_PROGRAM = "import importlib, pickle, sys; sys.path[:] = pickle.load(sys.stdin.buffer); importlib.import_module({!r}).{}(*{!r})"


def spawn(main: Callable[..., object], descriptors: Sequence[int], code: object) -> subprocess.Popen[bytes] | None:
    """Call a function of this package in a silent process, with some descriptors. It gets code from receive. Return None if it can't."""
    settle_start_method()
    settings = multiprocessing.spawn.get_preparation_data("shardfeed-trial")
    del settings["authkey"]  # only multiprocessing may pickle it
    pickled = _pickled(code, "pickle") if main_module.is_importable() else None
    if pickled is None:
        pickled = _pickled(code, "cloudpickle") or _pickled(code, "pickle")
        settings = {name: value for name, value in settings.items() if not name.startswith("init_main")}
    if pickled is None:
        return None
    flags = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]  # such as -O
    command = [multiprocessing.spawn.get_executable(), *flags, "-c", _PROGRAM.format(main.__module__, main.__name__, list(descriptors))]
    with open(memory_file("shardfeed-trial"), "w+b") as file:
        file.writelines([pickle.dumps(settings["sys_path"]), pickle.dumps(settings), pickled])
        file.seek(0)
        with starting_child, signals.held_back("subprocess"):
            return subprocess.Popen(command, stdin=file, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, pass_fds=descriptors)


def receive() -> Any:
    """In the new process, take over the parent's folder, arguments and main module, and return the code."""
    settings = pickle.load(sys.stdin.buffer)
    pickled = sys.stdin.buffer.read()  # before the main module can read it
    process: Any = multiprocessing.current_process()
    process._inheriting = True  # as in a spawned worker, the main module can't start processes while it is imported
    multiprocessing.spawn.prepare(settings)
    del process._inheriting
    return pickle.loads(pickled)


def _pickled(code: object, module: str) -> bytes | None:
    """Return the pickle that a module makes of code, or None."""
    with suppress(Exception):  # the module may be missing, and the user's objects may refuse with any error
        return bytes(importlib.import_module(module).dumps(code))
    return None
