"""Define Files, which describes a dataset's path and reading options to the reader process (the Go child process).

Descriptions form a tree. Files objects are the leaves, and the subclass Operation (operations.py) represents inner
nodes such as mix and pack. Several attributes and methods here are defaults that Operation overrides.
"""

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any

from .._base.system import require_unix
from .._options.checks import path_of
from .._options.images import from_omegaconf
from .._options.reading import config_of, apply_overrides
from .._options.request import Request

# Matches the user name and password in a URL, like Go's package redact. The first alternative handles a password that
# contains a slash, and requires a non-digit so that it does not match host:port/path.
_USERINFO = r"://(?:[^/:@?\[{]*:\d*[^\d/@?{][^@]*@(?:[^/?]*@)?|[^/?]*@)"


class Files:
    """A path, and the options for reading its files."""

    groups = ""  # The operation that grouped the rows: "pack", "bucket", or "" for none.
    is_streamed = False  # Whether these are the files of a single Stream.
    flatten = False  # The flatten argument of pack.
    is_end_to_end = False  # Whether all rows are packed with strategy="concat".
    # Whether this is a selection from a Hugging Face dataset. A state that was saved over a copy of the selected rows
    # does not mention the selection.
    was_copied = False
    has_format = False  # Whether these are the files of a Hugging Face dataset with a format, which reading ignores.
    timeout = 0.0  # In seconds. 0 disables the timeout.
    _snapshot: str | None = None  # Identifies the files found on first open: see Go's storage.Options.Snapshot.

    def __init__(self, data: Any, options: Mapping[str, Any], folder: str = "") -> None:
        require_unix()
        options = from_omegaconf(options)
        config_of(options)  # Validate the options now, before a Hugging Face dataset is copied.
        self.options = {name: value for name, value in options.items() if value is not None}
        if type(data).__module__ == "datasets.arrow_dataset":
            from .huggingface import files_of  # imports pyarrow

            self.has_format = data._format_type is not None
            data, columns = files_of(data, self.options.get("columns", ()), bool(options.get("matrices")))
            if columns:
                self.options["columns"] = columns
        self.path = path_of(data)
        self.folder = folder  # The base directory for a relative path, fixed now in case of a later chdir.
        with suppress(FileNotFoundError):
            self.folder = folder or os.getcwd()

    @cached_property
    def warned(self) -> set[str]:
        """The warnings shown so far, kept to suppress duplicates from newly started reader processes."""
        return set()

    def shown_path(self) -> str:
        """Return the path for display, without the parts of a URL that may contain credentials."""
        start, separator, rest = re.sub(_USERINFO, "://", self.path).partition("://")
        delimiters = "[?#]" if start.lower().endswith(("http", "https")) else "[?]"
        return start + separator + re.split(delimiters, rest)[0]

    def text(self) -> str:
        """Return a short description for repr. The options are omitted because they can be long."""
        return f"Dataset({self.shown_path()!r})"

    def leaves(self) -> list[Files]:
        """Return the leaf nodes of this dataset tree, in the order they are sent to the reader process."""
        return [self]

    def streams(self) -> list[Any]:
        """Return the leaf nodes of this dataset tree that describe a Stream."""
        return [leaf for leaf in self.leaves() if leaf.is_streamed]

    def kept(self) -> list[str]:
        """Return the column names that were passed as the keep argument of pack()."""
        return []

    def changed(self, **options: object) -> Files:
        """Return a copy with the given options overridden."""
        other = Files(self.path, apply_overrides(self.options, options), self.folder)
        other._snapshot = self._snapshot
        other.timeout = self.timeout
        other.has_format = self.has_format
        other.warned = self.warned
        return other

    def remember(self, snapshots: Iterator[str]) -> None:
        """Store this leaf's snapshot, so that later reader processes read exactly the same files.

        snapshots comes from the reader process and has one item per leaf. This method consumes the next item.
        """
        self._snapshot = next(snapshots)

    def request(self) -> Request:
        """Return the fields of Go's feed.Request that describe these files."""
        return {"Path": self.path, "Snapshot": self._snapshot, **config_of(self.options)}


def common_prefix(names: list[str]) -> str:
    """Return the longest string that all names start with. Python 3.15 deprecates os.path.commonprefix."""
    first, last = min(names, default=""), max(names, default="")
    return next((first[:index] for index, (a, b) in enumerate(zip(first, last)) if a != b), first)
