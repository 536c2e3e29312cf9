"""Keeps generated data between runs."""

from __future__ import annotations

import functools
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from .recipe import Job


def kept(write: Callable[[Job, Path], None]) -> Callable[[Job], Path]:
    """Turn a function that fills a folder into one that returns the folder, and fills it only once.

    The folder has the function's name, so rename a function if its data changes.
    """

    @functools.wraps(write)
    def folder(job: Job) -> Path:
        final = job.root / write.__name__
        if not final.exists():
            draft = Path(tempfile.mkdtemp(dir=job.scratch))
            write(job, draft)
            final.with_suffix(".written").write_text(
                "\n".join(str(path.relative_to(draft)) for path in draft.rglob("*"))
            )
            draft.rename(final)
        return final

    return folder


def clean(root: Path) -> int:
    """Remove the files that kept has written, and no others. Return their size."""
    freed = 0
    for listing in root.glob("*.written"):
        folder, written = listing.with_suffix(""), {".", *listing.read_text().splitlines()}
        for path in sorted([folder, *folder.rglob("*")], reverse=True):
            if str(path.relative_to(folder)) not in written:
                continue
            if path.is_file():
                freed += path.stat().st_size
                path.unlink()
            else:
                with suppress(OSError):  # it has other files
                    path.rmdir()
        if folder.exists():  # don't mistake the rest for data
            folder.rename(tempfile.mkdtemp(prefix=f"{folder.name}.kept-", dir=root))
        listing.unlink()
    return freed
