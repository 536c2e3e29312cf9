"""Tests of the installed package, and of a wheel from the sdist on other versions of Python."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
from pathlib import Path

import pytest

import shardfeed

SCRIPT = Path(sysconfig.get_path("scripts"), "shardfeed")
PROJECT = Path(__file__).parents[1]


def test_command():
    done = subprocess.run([SCRIPT, "--version"], check=True, stdout=subprocess.PIPE, encoding="utf-8")
    assert re.match(r"shardfeed v\d+\.\d+\.\d+", done.stdout)
    assert subprocess.run([SCRIPT, "verify", "/missing"], stdout=subprocess.DEVNULL).returncode == 1


def test_the_script_as_its_own_command():
    env = {**os.environ, "SHARDFEED_COMMAND": str(SCRIPT)}
    subprocess.run([sys.executable, "-c", "from shardfeed import _command; _command.path()"], env=env, check=True)
    subprocess.run([SCRIPT, "--version"], env=env, check=True, timeout=60)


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


def find_python(version):
    """Return a Python of a version such as 3.14, from PATH or pyenv, or None."""
    pyenv = Path(os.environ.get("PYENV_ROOT") or Path.home() / ".pyenv")
    for program in filter(None, [shutil.which(f"python{version}"), *sorted(pyenv.glob(f"versions/{version}.*/bin/python"))]):
        done = subprocess.run([program, "-c", "import sys; print(sys.executable)"], capture_output=True, text=True)
        if done.returncode == 0:  # pyenv's shims fail for versions that aren't selected
            return done.stdout.strip()
    return None


def pip(*args):
    return subprocess.run([sys.executable, "-m", "pip", "-q", "--disable-pip-version-check", *args]).returncode == 0


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    """Build the sdist, and a wheel from it."""
    pytest.importorskip("hatchling")
    if shutil.which("go") is None:
        pytest.skip("building a wheel needs Go")
    folder = tmp_path_factory.mktemp("wheel")
    build = [sys.executable, "-m", "hatchling", "build", "-d", folder, "-t"]
    subprocess.run([*build, "sdist"], cwd=PROJECT, check=True)
    source = folder / f"shardfeed-{shardfeed.__version__}"
    with tarfile.open(f"{source}.tar.gz") as sdist:
        assert not [name for name in sdist.getnames() if "/shardfeed/bin/" in name or name.endswith(".pyc")]
    subprocess.run(["tar", "xf", f"{source}.tar.gz"], cwd=folder, check=True)
    for system in "linux", "darwin", "windows":  # the release builds their wheels from it
        subprocess.run(["go", "list", "-deps", "./cmd/shardfeed"], cwd=source / "go", env={**os.environ, "GOOS": system, "GOARCH": "arm64"}, stdout=subprocess.DEVNULL, check=True)
    subprocess.run([*build, "wheel"], cwd=source, check=True)
    (wheel,) = folder.glob("*.whl")
    return wheel


@pytest.mark.parametrize("which", ["oldest", "newest"])
def test_wheel_needs_no_go(wheel, which, tmp_path):
    versions = re.findall(r"Python :: (3\.\d+)", (PROJECT / "pyproject.toml").read_text(encoding="utf-8"))
    for version in versions if which == "oldest" else reversed(versions):
        python = find_python(version)
        if python:
            break
    else:
        pytest.skip(f"PATH and pyenv have no Python of the versions {versions}")
    print(f"Python {version}: {python}")

    downloads = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "shardfeed", "numpy", version)
    if not list(downloads.glob("numpy-*.whl")):
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"needs numpy for Python {version} in {downloads}, which .ci/run downloads")

    venv, work = tmp_path / "venv", tmp_path / "work"
    subprocess.run([python, "-m", "venv", "--without-pip", venv], check=True)
    site = venv / "lib" / f"python{version}" / "site-packages"
    for_version = ["--python-version", version, "--only-binary", ":all:"]
    for_version.append("--ignore-requires-python")  # pip 23 compares it with the Python that runs pip
    numpy = max(downloads.glob("numpy-*.whl"))
    assert pip("install", *for_version, "--no-compile", "--no-index", "--no-warn-conflicts", "--target", site, wheel, numpy)
    work.mkdir()
    env = {"PATH": str(venv / "bin"), "HOME": str(tmp_path), "TMPDIR": str(tmp_path)}
    subprocess.run([venv / "bin" / "python", PROJECT / "tests" / "installed.py"], cwd=work, env=env, check=True, timeout=300)
