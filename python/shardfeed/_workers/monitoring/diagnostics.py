"""The information about a loader that its Pool needs to report worker problems."""

import operator
import sys
import weakref
from collections.abc import Callable
from contextlib import suppress

from ..._base.hints import UserDataset
from ..inspection.large_containers import describe_largest_containers
from .inherited_files import InheritedFiles


def weak_attribute(owner: object, name: str) -> Callable[[], UserDataset]:
    """Return a weakref-like callable for the attribute `name` of owner. It returns None after garbage collection.

    A Dataset may refer to its loader, so a strong reference from the Pool's finalizer would keep both alive.
    """
    get = operator.attrgetter(name)
    with suppress(TypeError):  # a list, for example, has no weak references
        return weakref.ref(get(owner))
    reference = weakref.ref(owner)
    return lambda: None if (alive := reference()) is None else get(alive)


class Diagnostics:
    """The loader's rank, Dataset (a weak_attribute) and open files. Each is None if it is unknown or does not apply."""

    def __init__(
        self,
        rank: int | None = None,
        dataset: Callable[[], UserDataset] = lambda: None,
        files: InheritedFiles | None = None,
    ) -> None:
        self.rank = rank
        self.files = files
        self._dataset = dataset
        self._prefix = "shardfeed" if rank is None else f"shardfeed, rank {rank}"

    @property
    def dataset(self) -> UserDataset:
        return self._dataset()

    def describe_containers(self) -> str:
        return describe_largest_containers(self.dataset)

    def report(self, text: str) -> None:
        """Write a message to stderr in a single call. This bypasses warning filters, which could hide or raise it."""
        with suppress(Exception):  # the program may have closed or replaced the stream
            sys.stderr.write(f"{self._prefix}: {text}\n")
            sys.stderr.flush()
