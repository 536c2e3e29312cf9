"""Caches generated datasets on disk between runs."""

import functools
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from .recipe import Job


def cached_on_disk(write: Callable[[Job, Path], None]) -> Callable[[Job], Path]:
    """Decorate a function that writes a dataset, so that the dataset is generated only once.

    The decorated function takes a Job and returns the dataset's directory. The directory is named after the
    function, so rename the function if its data changes.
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
    """Remove only the files that cached_on_disk generated under root, and return the number of bytes freed."""
    freed = 0
    for manifest in root.glob("*.written"):
        folder, written = manifest.with_suffix(""), {".", *manifest.read_text().splitlines()}
        for path in sorted([folder, *folder.rglob("*")], reverse=True):
            if str(path.relative_to(folder)) not in written:
                continue
            if path.is_file():
                freed += path.stat().st_size
                path.unlink()
            else:
                with suppress(OSError):  # the directory still contains unrelated files
                    path.rmdir()
        if folder.exists():  # move leftover files aside, so that they are not mistaken for a cached dataset
            folder.rename(tempfile.mkdtemp(prefix=f"{folder.name}.kept-", dir=root))
        manifest.unlink()
    return freed
