"""Identify and validate the commit to release."""

import re
import runpy
from pathlib import Path
from typing import NamedTuple

from .tools import Failure, run


class Commit(NamedTuple):
    """A git commit to release, and the package metadata at that commit."""

    clone: Path
    id: str
    time: int
    version: str  # the package version, without the "v" prefix
    pythons: tuple[str, str]  # the oldest and newest Python versions listed in pyproject.toml


def find_release_commit(clone: Path) -> Commit:
    """Return the clone's HEAD commit. Raise Failure if it can't be released."""

    def git(*arguments: str) -> str:
        return run("git", *arguments, cwd=clone).rstrip()

    changes = git("status", "--porcelain", "--untracked-files=normal")
    if changes:
        raise Failure(f"{clone} has uncommitted changes; commit or discard them\n{changes}")

    version = runpy.run_path(str(clone / "python" / "shardfeed" / "_version.py"))["__version__"]
    tag = f"v{version}"
    sections = re.findall(r"^## (\S+)", (clone / "CHANGELOG.md").read_text(encoding="utf-8"), re.MULTILINE)
    if sections[:1] != [tag]:
        raise Failure(
            f"the first section of CHANGELOG.md must be {tag} to match version {version} in "
            "python/shardfeed/_version.py"
        )
    tags = git("tag", "--points-at", "HEAD", "--list", "v[0-9]*").split()
    if tags and tag not in tags:
        raise Failure(
            f"this commit has the tag {tags[0]}, which does not match version {version} in python/shardfeed/_version.py"
        )
    if not tags and git("tag", "--list", tag):
        raise Failure(
            f"tag {tag} points to a different commit; check it out, or increase the version in "
            "python/shardfeed/_version.py"
        )

    pythons = re.findall(r"Python :: (3\.\d+)", (clone / "python" / "pyproject.toml").read_text(encoding="utf-8"))
    time = int(git("log", "-1", "--no-show-signature", "--format=%ct"))
    return Commit(clone, git("rev-parse", "HEAD"), time, version, (pythons[0], pythons[-1]))
