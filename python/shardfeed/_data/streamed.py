"""The internal description of a Stream: its files, its options and its transform.

The reader process (the Go child process) reads the files, while Python workers run the transform. A mixture can have
several transforms, so requests to the reader process refer to each by an index.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from copy import copy
from functools import partial
from typing import Any, NamedTuple

from .._options.checks import integer, path_of
from .._options.reading import config_of, apply_overrides
from .._options.request import Request
from .files import Files, common_prefix

NO_TRANSFORM = -1  # The transform index of a Stream that has no transform.


class StreamTransform(NamedTuple):
    """The transform of a Stream."""

    function: Callable[[Any], Any]
    batched: bool  # Whether the function receives and returns a list of rows.
    name: str  # The function's name, for error messages.
    skip_bad: int  # The Stream's skip_bad option.


class Streamed(Files):
    """Files that are read sequentially, without counting their rows. See Stream for the arguments."""

    is_streamed = True

    def __init__(
        self,
        path: object,
        options: Mapping[str, object],
        transform: Callable[[Any], object] | None,
        batched: bool,
        length: int | None,
        lanes: int | None,
        window: int | None,
    ) -> None:
        if transform is not None and not callable(transform):
            raise TypeError(
                "transform must be a function that accepts a row and returns a row, a list of rows or None, but got "
                f"{transform!r}."
            )
        if not isinstance(batched, bool):
            raise TypeError(f"batched must be True or False, but got {batched!r}.")
        if batched and transform is None:
            raise ValueError("batched=True requires a transform. Pass a transform, or remove batched=True.")
        super().__init__(path, options)
        self.function = transform
        self.batched = batched
        self.length = 0 if length is None else integer("length", length, 1)
        self.lanes = 0 if lanes is None else integer("lanes", lanes, 1)
        self.window = 0 if window is None else integer("window", window, 1)

    def text(self) -> str:
        """Describe the stream for repr."""
        settings = {"transform": self.function is not None and _function_name(self.function), "length": self.length}
        settings.update(batched=self.batched, lanes=self.lanes, window=self.window)
        given = [f"{name}={value}" for name, value in settings.items() if value]
        return f"Stream({', '.join([repr(self.shown_path()), *given])})"

    def transform(self) -> StreamTransform | None:
        """Return the transform, if there is one."""
        if self.function is None:
            return None
        return StreamTransform(
            self.function, self.batched, _function_name(self.function), int(self.options.get("skip_bad", 0))
        )

    def changed(self, **options: object) -> Files:
        """Return a copy with the given options overridden."""
        other = copy(self)
        other.warned = self.warned
        other.options = {
            name: value for name, value in apply_overrides(self.options, options).items() if value is not None
        }
        config_of(other.options)  # Validate the new options.
        return other

    def request(self) -> Request:
        """Return the fields of Go's feed.Request that describe this Stream.

        The transform gets index 0. An enclosing Operation, such as mix, replaces that with a unique index.
        """
        stream = {
            "Transform": NO_TRANSFORM,
            "Name": "",
            "Length": self.length,
            "Lanes": self.lanes,
            "Window": self.window,
        }
        transform = self.transform()
        if transform is not None:
            stream = {**stream, "Transform": 0, "Name": transform.name}
        return {**super().request(), "Stream": stream}


def brace_pattern(paths: Sequence[object]) -> str:
    """Return a brace pattern that expands to the given paths, such as data/{a.jsonl,b.jsonl}."""
    names = sorted(map(path_of, paths))
    if not names:
        raise ValueError("The list of files is empty. Pass at least one file to Stream.")
    if len(names) == 1:
        return names[0]
    if len(set(names)) < len(names):
        raise ValueError("The list names a file more than once. Remove the duplicates, or weight the files with mix.")
    if len({tuple(name.split("/")[:3]) if "://" in name else () for name in names}) > 1:
        raise ValueError(
            "The files in a list must all be local, or all be in the same bucket or on the same server. Create a "
            "Stream for each location, and combine them with shardfeed.mix."
        )
    shared = re.split("[{?]", common_prefix(names))[0]
    directory = shared[: shared.rfind("/") + 1]
    endings = [name[len(directory) :] for name in names]
    if any(re.search("[,{}]", re.sub(r"\{.*\}", "", ending)) for ending in endings):
        raise ValueError(
            "A file name in the list contains a comma or an unmatched brace. Write ? in place of it, or percent-encode "
            "it in an HTTP URL."
        )
    return directory + "{" + ",".join(endings) + "}"


def stream_transforms(files: Files | None) -> list[StreamTransform]:
    """Return the transform of each Stream in the dataset description, skipping Streams without one.

    A transform's position in the list is its index in requests to the reader process.
    """
    transforms = [stream.transform() for stream in files.streams()] if files else []
    return [transform for transform in transforms if transform is not None]


def check_max_length(files: Files) -> None:
    """Raise ValueError if max_length cannot be applied to the output of the Streams' transforms."""
    transformed = [stream for stream in files.streams() if stream.function is not None]
    if files.groups == "pack":
        if any("max_length" in stream.options for stream in transformed):
            raise ValueError(
                "max_length is not supported for a packed Stream with a transform. Remove max_length and truncate in "
                "the transform instead."
            )
    elif transformed and len({leaf.options.get("max_length") for leaf in files.leaves()}) > 1:
        raise ValueError(
            "All sources must use the same max_length when a Stream has a transform. Set max_length on the Loader "
            "instead."
        )


def _function_name(function: object) -> str:
    while isinstance(function, partial):
        function = function.func
    return str(getattr(function, "__name__", None) or type(function).__name__)
