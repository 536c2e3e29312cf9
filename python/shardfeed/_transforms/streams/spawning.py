"""Start a new Python interpreter and send it the user's code. trial.py uses this on systems where fork isn't safe.

The code must behave there as it does here, because it is run to detect a transform's output columns. How we send it
depends on the current process:

  - A spawned worker got the code by importing the main module and unpickling. The new process does the same.
  - In any other process, the program may have changed its variables, and doesn't expect its main module to run twice.
    So cloudpickle sends the user's functions by value, with the variables that they use. Only libraries are imported.

We can't use multiprocessing, because it always imports the main module, and doesn't let daemon workers have children.
"""

import importlib
import multiprocessing.spawn
import pickle
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from types import ModuleType
from typing import Any

from ..._base.forks import starting_child
from ..._base.memory_files import memory_file
from ..._workers.inspection.reach import is_user_defined
from ..._workers.processes import signals

# The new interpreter reads three pickles from standard input: sys.path, multiprocessing's settings, and the code.
# This program reads the first, which it needs to import shardfeed, and calls spawn's `main`. receive() reads the rest.
_PROGRAM = (
    "import importlib, pickle, sys; sys.path[:] = pickle.load(sys.stdin.buffer); "
    "importlib.import_module({module!r}).{function}(*{arguments!r})"
)


def spawn(main: Callable[..., object], descriptors: Sequence[int], code: object) -> subprocess.Popen[bytes] | None:
    """Start a Python interpreter that inherits the file `descriptors` and runs main(*descriptors), with no output.

    The object `code` is pickled for the child, which loads it by calling receive(). Return None if pickling fails.
    """
    if sys.modules["__main__"].__name__ == "__mp_main__":  # this process is a spawned worker
        settings = multiprocessing.spawn.get_preparation_data("shardfeed-trial")
        del settings["authkey"]  # only multiprocessing may pickle it
        pickled = _try_pickle(pickle.dumps, code)
    else:
        settings = {"sys_path": sys.path, "sys_argv": sys.argv}
        # If cloudpickle is missing or fails, plain pickle still works for code that the new process can import.
        pickled = _try_pickle(_pickle_by_value, code) or _try_pickle(pickle.dumps, code)
    if pickled is None:
        return None
    flags = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]  # such as -O
    command = [
        multiprocessing.spawn.get_executable(),
        *flags,
        "-c",
        _PROGRAM.format(module=main.__module__, function=main.__name__, arguments=list(descriptors)),
    ]
    with open(memory_file("shardfeed-trial"), "w+b") as file:
        file.writelines([pickle.dumps(settings["sys_path"]), pickle.dumps(settings), pickled])
        file.seek(0)
        # Block the signals that job schedulers send, such as SIGTERM, so that they can't kill the child as it starts.
        with starting_child, signals.block_job_signals("subprocess"):
            return subprocess.Popen(
                command, stdin=file, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, pass_fds=descriptors
            )


def receive() -> Any:
    """In a child process, apply the parent's settings, such as sys.path, and return the object passed to spawn()."""
    settings = pickle.load(sys.stdin.buffer)
    pickled = sys.stdin.buffer.read()  # read it now: prepare() may import the main module, which may use stdin
    process: Any = multiprocessing.current_process()
    process._inheriting = True  # as in a spawned worker, the main module can't start processes while it is imported
    multiprocessing.spawn.prepare(settings)
    del process._inheriting
    return pickle.loads(pickled)


def _try_pickle(dumps: Callable[[object], bytes], code: object) -> bytes | None:
    """Return dumps(code), or None if that fails."""
    with suppress(Exception):  # cloudpickle may be missing, and pickling user objects can raise any error
        return dumps(code)
    return None


def _pickle_by_value(code: object) -> bytes:
    """Serialize `code` with cloudpickle, embedding the functions and classes that it uses from the user's modules.

    By default, cloudpickle embeds only those from __main__, and refers to all others by name.
    """
    cloudpickle = importlib.import_module("cloudpickle")
    registered = cloudpickle.list_registry_pickle_by_value()
    modules = [
        module for name, module in list(sys.modules.items()) if name not in registered and _is_user_module(name, module)
    ]
    try:
        for module in modules:
            cloudpickle.register_pickle_by_value(module)
        return bytes(cloudpickle.dumps(code))
    finally:
        for module in modules:
            cloudpickle.unregister_pickle_by_value(module)


def _is_user_module(name: str, module: object) -> bool:
    """Report whether `module` was loaded from one of the user's files, and `name` is its real name, not an alias."""
    if type(module) is not ModuleType or module.__name__ != name:
        return False
    return bool(vars(module).get("__file__")) and is_user_defined(module)
