"""What a Pool must know about its loader in order to report a worker's problems."""

from __future__ import annotations

import sys
import weakref
from collections.abc import Callable
from contextlib import suppress

from .._base.hints import UserDataset
from .inherited_files import InheritedFiles
from .large_containers import describe_largest_containers


class Diagnostics:
    """The loader's rank, Dataset and open files. Each is None if it is unknown or does not apply."""

    def __init__(
        self, rank: int | None = None, dataset: UserDataset = None, files: InheritedFiles | None = None
    ) -> None:
        self.rank = rank
        self.files = files
        self._prefix = "shardfeed" if rank is None else f"shardfeed, rank {rank}"
        # A Dataset may refer to its loader, so a strong reference from the Pool's finalizer would keep both alive.
        plain_rows = dataset if type(dataset) in (list, tuple, dict) else None  # these have no weak references
        self._dataset: Callable[[], UserDataset] = lambda: plain_rows
        with suppress(TypeError):
            self._dataset = weakref.ref(dataset)

    @property
    def dataset(self) -> UserDataset:
        return self._dataset()

    def describe_containers(self) -> str:
        return describe_largest_containers(self.dataset)

    def report(self, text: str) -> None:
        """Print text to standard error in one piece. Unlike a warning, it cannot be filtered out or raised."""
        with suppress(Exception):  # the program may have closed or replaced the stream
            sys.stderr.write(f"{self._prefix}: {text}\n")
            sys.stderr.flush()
