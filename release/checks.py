"""Check the release artifacts."""

import json
import os
import platform
import re
import shutil
import tarfile
import tempfile
import zipfile
from collections.abc import Container
from pathlib import Path

from . import macho
from .clone import Commit
from .libraries import GLIBC, MACOS, Target
from .tools import Failure, new_venv, run, log_progress

# The conda-forge packages that the examples and optional modules need. conda-forge's PyTorch is much smaller than
# PyPI's.
PACKAGES = ("pytorch-cpu", "libblas=*=*openblas", "pyarrow-core")

# Maps each probe name of `shardfeed doctor` to the library that it loads.
_PROBES = {"turbojpeg": "libturbojpeg.so.0", "deflate": "libdeflate.so.0", "webp": "libwebp.so.7"}
_GLIBC_LIBRARY = re.compile(r"(libc|libm|libdl|libpthread|ld-linux-[\w-]+)\.so\.\d")
_MACOS_LIBRARY_DIRS = ("/usr/lib/", "/System/Library/")

# This program reads the file that installed.py writes.
_RESUME = """
import shardfeed

original, resumed = (shardfeed.Loader("rows.jsonl", 10, as_="numpy") for _ in range(2))
rows = []
for batch in original:
    rows += batch["n"].tolist()
    if len(rows) == 30:
        resumed.load_state_dict(original.state_dict())
assert sorted(rows) == list(range(100))
assert [n for batch in resumed for n in batch["n"]] == rows[30:], "The resumed Loader returned different rows."
"""


def is_native(target: Target) -> bool:
    """Report whether this machine can run binaries for target without an emulator."""
    return target.system == "linux" and platform.machine() == target.machine


def metadata(tools: Path, files: list[Path]) -> None:
    """Run twine to check that a package index would accept the files."""
    run(tools, "-m", "twine", "check", "--strict", *files)


def license_file(clone: Path, package: Path) -> None:
    """Check that a wheel, sdist or archive contains the clone's license as a regular file."""
    if package.suffix == ".whl":
        with zipfile.ZipFile(package) as wheel:
            found = [wheel.read(name) for name in wheel.namelist() if name.endswith(".dist-info/licenses/LICENSE")]
    else:
        with tarfile.open(package) as tar:
            members = [member for member in tar if member.isfile() and member.name.partition("/")[2] == "LICENSE"]
            found = [file.read() for file in map(tar.extractfile, members) if file]
    if found != [(clone / "LICENSE").read_bytes()]:
        raise Failure(f"{package.name} does not contain the project's license; make python/LICENSE a copy of LICENSE")


def tag(tools: Path, work: Path, wheel: Path, target: Target) -> None:
    """Check that the executable and libraries in a wheel are compatible with the wheel's platform tag."""
    folder = Path(tempfile.mkdtemp(dir=work))
    shutil.unpack_archive(wheel, folder, "zip")
    binaries = {file.name: file for file in (folder / "shardfeed" / "bin").iterdir() if file.name != "LICENSES"}
    for name, file in binaries.items():
        if target.system == "linux":
            problem = _linux_problem(tools, file, target, binaries)
        elif target.system == "darwin":
            problem = _macos_problem(file, target, binaries)
        else:
            problem = _windows_problem(file, target)
        if problem:
            raise Failure(f"{name} in {wheel.name} {problem}")


def _linux_problem(tools: Path, file: Path, target: Target, bundled: Container[str]) -> str:
    """Return the reason why a Linux binary is incompatible with its wheel, or "" if it is compatible.

    bundled contains the names of the wheel's binaries. auditwheel 6.8 cannot be used, because it fails on the Go
    program's .gnu.version_r section.
    """
    content = file.read_bytes()
    if int.from_bytes(content[18:20], "little") != target.cpu_id:
        return "was built for a different CPU"
    needed = re.findall(r"Shared library: \[(.*)\]", run(tools, tools.parent / "readelf.py", "--dynamic", file))
    foreign = [library for library in needed if library not in bundled and not _GLIBC_LIBRARY.fullmatch(library)]
    if foreign:
        return f"requires {foreign}, which neither glibc nor the wheel provides"
    newest = max(map(int, re.findall(rb"\0GLIBC_2\.(\d+)", content)), default=0)
    return f"requires glibc 2.{newest}" if newest > GLIBC else ""


def _macos_problem(file: Path, target: Target, bundled: Container[str]) -> str:
    """Return the reason why a macOS binary is incompatible with its wheel, or "" if it is compatible."""
    binary = macho.read(file.name, file.read_bytes())
    if binary.cpu != target.cpu_id:
        return "was built for a different CPU"
    searches_loader_path = "@loader_path/" in binary.rpaths
    for library in binary.libraries:
        is_bundled = searches_loader_path and library.removeprefix("@rpath/") in bundled
        if not library.startswith(_MACOS_LIBRARY_DIRS) and not is_bundled:
            return f"requires {library}, which neither macOS nor the wheel provides"
    if target.cpu == "arm64" and not binary.is_signed:
        return "has no signature, so macOS would refuse it"
    return "needs macOS {}.{}".format(*binary.macos) if binary.macos > (MACOS, 0) else ""


def _windows_problem(file: Path, target: Target) -> str:
    """Return the reason why a Windows binary is incompatible with its wheel, or "" if it is compatible."""
    content = file.read_bytes()
    header_offset = int.from_bytes(content[0x3C:0x40], "little")
    expected = b"PE\0\0" + target.cpu_id.to_bytes(2, "little")
    return "" if content.startswith(expected, header_offset) else "was built for a different system or CPU"


def command(commit: Commit, work: Path, archive: Path, target: Target) -> None:
    """Check that the shardfeed command in archive reports the right version and loads the bundled libraries."""
    if target.system != "linux":
        log_progress(f"the command for {target} is untested: it cannot run on Linux")
        return
    emulator = [] if is_native(target) else [f"qemu-{target.machine}"]
    if emulator and not (shutil.which(emulator[0]) and os.environ.get("QEMU_LD_PREFIX")):
        log_progress(f"the command for {target} is untested: running it needs {emulator[0]} and QEMU_LD_PREFIX")
        return
    run("tar", "xf", archive, cwd=work)
    folder = (work / archive.name.removesuffix(".tar.gz")).resolve()
    printed = run(*emulator, folder / "shardfeed", "--version")
    if not printed.startswith(f"shardfeed v{commit.version} "):
        raise Failure(f"the shardfeed command in {archive.name} reports the wrong version: {printed}")
    # System libraries take precedence over the bundled ones, so shadow them with files that can't be loaded.
    shadow_dir = Path(tempfile.mkdtemp(dir=work))
    for probe, library in _PROBES.items():
        (shadow_dir / library).write_text("not a library")
        found = json.loads(
            run(*emulator, folder / "shardfeed", "doctor", "--probe", probe, env={"LD_LIBRARY_PATH": str(shadow_dir)})
        )
        if found.get("version") != str(folder / library):
            raise Failure(f"the shardfeed command in {archive.name} does not load the bundled {library}: {found}")
    log_progress(printed.strip())


def installation(commit: Commit, work: Path, python: Path, requirement: str | Path) -> None:
    """Install requirement in a new virtual environment, and test it outside the clone, without Go on PATH."""
    folder = Path(tempfile.mkdtemp(dir=work))
    installed = new_venv(python, folder / "venv", requirement, inherits=True)
    env = {"PATH": str(installed.parent), "SHARDFEED_CACHE": str(folder / "cache")}
    run(installed, commit.clone / "python" / "tests" / "installed.py", cwd=folder, env=env)
    run(installed, "-c", _RESUME, cwd=folder, env=env)
    run(installed.parent / "shardfeed", "verify", "data/train", cwd=folder, env=env)
