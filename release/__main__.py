"""Build the files of a release in dist/, and check them. It publishes and tags nothing."""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from . import build, checks
from .clone import Commit, find_release_commit
from .libraries import PACKAGES
from .tools import Failure, create_conda_env, new_venv, log_progress, sha256

CLONE = Path(__file__).resolve().parents[1]


def build_release(commit: Commit, work: Path) -> Path:
    """Build and check the release artifacts under the directory work, and return their output directory."""
    log_progress(f"installing Python {' and '.join(commit.pythons)} with PyTorch, and the tools")
    pythons = {}
    for version in commit.pythons:
        create_conda_env(work / version, f"python={version}", *checks.PACKAGES)
        pythons[version] = work / version / "bin" / "python"
    tools = new_venv(
        pythons[commit.pythons[-1]], work / "tools", "--no-deps", "-r", commit.clone / "release" / "requirements.txt"
    )

    log_progress("building the sdist")
    out = work / "dist"
    sdist = build.sdist(commit, tools, work, out / "pypi")
    checks.license_file(commit.clone, sdist)
    files = [sdist]
    to_install: dict[str, str | Path] = {"the sdist": sdist}
    for target in PACKAGES:
        log_progress(f"building and checking the wheel and the archive for {target}")
        wheel = build.wheel(commit, tools, work, sdist, target)
        archive = build.archive(commit, wheel, target, out)
        checks.license_file(commit.clone, wheel)
        checks.license_file(commit.clone, archive)
        checks.metadata(tools, [sdist, wheel])
        checks.tag(tools, work, wheel, target)
        checks.command(commit, work, archive, target)
        files += [wheel, archive]
        if checks.is_native(target):
            to_install["the wheel"] = wheel

    to_install["a git URL"] = f"git+{commit.clone.as_uri()}@{commit.id}#subdirectory=python"
    for version, python in pythons.items():
        for name, requirement in to_install.items():
            log_progress(f"trying {name} on Python {version}")
            checks.installation(commit, work, python, requirement)

    sums = out / "SHA256SUMS"
    sums.write_text("".join(f"{sha256(file)}  {file.relative_to(out)}\n" for file in sorted(files)))
    return out


def main() -> None:
    """Check the prerequisites, then build the release into dist/."""
    argparse.ArgumentParser(prog="python3 -m release", description=__doc__).parse_args()
    if sys.platform != "linux":
        raise Failure("releases must be built on Linux, because the checks install and run the Linux wheels")
    for program in "git", "tar", "go", "micromamba":
        if shutil.which(program) is None:
            raise Failure(f"required program {program} was not found on PATH")
    commit = find_release_commit(CLONE)
    dist = CLONE / "dist"
    if dist.exists() and (not dist.is_dir() or any(dist.iterdir())):
        raise Failure(f"output path {dist} exists and is not an empty directory; move or remove it")

    with tempfile.TemporaryDirectory(prefix="shardfeed-release-") as work:
        shutil.copytree(build_release(commit, Path(work)), dist, dirs_exist_ok=True, copy_function=shutil.copyfile)
    for file in sorted(dist.rglob("*")):
        if file.is_file():
            print(file)


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"release: {failure}")
