"""Build the release artifacts: the sdist from the commit, wheels from the sdist, and archives from the wheels."""

import gzip
import io
import tarfile
import zipfile
from pathlib import Path

from . import libraries
from .clone import Commit
from .libraries import Target
from .tools import Failure, run


def sdist(commit: Commit, tools: Path, work: Path, out: Path) -> Path:
    """Build the sdist from a clean export of the commit, which excludes git-ignored files, and return its path."""
    source = work / "commit"
    source.mkdir()
    run("git", "archive", "--output", work / "commit.tar", commit.id, cwd=commit.clone)
    run("tar", "xf", work / "commit.tar", cwd=source)
    run(
        tools,
        "-m",
        "hatchling",
        "build",
        "-t",
        "sdist",
        "-d",
        out,
        cwd=source / "python",
        env={"SOURCE_DATE_EPOCH": str(commit.time)},
    )
    return out / f"shardfeed-{commit.version}.tar.gz"


def wheel(commit: Commit, tools: Path, work: Path, sdist: Path, target: Target) -> Path:
    """Build the wheel for target from the sdist, and return its path, which is in the sdist's directory."""
    folder = work / str(target)
    folder.mkdir()
    libraries.fetch(target, folder / "libraries")
    run("tar", "xf", sdist, cwd=folder)
    env = {
        "GOOS": target.system,
        "GOARCH": target.cpu,
        "SHARDFEED_WHEEL_LIBRARIES": str(folder / "libraries"),
        "SOURCE_DATE_EPOCH": str(commit.time),
    }
    run(
        tools,
        "-m",
        "hatchling",
        "build",
        "-t",
        "wheel",
        "-d",
        sdist.parent,
        cwd=folder / f"shardfeed-{commit.version}",
        env=env,
    )
    file = sdist.parent / f"shardfeed-{commit.version}-py3-none-{target.tag()}.whl"
    if not file.exists():
        raise Failure(
            f"expected wheel {file.name} was not built; a library in release/libraries.py may require a newer glibc"
        )
    return file


def archive(commit: Commit, wheel: Path, target: Target, out: Path) -> Path:
    """Pack a wheel's executable, libraries and licenses into a tarball in the directory out, and return its path."""
    name = f"shardfeed-{commit.version}-{target}"
    contents = {}
    with zipfile.ZipFile(wheel) as source:
        for member in source.namelist():
            if member.startswith("shardfeed/bin/") or member.endswith("/licenses/LICENSE"):
                contents[Path(member).name] = source.read(member)
    file = out / f"{name}.tar.gz"
    with (
        gzip.GzipFile(file, "wb", compresslevel=6, mtime=commit.time) as packed,
        tarfile.open(fileobj=packed, mode="w") as tar,
    ):
        for member, content in sorted(contents.items()):
            header = tarfile.TarInfo(f"{name}/{member}")
            header.size = len(content)
            header.mtime = commit.time
            header.mode = 0o755 if member in ("shardfeed", "shardfeed.exe") else 0o644
            tar.addfile(header, io.BytesIO(content))
    return file
