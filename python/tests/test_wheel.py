"""Tests of the command that the package installs."""

import os
import re
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

import shardfeed

SCRIPT = Path(sysconfig.get_path("scripts"), "shardfeed")


def test_command():
    done = subprocess.run([SCRIPT, "--version"], check=True, stdout=subprocess.PIPE, encoding="utf-8")
    assert re.match(r"shardfeed v\d+\.\d+\.\d+", done.stdout)
    assert subprocess.run([SCRIPT, "verify", "/missing"], stdout=subprocess.DEVNULL).returncode == 1


def test_launcher(tmp_path):
    program = [sys.executable, "-m", "shardfeed", "-c", "import sys; print(sys.path[1], *map(type, sys.meta_path))"]
    printed = subprocess.check_output(program, cwd=tmp_path, encoding="utf-8")
    assert printed.startswith(str(Path(shardfeed.__file__).parent / "_launcher")) and "shardfeed_startup._Finder" in printed


@pytest.mark.parametrize("name, file", [("libjpeg-turbo", "libturbojpeg.so.0"), ("libdeflate", "libdeflate.so.0"), ("libwebp", "libwebp.so.7")])
def test_library(tmp_path, name, file):
    """The program finds a library of the wheel if the system's can't be loaded."""
    library = Path(shardfeed.__file__).parent / "bin" / file
    if not library.exists():
        pytest.skip(f"the wheel was built without {name}")
    (tmp_path / library.name).write_text("not a library")
    env = {**os.environ, "LD_LIBRARY_PATH": str(tmp_path)}
    done = subprocess.run([SCRIPT, "doctor", "--json"], env=env, stdout=subprocess.PIPE, encoding="utf-8")
    assert str(library) in done.stdout
    assert f"=== {name}" in (library.parent / "LICENSES").read_text(encoding="utf-8")


def test_files():
    package = Path(shardfeed.__file__).parent
    assert (package / "py.typed").exists()
    assert "=== github.com/spf13/cobra" in (package / "bin" / "LICENSES").read_text(encoding="utf-8")
