"""Name the files of a data set for the Go process."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from .._base.forks import cached_property
from .._options.checks import path_of
from .._options.images import from_omegaconf
from .._options.reading import config_of, overridden

# The user and password of a URL, as in Go's package redact. The first form is a password with a slash: it can't be a port.
_USERINFO = r"://(?:[^/:@?\[{]*:\d*[^\d/@?{][^@]*@(?:[^/?]*@)?|[^/?]*@)"


class Files:
    """Files, and the options that say how to read them."""

    groups = ""  # "pack" or "bucket" after these operations
    is_streamed = False  # whether these are the files of one Stream
    flatten = False  # the option of pack
    was_copied = (
        False  # whether an earlier release read a copy of this selection, so that its states don't name the selection
    )
    timeout = 0.0  # in seconds, or 0 for none
    _snapshot: str | None = None  # of the files that were seen first: see Go's shards.Options.Snapshot

    def __init__(self, data: Any, options: Mapping[str, Any], folder: str = "") -> None:
        options = from_omegaconf(options)
        config_of(options)  # so that a mistake shows before a datasets.Dataset is copied
        self.options = {name: value for name, value in options.items() if value is not None}
        if type(data).__module__ == "datasets.arrow_dataset":
            from .huggingface import files_of  # imports pyarrow

            data, columns = files_of(data, self.options.get("columns", ()), bool(options.get("matrices")))
            if columns:
                self.options["columns"] = columns
        self.path = path_of(data)
        self.folder = folder  # of a relative path, also for a process that starts later
        with suppress(FileNotFoundError):
            self.folder = folder or os.getcwd()

    @cached_property
    def warned(self) -> set[str]:
        """The warnings that were given. Each Go process for these files repeats them."""
        return set()

    def shown_path(self) -> str:
        """Return the path without the secrets of a URL."""
        start, separator, rest = re.sub(_USERINFO, "://", self.path).partition("://")
        ends = "[?#]" if start.lower().endswith(("http", "https")) else "[?]"
        return start + separator + re.split(ends, rest)[0]

    def text(self) -> str:
        """Describe the data for repr, without its options, which may be long."""
        return f"Dataset({self.shown_path()!r})"

    def leaves(self) -> list[Files]:
        """Return the leaves of this tree, in the order of its request."""
        return [self]

    def streams(self) -> list[Any]:
        """Return the leaves that are Streamed."""
        return [leaf for leaf in self.leaves() if leaf.is_streamed]

    def kept(self) -> list[str]:
        """Return the columns that pack keeps."""
        return []

    def changed(self, **options: object) -> Files:
        """Return the same files with other options."""
        other = Files(self.path, overridden(self.options, options), self.folder)
        other._snapshot = self._snapshot
        other.timeout = self.timeout
        other.warned = self.warned
        return other

    def remember(self, snapshots: Iterator[str]) -> None:
        """Keep the next snapshot from a Go process's list, which has one for each leaf. Later processes then read the same files."""
        self._snapshot = next(snapshots)

    def request(self) -> dict[str, Any]:
        """Return the fields of Go's feed.Request that describe these files."""
        return {"Path": self.path, "Snapshot": self._snapshot, **config_of(self.options)}
