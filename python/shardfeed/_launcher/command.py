"""The command line of python -m shardfeed."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import NoReturn

USAGE = """\
usage: python -m shardfeed [OPTION ...] SCRIPT [ARGUMENT ...]
       python -m shardfeed [OPTION ...] -m MODULE [ARGUMENT ...]
       python -m shardfeed [OPTION ...] -c CODE [ARGUMENT ...]

Run a PyTorch program with shardfeed's iterator in every DataLoader, also in
the processes that it starts, if they inherit PYTHONPATH. A subclass with its
own _get_iterator, such as torchdata's StatefulDataLoader, keeps its iterator.

--seeds=pytorch seeds exactly as PyTorch does, so an unbroken run trains bit
for bit as without shardfeed. The default, --seeds=shardfeed, makes
augmentation repeat after a restart. The option sets SHARDFEED_SEEDS.

--workers=auto adds workers to each DataLoader that has some, while its loop
waits and more of them help. The option sets SHARDFEED_WORKERS.

examples:
  python -m shardfeed train.py --lr 0.1
  torchrun --nproc-per-node 8 -m shardfeed train.py --lr 0.1
  accelerate launch -m shardfeed train.py --lr 0.1

To convert, inspect or verify data, use the command shardfeed."""

_OPTIONS = {"--seeds": ("pytorch", "shardfeed"), "--workers": ("auto",)}
_PACKAGE = Path(__file__).absolute().parents[1]
_STARTUP = _PACKAGE / "_launcher" / "startup"


def main() -> NoReturn:
    """Replace this process by the program, which keeps its process id, standard files and signals."""
    command = [sys.executable, *_interpreter_options(), *_program(sys.argv[1:])]
    if sys.flags.ignore_environment or sys.flags.no_site:
        _fail(
            "Python's options -E, -I and -S turn python -m shardfeed off: leave them out, or import DataLoader from shardfeed"
        )
    os.environ["PYTHONPATH"] = _python_path()
    if os.name == "nt":  # exec would return to the shell at once
        signal.signal(signal.SIGINT, lambda *_: None)  # the program gets Ctrl-C too
        sys.exit(subprocess.call(command))
    os.execv(sys.executable, command)


def _program(arguments: list[str]) -> list[str]:
    """Check the arguments of python -m shardfeed, and return those for Python."""
    # torch.distributed.launch and DeepSpeed put the rank before all other arguments.
    rank = []
    if arguments and re.fullmatch(r"--local[-_]rank=\d+", arguments[0]):
        rank, arguments = arguments[:1], arguments[1:]
    arguments = _take_options(arguments)
    if not arguments:
        _fail("name a script or a module")
    first = arguments[0]
    if first in ("-h", "--help"):
        print(USAGE)
        sys.exit(0)
    if first in ("-m", "-c"):
        if len(arguments) == 1:
            _fail(f"{first} needs an argument")
        return [*arguments[:2], *rank, *arguments[2:]]
    if first.startswith("-"):
        if first != "-" and not first.startswith(("-m", "-c")):
            _fail(
                f"unknown option {first!r}: put Python's options before -m shardfeed, and the program's after its name"
            )
    elif not os.path.exists(first):
        _fail(f"can't find the script {first!r}")
    return [first, *rank, *arguments[1:]]


def _take_options(arguments: list[str]) -> list[str]:
    """Put our leading options into the environment, which the program's children inherit. Return the other arguments."""
    name, has_value, choice = "".join(arguments[:1]).partition("=")
    if name not in _OPTIONS:
        return arguments
    if not has_value:
        choice = "".join(arguments[1:2])
    if choice not in _OPTIONS[name]:
        _fail(f"{name} is {choice!r}: use {' or '.join(_OPTIONS[name])}")
    os.environ[f"SHARDFEED_{name[2:].upper()}"] = choice
    return _take_options(arguments[1 if has_value else 2 :])


def _interpreter_options() -> list[str]:
    """Return the options that this Python was started with."""
    options: list[str] = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    # That function, which multiprocessing uses too, leaves out these.
    if getattr(sys.__stdout__, "write_through", False):
        options.append("-u")
    if sys.flags.interactive:
        options.append("-i")
    for name, value in sys._xoptions.items():
        options += ["-X", name if value is True else f"{name}={value}"]
    return options


def _python_path() -> str:
    """Return the program's PYTHONPATH."""
    inherited = os.environ.get("PYTHONPATH")
    folders = inherited.split(os.pathsep) if inherited else []
    if sys.path[0] == str(_PACKAGE.parent) and sys.path[0] not in folders:
        folders.append(sys.path[0])  # -m found shardfeed in the current folder, which a script doesn't search
    others = [folder for folder in folders if folder != str(_STARTUP)]
    return os.pathsep.join([str(_STARTUP), *others])


def _fail(message: str) -> NoReturn:
    print(f"python -m shardfeed: {message}\n\n{USAGE}", file=sys.stderr)
    sys.exit(2)
