"""The function write. It sends rows to the Go program, whose side is cmd/shardfeed/internal/writing.

rows reads any kind of data, columns and blocks encode it, and job sends it through program. Arrow data
goes through arrow instead. fingerprint, digest and probes notice if a resumed write has another source.

With an executor, driver gives tasks to it through executors. division deals out uncounted files, and scanning
reads them. excerpts cuts data that is in memory.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

# These types are here because the signature of write needs them, and write imports the other modules only when it is called.


class Future(Protocol):
    """A submitted task. If it also has done and cancel, write reports an error at once, and cancels the other tasks."""

    def result(self) -> Any: ...


class Executor(Protocol):
    """Runs functions elsewhere, as Dask's Client and the executors of concurrent.futures, loky and submitit do."""

    def submit(self, function: Callable[[Any], Any], argument: Any, /) -> Future: ...
