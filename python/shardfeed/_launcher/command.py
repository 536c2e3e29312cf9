"""Parse the command line of python -m shardfeed, and start the user's program."""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import NoReturn

from .._base.system import replace_process

USAGE = """\
usage: python -m shardfeed [OPTION ...] SCRIPT [ARGUMENT ...]
       python -m shardfeed [OPTION ...] -m MODULE [ARGUMENT ...]
       python -m shardfeed [OPTION ...] -c CODE [ARGUMENT ...]

Run an unmodified PyTorch program so that every DataLoader uses shardfeed's
iterator. This also applies to child processes that inherit PYTHONPATH.
Subclasses that override _get_iterator, such as torchdata's StatefulDataLoader,
keep their own iterator.

options:
  --seeds=shardfeed  Make data augmentation reproducible after a restart.
                     This is the default.
  --seeds=pytorch    Seed exactly as PyTorch does, so that an uninterrupted run
                     is bit-for-bit identical to a run without shardfeed.
  --workers=auto     Add workers to each DataLoader with num_workers > 0, as
                     long as training waits for data and more workers help.

The options set the environment variables SHARDFEED_SEEDS and SHARDFEED_WORKERS.

examples:
  python -m shardfeed train.py --lr 0.1
  torchrun --nproc-per-node 8 -m shardfeed train.py --lr 0.1
  accelerate launch -m shardfeed train.py --lr 0.1

To convert, inspect or verify data, use the `shardfeed` command."""

_OPTIONS = {"--seeds": ("pytorch", "shardfeed"), "--workers": ("auto",)}
_PACKAGE = Path(__file__).absolute().parents[1]
_STARTUP = _PACKAGE / "_launcher" / "startup"


def main() -> NoReturn:
    """Replace this process with the user's program, which inherits the process ID, standard streams and signals."""
    command = [sys.executable, *_interpreter_options(), *_parse_arguments(sys.argv[1:])]
    if sys.flags.ignore_environment or sys.flags.no_site:
        _fail(
            "The Python options -E, -I and -S are not supported. Remove them, or import DataLoader from shardfeed "
            "and run the program directly."
        )
    os.environ["PYTHONPATH"] = _python_path()
    replace_process(sys.executable, command)


def _parse_arguments(arguments: list[str]) -> list[str]:
    """Validate the arguments of `python -m shardfeed`, and return the Python arguments that run the user's program."""
    # torch.distributed.launch and DeepSpeed put the rank before all other arguments.
    rank = []
    if arguments and re.fullmatch(r"--local[-_]rank=\d+", arguments[0]):
        rank, arguments = arguments[:1], arguments[1:]
    arguments = _consume_options(arguments)
    if not arguments:
        _fail("No script or module was specified.")
    first = arguments[0]
    if first in ("-h", "--help"):
        print(USAGE)
        sys.exit(0)
    if first in ("-m", "-c"):
        if len(arguments) == 1:
            _fail(f"Option {first} requires an argument.")
        return [*arguments[:2], *rank, *arguments[2:]]
    if first.startswith("-"):
        if first != "-" and not first.startswith(("-m", "-c")):
            _fail(
                f"Unknown option {first!r}. Put Python's options before -m shardfeed, and your program's options "
                "after the script name."
            )
    elif not os.path.exists(first):
        _fail(f"Cannot find the script {first!r}.")
    return [first, *rank, *arguments[1:]]


def _consume_options(arguments: list[str]) -> list[str]:
    """Export the leading --seeds and --workers options as environment variables, and return the remaining arguments."""
    name, has_value, choice = "".join(arguments[:1]).partition("=")
    if name not in _OPTIONS:
        return arguments
    if not has_value:
        choice = "".join(arguments[1:2])
    if choice not in _OPTIONS[name]:
        _fail(f"Invalid value {choice!r} for {name}: expected {' or '.join(_OPTIONS[name])}.")
    os.environ[f"SHARDFEED_{name[2:].upper()}"] = choice
    return _consume_options(arguments[1 if has_value else 2 :])


def _interpreter_options() -> list[str]:
    """Return the command-line options that the current Python interpreter was started with."""
    options: list[str] = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    # That function, which multiprocessing also uses, omits the following options.
    if getattr(sys.__stdout__, "write_through", False):
        options.append("-u")
    if sys.flags.interactive:
        options.append("-i")
    for name, value in sys._xoptions.items():
        options += ["-X", name if value is True else f"{name}={value}"]
    return options


def _python_path() -> str:
    """Return the PYTHONPATH for the user's program, starting with the directory of shardfeed's sitecustomize.py."""
    inherited = os.environ.get("PYTHONPATH")
    paths = inherited.split(os.pathsep) if inherited else []
    if sys.path[0] == str(_PACKAGE.parent) and sys.path[0] not in paths:
        paths.append(sys.path[0])  # -m found shardfeed in the current directory, which a script would not search
    others = [path for path in paths if path != str(_STARTUP)]
    return os.pathsep.join([str(_STARTUP), *others])


def _fail(message: str) -> NoReturn:
    print(f"python -m shardfeed: {message}\n\n{USAGE}", file=sys.stderr)
    sys.exit(2)
