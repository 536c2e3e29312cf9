"""Tests for `python -m shardfeed` that do not need torch. See also frameworks/programs/on_launcher.py."""

import json
import os
import signal
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

import shardfeed

LAUNCHER = ["-m", "shardfeed"]
PACKAGE = Path(shardfeed.__file__).parent
STARTUP = str(PACKAGE / "_launcher" / "startup")
DESCRIBE = """
import json, os, signal, sys
print(json.dumps({
    "argv": sys.argv, "first": sys.path[0], "name": __name__, "module": __spec__ and __spec__.name,
    "flags": repr(sys.flags), "unbuffered": sys.stdout.write_through, "options": [sys.warnoptions, sys._xoptions],
    "heavy": [name for name in sys.modules if name.split(".")[0] in ("torch", "numpy", "shardfeed")],
    "variables": {name: value for name, value in os.environ.items() if name != "PYTHONPATH"},
    "signals": [str(signal.getsignal(number)) for number in range(1, 32)], "files": os.listdir("/proc/self/fd"),
    "input": sys.stdin.read(),
}))
sys.exit(7)
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    """Run each test in its own working directory, with only shardfeed on PYTHONPATH."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(PACKAGE.parent))
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)


def write_file(name, text):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(textwrap.dedent(text), encoding="utf-8")


def run_python(*arguments, input="", **options):
    return subprocess.run(
        [sys.executable, *arguments], input=input, capture_output=True, text=True, timeout=120, **options
    )


def prepend_to_pythonpath(monkeypatch, folder):
    monkeypatch.setenv("PYTHONPATH", str(Path(folder).absolute()), prepend=os.pathsep)


@pytest.mark.parametrize(
    "options, program",
    [
        ([], ["a folder/train.py", "--help", "", "-m", "a b", b"\xff", "--local-rank=3", "--"]),
        (["-uOB", "-W", "error", "-X", "faulthandler", "-X", "mine=1"], ["-m", "a folder.train", "-h"]),
        ([], ["-c", DESCRIBE, "x"]),
        ([], ["-", "x"]),
    ],
    ids=["script", "module", "code", "stdin"],
)
def test_launcher_preserves_argv_flags_and_environment(options, program):
    write_file("a folder/train.py", DESCRIBE)
    plain = run_python(*options, *program, input=DESCRIBE)
    launched = run_python(*options, *LAUNCHER, *program, input=DESCRIBE)
    assert (launched.returncode, launched.stderr) == (7, "")
    assert json.loads(launched.stdout) == json.loads(plain.stdout)


@pytest.mark.parametrize("rank", ["--local-rank=1", "--local_rank=1"])
@pytest.mark.parametrize("program", [["train.py"], ["-m", "train"]])
def test_legacy_local_rank_flag_is_forwarded_to_program(rank, program):
    write_file("train.py", "import sys; print(*sys.argv[1:])")
    assert run_python(*LAUNCHER, rank, *program, "--lr").stdout == f"{rank} --lr\n"


def test_signals_reach_the_program():
    write_file("train.py", "import os, sys; print(os.getpid(), flush=True); sys.stdin.read()")
    with subprocess.Popen(
        [sys.executable, *LAUNCHER, "train.py"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert int(process.stdout.readline()) == process.pid
        process.terminate()
        assert process.wait() == -signal.SIGTERM


@pytest.mark.parametrize(
    "arguments, message",
    [
        (LAUNCHER, "No script or module was specified"),
        ([*LAUNCHER, "-m"], "-m requires an argument"),
        ([*LAUNCHER, "-u", "train.py"], "Unknown option '-u'"),
        ([*LAUNCHER, "convert"], "Cannot find the script 'convert'"),
        (["-E", *LAUNCHER, "-c", "pass"], "-E, -I and -S are not supported"),
    ],
)
def test_invalid_arguments_print_error_and_usage(arguments, message):
    done = run_python(*arguments, cwd=PACKAGE.parent)
    assert (done.returncode, done.stdout) == (2, "")
    assert message in done.stderr and "usage:" in done.stderr


def test_help_flag_prints_usage():
    done = run_python(*LAUNCHER, "--help")
    assert done.returncode == 0 and done.stdout.startswith("usage: python -m shardfeed [OPTION ...] SCRIPT")


def test_nested_launchers_run_an_existing_sitecustomize_once(monkeypatch):
    write_file("theirs/sitecustomize.py", "import sys; sys.runs = getattr(sys, 'runs', 0) + 1; mine = True")
    prepend_to_pythonpath(monkeypatch, "theirs")
    program = f"import sys, sitecustomize; print(sys.runs, sitecustomize.mine, sys.path.count({STARTUP!r}))"
    done = run_python(*LAUNCHER, *LAUNCHER, "-c", program)
    assert (done.stdout, done.stderr) == ("1 True 1\n", "")


def test_error_in_an_existing_sitecustomize_is_shown(monkeypatch):
    write_file("theirs/sitecustomize.py", "import missing_module")
    prepend_to_pythonpath(monkeypatch, "theirs")
    done = run_python(*LAUNCHER, "-c", "print('ran')")
    assert done.stdout == "ran\n"
    assert done.stderr == 2 * run_python("-c", "pass").stderr != ""  # once in the launcher, once in the program


def test_script_can_import_shardfeed_from_working_directory(tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONPATH")
    write_file("train.py", "import importlib.util; print(importlib.util.find_spec('shardfeed').origin)")
    assert run_python(*LAUNCHER, tmp_path / "train.py", cwd=PACKAGE.parent).stdout.strip() == shardfeed.__file__


def test_child_without_shardfeed_uses_pytorch_iterator():
    """A child interpreter that cannot import shardfeed falls back to PyTorch's iterator, and warns once.

    The child uses a stub for torch, because its virtual environment has no packages.
    """
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", "other"], check=True)
    write_file("torch/utils/data/dataloader.py", "class DataLoader:\n    def _get_iterator(self): return 'stock'")
    write_file(
        "child.py",
        "from torch.utils.data.dataloader import DataLoader as D; print(D()._get_iterator(), D()._get_iterator())",
    )
    program = (
        f"import os, subprocess; os.environ['PYTHONPATH'] = {STARTUP!r}; "
        "subprocess.run(['other/bin/python', 'child.py'], check=True)"
    )
    done = run_python(*LAUNCHER, "-c", program)
    assert (done.returncode, done.stdout) == (0, "stock stock\n")
    assert done.stderr.count("Falling back to PyTorch's iterator") == 1
    assert done.stderr.count("an import failed: No module named 'shardfeed'") == 1


@pytest.mark.parametrize(
    "options", [["--seeds=pytorch"], ["--seeds", "pytorch"], ["--local-rank=1", "--seeds=pytorch"]]
)
def test_seeds_flag_sets_env_var_and_preserves_script_args(options):
    write_file("train.py", "import os, sys; print(os.environ['SHARDFEED_SEEDS'], *sys.argv[1:])")
    done = run_python(*LAUNCHER, *options, "train.py", "--seeds=3")
    assert done.stdout.split() == ["pytorch", *(option for option in options if "rank" in option), "--seeds=3"]


@pytest.mark.parametrize("options", [["--seeds=torch", "-c", "pass"], ["--seeds"]])
def test_invalid_seeds_flag_is_rejected(options):
    done = run_python(*LAUNCHER, *options)
    assert done.returncode == 2 and "expected pytorch or shardfeed" in done.stderr
